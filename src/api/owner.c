/* The public functions for owners. */
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "core/detached_text.h"
#include "core/result.h"
#include "engine/lease.h"
#include "platform/libc.h"
#include "util/printable.h"
#include "util/random.h"

/* Validates an owner's label: at most PAWL_LABEL_MAX bytes of UTF-8 without control characters. */
static int check_label(const char *label)
{
    size_t len = strlen(label);
    size_t at = 0;

    if (len > PAWL_LABEL_MAX)
        return pawli_fail(PAWL_EOWNER, "label of %zu bytes: must have at most %d", len,
                          PAWL_LABEL_MAX);
    while (at < len) {
        uint32_t point = 0;
        size_t n = pawli_utf8_read(label + at, len - at, &point);

        if (n == 0 || pawli_utf8_is_control(point))
            return pawli_fail(PAWL_EOWNER, "label: byte %zu %s", at + 1,
                              n == 0 ? "is not UTF-8" : "is a control character");
        at += n;
    }
    return 0;
}

static int check_owner_text(const char *text)
{
    size_t n = strspn(text, "0123456789abcdef");

    if (n != PAWLI_ID_LEN || (text[n] != '\0' && text[n] != ':'))
        return pawli_fail(PAWL_EOWNER,
                          "owner: must be %d lower-case hex digits, optionally ':' and a label",
                          PAWLI_ID_LEN);
    if (text[n] == '\0')
        return 0;
    if (text[n + 1] == '\0')
        return pawli_fail(PAWL_EOWNER, "owner: the label after ':' is empty");
    return check_label(text + n + 1);
}

/* Creates an owner with the text "id:label", or "id" if the label is empty. The caller must have
 * validated both, because their lengths are not checked here. */
static int owner_new(const char *id, const char *label, bool is_imported,
                     struct pawl_owner **ret_owner)
{
    struct pawl_owner *owner = malloc(sizeof *owner);

    if (owner == NULL)
        return pawli_fail(PAWL_ENOMEM, "out of memory");
    (void)stpcpy(stpcpy(stpcpy(owner->text, id), label[0] != '\0' ? ":" : ""), label);
    owner->is_imported = is_imported;
    *ret_owner = owner;
    return 0;
}

int pawl_owner_new(const char *label, struct pawl_owner **ret_owner)
{
    char id[PAWLI_ID_LEN + 1];
    int rc;

    if (ret_owner == NULL)
        return pawli_fail(PAWL_EINVAL, "ret_owner is NULL");
    if (label == NULL)
        label = "";
    rc = check_label(label);
    if (rc < 0)
        return rc;
    rc = pawli_random_id(id);
    if (rc < 0)
        return pawli_fail(rc, "getrandom() failed");
    return owner_new(id, label, false, ret_owner);
}

int pawl_owner_parse(const char *text, struct pawl_owner **ret_owner)
{
    struct pawli_detached detached;
    int rc;

    if (text == NULL || ret_owner == NULL)
        return pawli_fail(PAWL_EINVAL, "text or ret_owner is NULL");
    if (pawli_detached_parse(text, &detached))
        text = detached.owner;
    rc = check_owner_text(text);
    if (rc < 0)
        return rc;
    return owner_new(text, "", true, ret_owner);
}

const char *pawl_owner_text(const struct pawl_owner *owner)
{
    return owner == NULL ? "" : owner->text;
}

void pawl_owner_free(struct pawl_owner *owner)
{
    free(owner);
}
