/* pawl break: take a lock away from its holder, knowingly. */
#include <errno.h>
#include <fcntl.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "output/hints.h"
#include "cmd/commands.h"
#include "support/duration.h"
#include "output/exit_codes.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "output/printable.h"
#include "output/i18n.h"

enum { OPT_TOKEN = OPT_OWN, OPT_YES, OPT_NOW, OPT_FOREIGN, OPT_AUDIT };

struct breaking {
    struct options *opt;
    const char *key;
    int64_t token; /* 0: whatever it is when we look */
    bool yes;
    bool now;
    bool foreign;
    int audit_fd; /* -1: no file */
};

/* The same name may be a lock on several servers, and under several prefixes. */
static void set_place(json_t *o, const struct options *opt)
{
    char url[URL_TEXT];

    (void)pawl_url_redact(opt->url, url, sizeof url);
    (void)json_object_set_new(o, "store", json_string(url));
    (void)json_object_set_new(o, "prefix", json_string(opt->prefix == NULL ? "" : opt->prefix));
}

/* In a container the number often has no name. */
static const char *user_name(char *buf, size_t len)
{
    const char *sudo = getenv("SUDO_USER");
    const struct passwd *user = getpwuid(getuid());

    if (sudo != NULL || user != NULL)
        return sudo != NULL ? sudo : user->pw_name;
    (void)snprintf(buf, len, "%lu", (unsigned long)getuid());
    return buf;
}

/* Who, when, what was seen, what came of it: on stderr, and in the audit file if there is one.
 * False: the file did not take it. */
static bool audit(const struct breaking *b, const struct pawl_lock_info *info, int result)
{
    char host[256] = "";
    char user[32];
    char when[32];
    char *line;
    json_t *o = info_json(b->key, strlen(b->key), info);
    json_t *more;
    bool written;

    (void)gethostname(host, sizeof host - 1);
    more = json_pack("{s:s,s:s,s:s,s:s,s:s}", "time",
                     time_text((int64_t)time(NULL) * 1000, when, sizeof when), "by",
                     user_name(user, sizeof user), "from", host, "action",
                     b->now ? "break-now" : "revoke", "result", pawl_result_name(result));
    (void)json_object_update_missing(o, more);
    json_decref(more);
    set_place(o, b->opt);
    line = json_dumps(o, JSON_COMPACT | JSON_ENSURE_ASCII);
    json_decref(o);
    if (line == NULL)
        return false;
    (void)fprintf(stderr, "%s%s\n", b->opt->json ? "" : "audit: ", line);
    written = b->audit_fd < 0 || dprintf(b->audit_fd, "%s\n", line) >= 0;
    if (!written)
        print_error(_("cannot write the audit file %s: %s"), b->opt->audit, strerror(errno));
    free(line);
    return written;
}

static void tell_what(const struct breaking *b, const struct pawl_lock_info *info)
{
    char name[NAME_TEXT];
    char text[512];

    (void)fprintf(stderr, _("'%s' is held by %s: %s\n"),
                  printable(b->key, strlen(b->key), name, sizeof name), info->owner,
                  verdict_text(info_verdict(info), info, text, sizeof text));
}

static void tell_danger(const struct breaking *b, const struct pawl_lock_info *info)
{
    char left[DURATION_TEXT];
    char third[DURATION_TEXT];

    /* Revoking gives a lock without an expiry its lease again. */
    (void)duration_text(info->remaining_ms < 0 ? info->lease_ms : info->remaining_ms, left,
                        sizeof left);
    (void)duration_text(info->lease_ms / 3, third, sizeof third);
    if (!b->now)
        (void)fprintf(stderr,
                      _("Its renewals will be refused. The holder learns of it within %s; the "
                        "next waiter gets the lock in %s at the latest.\n"),
                      third, left);
    else if (info->kind == PAWL_KIND_PAWL)
        (void)fprintf(stderr,
                      _("DANGER: the next waiter gets the lock at once, while the holder may "
                        "believe in it for up to %s more. Only fencing protects the resource "
                        "then.\n"),
                      third);
    else
        (void)fprintf(stderr, "%s\n",
                      _("DANGER: this is another client's lock; its holder will not be told."));
}

/* On a terminal the user answers; elsewhere --yes must have been said. 0 or an exit code. */
static int confirm(const struct breaking *b, const struct pawl_lock_info *info)
{
    char answer[16] = "";
    char command[ADVICE_TEXT];
    bool asks = !b->yes && isatty(STDIN_FILENO) == 1;

    if (asks || !b->opt->json) {
        tell_what(b, info);
        tell_danger(b, info);
    }
    if (b->yes)
        return 0;
    if (!asks) {
        print_error(_("not confirmed: nothing was done. From a script: %s"),
                    advice_break(b->opt, b->key, info, b->now ? "--now --yes" : "--yes", command,
                                 sizeof command));
        return EXIT_USAGE;
    }
    (void)fputs(_("Take it away? [y/N] "), stderr);
    if (fgets(answer, sizeof answer, stdin) != NULL && (answer[0] == 'y' || answer[0] == 'Y'))
        return 0;
    print_error(_("nothing was done"));
    return EXIT_NO;
}

static int finish(const struct breaking *b, const struct pawl_lock_info *info, int result)
{
    char name[NAME_TEXT];
    char command[ADVICE_TEXT];
    int code = exit_code_for(result);

    (void)printable(b->key, strlen(b->key), name, sizeof name);
    if (!audit(b, info, result) && code == EXIT_OK)
        code = EXIT_REFUSED;
    if (b->opt->json) {
        json_t *o = json_object();

        json_set_key(o, b->key, strlen(b->key));
        (void)json_object_set_new(o, "token", json_integer((json_int_t)info->token));
        (void)json_object_set_new(o, "result", json_string(pawl_result_name(result)));
        (void)json_print(o, 0);
    }
    if (result == PAWL_OK)
        print_notice(
            b->now
                ? _("'%s' was taken away; it has passed on")
                : _("'%s' is revoked; it passes on when its holder has stopped, at the latest when "
                    "its lease ends"),
            name);
    else if (result == PAWL_NOT_OWNER)
        print_error(_("'%s' has another token by now; nothing was done"), name);
    else
        (void)print_failure(name, result);
    if (result == PAWL_ENOSPACE && !b->now)
        print_error(_("revoking needs a little memory; this does not: %s"),
                    advice_break(b->opt, b->key, info, "--now", command, sizeof command));
    return flush_output(code);
}

/* Another client's lock has no token by which the store could tell a newer one from that which was
 * seen, and who is asked takes his time: look again. */
static int take_away(const struct breaking *b, struct pawl_client *client,
                     const struct pawl_lock_info *info)
{
    unsigned flags = (b->now ? PAWL_FORCE_NOW : 0u) | (b->foreign ? PAWL_FORCE_FOREIGN : 0u);
    struct pawl_lock_info *now = NULL;
    int rc = info->token != 0 ? PAWL_OK : pawl_inspect(client, b->key, strlen(b->key), &now);

    if (now != NULL && (now->token != 0 || strcmp(now->owner, info->owner) != 0))
        rc = PAWL_NOT_OWNER;
    pawl_lock_info_free(now);
    return rc != PAWL_OK ? rc
                         : pawl_force_release(client, b->key, strlen(b->key), info->token, flags);
}

static int do_break(const struct breaking *b)
{
    struct pawl_lock_info *info = NULL;
    struct pawl_client *client = NULL;
    char name[NAME_TEXT];
    char command[ADVICE_TEXT];
    int code = options_client(b->opt, &client);
    int rc;

    if (code != 0)
        return code;
    rc = pawl_inspect(client, b->key, strlen(b->key), &info);
    if (rc != PAWL_OK) {
        code = print_failure(printable(b->key, strlen(b->key), name, sizeof name), rc);
    } else if (b->token != 0 && (uint64_t)b->token != info->token) {
        code = EXIT_NO;
        print_error(_("the token is %llu, not %lld; nothing was done"),
                    (unsigned long long)info->token, (long long)b->token);
    } else if (info->kind != PAWL_KIND_PAWL && !(b->now && b->foreign)) {
        print_error(_("the key is not a pawl lock and may be application data; to delete it: %s"),
                    advice_break(b->opt, b->key, info, "", command, sizeof command));
        code = EXIT_USAGE;
    } else {
        code = confirm(b, info);
        if (code == 0)
            code = finish(b, info, take_away(b, client, info));
    }
    pawl_lock_info_free(info);
    pawl_client_close(client);
    return code;
}

static int take_option(void *breaking, int code, char *value)
{
    struct breaking *b = breaking;

    if (code == OPT_TOKEN)
        return options_number(b->opt, "--token", value, 1, INT64_C(9007199254740991), &b->token);
    if (code == OPT_AUDIT)
        b->opt->audit = value;
    b->yes = b->yes || code == OPT_YES;
    b->now = b->now || code == OPT_NOW;
    b->foreign = b->foreign || code == OPT_FOREIGN;
    return 0;
}

/* Nothing is done that could not be written down. */
static int open_audit(struct breaking *b)
{
    const char *path = b->opt->audit;

    b->audit_fd = path == NULL ? -1 : open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0640);
    if (path == NULL || b->audit_fd >= 0)
        return 0;
    print_error(_("cannot write the audit file %s: %s"), path, strerror(errno));
    print_error(_("nothing was done"));
    return EXIT_REFUSED;
}

int command_break(struct options *opt, int argc, char **argv)
{
    /* clang-format off */
    static const struct option longs[] = {
        COMMON_LONG,
        { "token", required_argument, NULL, OPT_TOKEN },
        { "yes", no_argument, NULL, OPT_YES },
        { "now", no_argument, NULL, OPT_NOW },
        { "foreign", no_argument, NULL, OPT_FOREIGN },
        { "audit", required_argument, NULL, OPT_AUDIT },
        { NULL, 0, NULL, 0 }
    };
    /* clang-format on */
    struct breaking b = { .opt = opt };
    int rc = options_parse(opt, argc, argv, longs, take_option, &b);

    if (rc != OPTIONS_DONE)
        return rc;
    if (argc - optind != 1)
        return usage_error("break", _("one lock name is needed"));
    b.key = argv[optind];
    rc = options_finish(opt);
    if (rc == 0)
        rc = open_audit(&b);
    return rc != 0 ? rc : do_break(&b);
}
