/* Keeps the library off descriptors 0 to 2. A daemon that has closed them may still write to them
 * or replace them with dup2(), which would corrupt a connection. */
#ifndef PAWLI_UTIL_STD_FDS_H
#define PAWLI_UTIL_STD_FDS_H

/* Descriptors created in the enclosing scope get numbers above 2. */
#define PAWLI_ABOVE_STD_FDS                                                                        \
    __attribute__((unused, cleanup(pawli_std_fds_restore))) unsigned std_fds_ = pawli_std_fds_fill()

/* Opens a placeholder for each closed standard descriptor. Returns their bit mask. */
unsigned pawli_std_fds_fill(void);
void pawli_std_fds_restore(const unsigned *filled);

#endif
