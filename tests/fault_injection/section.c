/* A visit at the judge's resource; see section.h. */
#include "section.h"

#include <stdio.h>

void section_begin(struct section *s, int judge, const char *key, uint64_t token, const char *owner)
{
    *s = (struct section){ .judge = judge, .ask = { .token = token } };
    (void)snprintf(s->ask.key, sizeof s->ask.key, "%s", key);
    (void)snprintf(s->ask.owner, sizeof s->ask.owner, "%s", owner);
    (void)judge_ask(judge, &s->ask, JUDGE_ENTER, 0, NULL);
    /* Claimed before it is read: else a stale writer could slip in between. */
    s->claimed = judge_ask(judge, &s->ask, JUDGE_CLAIM, 0, &s->fenced);
    (void)judge_ask(judge, &s->ask, JUDGE_READ, 0, &s->unfenced);
}

void section_end(struct section *s, bool held)
{
    if (held)
        (void)judge_ask(s->judge, &s->ask, JUDGE_PUT, s->unfenced + 1, NULL);
    if (s->claimed)
        (void)judge_ask(s->judge, &s->ask, JUDGE_WRITE, s->fenced + 1, NULL);
    (void)judge_ask(s->judge, &s->ask, JUDGE_LEAVE, 0, NULL);
}
