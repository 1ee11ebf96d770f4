/* Record locks on single bytes of /dev/zero, by which the pawl processes of one machine find each
 * other. Such a lock creates nothing that pawl would have to remove, and the kernel frees it even
 * after SIGKILL. Every user can open the file, also in a hardened service. /dev/null would not do:
 * a daemon that is given it as its PID file locks all of its bytes. */
#ifndef CLI_SYS_BYTE_LOCK_H
#define CLI_SYS_BYTE_LOCK_H

#include <fcntl.h>
#include <stdbool.h>
#include <sys/types.h>

/* The length of a range. It has room for two bytes per PID, which is at most 2^22. */
#define BYTE_RANGE_LEN ((off_t)1 << 24)

/* Returns a descriptor of the file, or -1 with errno set. */
int byte_lock_open(void);
/* Returns the start of the range that belongs to @text. Further ranges can follow it. */
off_t byte_lock_range(const char *text);
/* Locks or unlocks a byte. @command is one of fcntl()'s, and @type is F_WRLCK or F_UNLCK. */
bool byte_lock_set(int fd, int command, short type, off_t offset);
/* Returns any lock of another descriptor in @len bytes from @offset. Its l_type is F_UNLCK if there
 * is none. */
struct flock byte_lock_find(int fd, off_t offset, off_t len);

#endif
