/* Random bytes and the identity of this process on macOS. */
#include <errno.h>
#include <stdlib.h>
#include <sys/types.h>
#include <sys/random.h>
#include <unistd.h>

#include "platform/platform.h"

#define ENTROPY_MAX ((size_t)256) /* the most bytes that one call of getentropy() returns */

int pawli_random_bytes(void *ret_bytes, size_t len)
{
    for (size_t at = 0; at < len; at += ENTROPY_MAX)
        if (getentropy((char *)ret_bytes + at, len - at < ENTROPY_MAX ? len - at : ENTROPY_MAX) !=
            0)
            return PAWL_ESYSTEM;
    return 0;
}

void pawli_process_identify(struct pawli_process *ret_process)
{
    *ret_process = (struct pawli_process){ .pid = getpid() };
    (void)gethostname(ret_process->host, sizeof ret_process->host - 1);
}

const char *pawli_program_name(void)
{
#ifdef __APPLE__
    return getprogname();
#else
    return program_invocation_short_name;
#endif
}
