/* The note of a lingering run, and the flags of its waiters. See lingering.h. */
#include "common/lingering.h"

#include <fcntl.h>
#include <stdbool.h>
#include <stddef.h>
#include <string.h>
#include <unistd.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "common/options.h"
#include "output/format.h"
#include "output/i18n.h"
#include "sys/byte_lock.h"

/* The note begins like the lock's name, so that the same permissions apply. This much of that name
 * leaves room for the longest client prefix and an owner id. */
#define NOTE_PREFIX_MAX 200

const char *lingering_note_name(const char *name, const char *owner)
{
    return format_text("%.*s:leftovers:%.32s", NOTE_PREFIX_MAX, name, owner);
}

/* Returns the label of @holder's note, or NULL if it has none. */
static const char *read_note(struct pawl_client *client, const char *name,
                             const struct pawl_owner_info *holder)
{
    struct pawl_lock_info *note = NULL;
    const char *label = NULL;

    if (pawl_inspect(client, lingering_note_name(name, holder->owner), &note) == PAWL_OK)
        label = strchr(note->holders[0]->owner, ':');
    label = label == NULL ? NULL : format_text("%s", label + 1);
    pawl_lock_info_free(note);
    return label;
}

const char *lingering_describe(struct pawl_client *client, const char *name,
                               const struct pawl_lock_info *info)
{
    const char *names = NULL;
    size_t i = info->holders_len;

    if (info->kind != PAWL_KIND_PAWL)
        return NULL;
    while (i > 0)
        if ((names = read_note(client, name, info->holders[--i])) == NULL)
            return NULL;
    return format_text(
        _("the job on %s has ended, and only its background processes hold the lock: %s. End them, or give that job --leftover wait, leave or stop"),
        info->holders[0]->host, names);
}

/* A job gets the store's address without its password, so that must not count. */
static off_t flag_offset(const char *name, pid_t pid)
{
    const char *prefix = common_options.client.prefix;
    char store[1024];

    (void)pawl_url_redact(common_options.url, PAWL_REDACT_REMOVE, store, sizeof store);
    return byte_lock_range(format_text("%s %s%s", store, prefix == NULL ? "" : prefix, name)) + pid;
}

/* The flag is a lock of the process, not of the descriptor, so that the kernel reports its PID. */
int waiter_flag_raise(const char *name)
{
    int fd = byte_lock_open();

    (void)byte_lock_set(fd, F_SETLK, F_WRLCK, flag_offset(name, getpid()));
    return fd;
}

bool waiter_flag_is_raised(int fd, const char *name, pid_t pid)
{
    struct flock flag = byte_lock_find(fd, flag_offset(name, pid), 1);

    return flag.l_type != F_UNLCK && flag.l_pid == pid;
}
