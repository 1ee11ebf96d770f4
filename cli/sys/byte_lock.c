/* Record locks on /dev/zero. See byte_lock.h. */
#include "sys/byte_lock.h"

#include <fcntl.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

int byte_lock_open(void)
{
    return open("/dev/zero", O_RDWR | O_CLOEXEC);
}

/* FNV-1a, shortened so that the range and those after it fit in an off_t. */
off_t byte_lock_range(const char *text)
{
    uint64_t hash = UINT64_C(0xcbf29ce484222325);

    for (; *text != '\0'; text++)
        hash = (hash ^ (unsigned char)*text) * UINT64_C(0x100000001b3);
    return (off_t)((hash ^ hash >> 26) & ((UINT64_C(1) << 38) - 1)) * BYTE_RANGE_LEN;
}

bool byte_lock_set(int fd, int command, short type, off_t offset)
{
    struct flock byte = { .l_type = type, .l_whence = SEEK_SET, .l_start = offset, .l_len = 1 };

    return fcntl(fd, command, &byte) == 0;
}

struct flock byte_lock_find(int fd, off_t offset, off_t len)
{
    struct flock found = {
        .l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = offset, .l_len = len
    };

    if (len <= 0 || fcntl(fd, F_OFD_GETLK, &found) < 0)
        found.l_type = F_UNLCK;
    return found;
}
