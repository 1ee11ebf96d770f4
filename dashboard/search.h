/* Finds locks by the text that the page shows for them. */
#ifndef DASHBOARD_SEARCH_H
#define DASHBOARD_SEARCH_H

#include <wchar.h>

#include <pawl_admin.h>

#include "output/printable.h"

/* How a lock matches a search, from the best to the worst. */
enum match { MATCH_EXACT_NAME, MATCH_NAME, MATCH_OWNER, MATCH_NONE };

struct search {
    wchar_t text[NAME_TEXT_SIZE];
    const wchar_t *without_prefix; /* the rest of `text` after the key prefix, or else `text` */
};

/* Call search_init() once, before any thread starts. @prefix is the key prefix of the locks. */
void search_init(const char *prefix);
void search_destroy(void);

/* Prepares a search of @list for @query. */
void search_prepare(struct search *search, const char *query, const struct pawl_lock_list *list);
enum match search_match(const struct search *search, const struct pawl_lock_info *lock);

#endif
