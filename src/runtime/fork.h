/* Tells a forked child that the handles it inherited are its parent's. */
#ifndef PAWLI_RUNTIME_FORK_H
#define PAWLI_RUNTIME_FORK_H

/* Called by pawl_client_open() and pawl_owner_push(). 0 or PAWL_ESYSTEM. Gives the number of this
 * process among its ancestors. */
int pawli_fork_watch(unsigned *ret_generation);

/* 1 if the process forked since it was given @generation. A load, no system call. */
int pawli_forked(unsigned generation);

#endif
