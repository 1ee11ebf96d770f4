#include "section.h"

#include <stdio.h>

void section_begin(struct section *s, int resource, const char *key, uint64_t token,
                   const char *owner)
{
    *s = (struct section){ .resource = resource, .request = { .token = token } };
    (void)snprintf(s->request.key, sizeof s->request.key, "%s", key);
    (void)snprintf(s->request.owner, sizeof s->request.owner, "%s", owner);
    (void)resource_call(resource, &s->request, RESOURCE_ENTER, 0, NULL);
    /* Claim before reading, or a stale holder could write between the two. */
    s->claimed = resource_call(resource, &s->request, RESOURCE_CLAIM, 0, &s->fenced);
    (void)resource_call(resource, &s->request, RESOURCE_READ, 0, &s->unfenced);
}

void section_end(struct section *s, bool held)
{
    if (held)
        (void)resource_call(s->resource, &s->request, RESOURCE_PUT, s->unfenced + 1, NULL);
    if (s->claimed)
        (void)resource_call(s->resource, &s->request, RESOURCE_WRITE, s->fenced + 1, NULL);
    (void)resource_call(s->resource, &s->request, RESOURCE_LEAVE, 0, NULL);
}
