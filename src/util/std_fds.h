/* Numbers 0 to 2 are the program's, also while it has closed them: a daemon prints all the same,
 * and puts a log in their place later, by dup2(). Either would hit a descriptor of ours. */
#ifndef PAWLI_UTIL_STD_FDS_H
#define PAWLI_UTIL_STD_FDS_H

/* At the head of a function that makes descriptors: until it returns, none gets such a number. */
#define PAWLI_ABOVE_STD_FDS                                                                        \
    __attribute__((unused, cleanup(pawli_std_fds_leave))) unsigned std_fds_ = pawli_std_fds_fill()

/* Puts something into those that are closed, and says which: bit n for n. */
unsigned pawli_std_fds_fill(void);
void pawli_std_fds_leave(const unsigned *filled);

#endif
