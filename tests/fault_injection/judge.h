/* The protected resource, as its users see it: a judge process behind a unix socket. */
#ifndef TESTS_FAULT_INJECTION_JUDGE_H
#define TESTS_FAULT_INJECTION_JUDGE_H

#include <stdbool.h>
#include <stdint.h>

#define JUDGE_KEY_MAX 64
#define JUDGE_OWNER_MAX 136

/* What is asked; the letter is also its name in the log. */
enum judge_what {
    JUDGE_ENTER = 'E', /* I am in the section; not ok: somebody else is, too */
    JUDGE_CLAIM = 'C', /* the resource is mine from now on; gives the fenced value */
    JUDGE_READ = 'R',  /* gives the unfenced value */
    JUDGE_PUT = 'U',   /* writes the unfenced value, whoever asks */
    JUDGE_WRITE = 'W', /* writes the fenced value if the claim is still mine */
    JUDGE_LEAVE = 'L'  /* I am out of the section */
};

struct judge_ask {
    int what;
    char key[JUDGE_KEY_MAX];
    char owner[JUDGE_OWNER_MAX];
    uint64_t token;
    int64_t value;
};

struct judge_answer {
    int ok;
    int64_t value;
};

/* A connection of its own per thread; ends the program if there is no judge. */
int judge_connect(const char *path);

/* One question and its answer. @ret_value may be NULL. True: it was done. */
bool judge_ask(int fd, struct judge_ask *ask, enum judge_what what, int64_t value,
               int64_t *ret_value);

#endif
