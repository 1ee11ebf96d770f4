/* Fork detection, which stops a child from using the handles it inherited. */
#ifndef PAWLI_RUNTIME_FORK_H
#define PAWLI_RUNTIME_FORK_H

/* Gets this process's generation number, which differs from that of every ancestor. Returns 0 or
 * PAWL_ESYSTEM. */
int pawli_fork_watch(unsigned *ret_generation);

/* Returns 1 if @generation belongs to an ancestor process. Makes no system call. */
int pawli_forked(unsigned generation);

#endif
