/* Tells whoever takes a lock what it waits for, and odd names. Asks the store nothing. */
#include "output/wait_status.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "support/duration.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "output/printable.h"
#include "output/i18n.h"

static void note_holder(const char *name, const struct pawl_lock_info *info)
{
    char held[DURATION_TEXT];
    char text[512];

    if (info->kind != PAWL_KIND_PAWL)
        print_notice(_("waiting for '%s': held by %s: %s"), name, info->owner,
                     verdict_text(info_verdict(info), info, text, sizeof text));
    else
        print_notice(_("waiting for '%s': held by %s, pid %lld on %s, for %s"), name,
                     info->owner[0] == '\0' ? "?" : info->owner, (long long)info->pid,
                     info->host[0] == '\0' ? "?" : info->host,
                     duration_text(info->held_ms, held, sizeof held));
    /* sudo, su and env -i do not pass on what makes a nested run enter again. */
    if (info_process_alive(info) == 1 && info_process_below(getpid(), info->pid))
        print_notice(
            _("the holder started this command and may wait for it: say --owner with its "
              "PAWL_OWNER (pawl run does so by itself, but sudo drops PAWL_KEY and PAWL_OWNER)"));
}

void waiting_note(const char *key, size_t key_len, int result, const struct pawl_lock_info *info)
{
    char name[NAME_TEXT];

    (void)printable(key, key_len, name, sizeof name);
    if (result == PAWL_OK)
        note_holder(name, info);
    else /* with --quiet too: cron would wait for ever, and nobody would know */
        print_error(_("waiting for '%s': %s (%s); trying on, --wait sets a limit"), name,
                    result_text(result), pawl_error_detail());
}

void waiting_gap(const struct pawl_lock *lock)
{
    char name[NAME_TEXT];
    size_t len;
    const void *key = pawl_lock_key(lock, &len);

    if (pawl_lock_hold_count(lock) > 1)
        return;
    (void)printable(key, len, name, sizeof name);
    print_notice(_("%s: the owner given did not hold it (any more); taken anew"), name);
}

/* As lines of a CRLF file have it, or values of docker --env-file, which keeps the quotes. */
static bool has_rim(const char *text)
{
    static const char rim[] = " \t\r\n\"'";
    size_t len = strlen(text);

    return len > 0 && (strchr(rim, text[0]) != NULL || strchr(rim, text[len - 1]) != NULL);
}

/* "order:$ID" without an ID, or in single quotes. */
static bool is_unfilled(const char *key)
{
    size_t len = strlen(key);

    return (len > 0 && key[len - 1] == ':') || strstr(key, ":$") != NULL;
}

void waiting_name(const char *prefix, const char *key)
{
    char whole[2 * NAME_TEXT];
    char name[NAME_TEXT];

    if (prefix == NULL)
        prefix = "";
    (void)snprintf(whole, sizeof whole, "%s%s", prefix, key);
    (void)printable(whole, strlen(whole), name, sizeof name);
    if (has_rim(prefix) || has_rim(key))
        print_notice(
            _("'%s': a blank, line end or quote around a name or prefix makes it another lock"),
            name);
    else if (is_unfilled(key))
        print_notice(_("'%s': was a variable not filled in? Others then take the same lock"), name);
}
