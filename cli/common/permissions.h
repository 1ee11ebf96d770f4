/* The rights that pawl needs of a Redis user: for `pawl acl` to print and for doctor to try. */
#ifndef CLI_COMMON_PERMISSIONS_H
#define CLI_COMMON_PERMISSIONS_H

#include <stddef.h>

/* What is lost without a right. */
enum loss {
    LOSS_ALL,
    LOSS_WAITING,
    LOSS_WAKING,
    LOSS_SHOW,
    LOSS_FOREIGN,
    LOSS_DATABASE,
    LOSS_SIGHT, /* nothing but what can be seen of the server */
    N_LOSSES
};

/* A sentence about each, to be translated where it is printed. */
extern const char *const loss_text[N_LOSSES];

struct right {
    const char *acl;   /* "+pexpire" */
    const char *probe; /* a command on the probe key %s, for store_command(); NULL: not tried */
    enum loss loss;
};

extern const struct right rights[];
extern const size_t n_rights;

#endif
