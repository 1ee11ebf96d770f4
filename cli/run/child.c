/* Builds the environment for the job of pawl run (the user's command), and starts the job. */
#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <jansson.h>

#include <pawl.h>

#include "common/lock_request.h"
#include "common/options.h"
#include "output/format.h"
#include "output/message.h"
#include "run/context.h"
#include "sys/clock.h"
#include "sys/signals.h"

/* The whitespace and quotes that a connection string may have around a value. */
#define VALUE_PADDING " \t\r\n\"'"

/* systemd sets these variables to the PID of pawl run, for socket activation and for its watchdog.
 * The job would ignore those features unless the variables have its own PID, so the forked child
 * appends its PID to these strings before exec. */
static char pid_settings[][32] = { "LISTEN_PID=", "WATCHDOG_PID=" };
#define N_PID_SETTINGS (sizeof pid_settings / sizeof pid_settings[0])

/* Returns a JSON object that maps the escaped lock name of each enclosing pawl run to its owner, or
 * NULL if there is no such run. The variables PAWL_KEY and PAWL_OWNER describe the innermost run,
 * and PAWL_OUTER has such an object for the runs around it. */
static json_t *enclosing_runs(void)
{
    const char *name = getenv("PAWL_KEY"), *outer = getenv("PAWL_OUTER");
    json_t *runs = outer == NULL ? NULL : json_loads(outer, 0, NULL);

    if (name != NULL) {
        runs = runs == NULL ? json_object() : runs;
        (void)json_object_set_new(runs, format_name(name, strlen(name)),
                                  json_string(getenv("PAWL_OWNER")));
    }
    return runs;
}

const char *job_outer_owner(const struct lock_args *lock)
{
    json_t *runs = enclosing_runs();
    const char *owner = json_string_value(json_object_get(runs, lock->display_name));

    owner = owner == NULL ? NULL : format_text("%s", owner);
    json_decref(runs);
    return owner;
}

/* Returns the job's variable "PAWL_OUTER=...", which lists the other locks that enclosing pawl runs
 * hold, so that a nested run can re-enter them. Returns NULL if there are none. */
static char *outer_setting(const struct lock_args *lock)
{
    json_t *runs = enclosing_runs();
    char *text, *setting;

    (void)json_object_del(runs, lock->display_name);
    text = json_object_size(runs) == 0 ? NULL : check_allocation(json_dumps(runs, JSON_COMPACT));
    setting = text == NULL ? NULL : format_text("PAWL_OUTER=%s", text);
    free(text);
    json_decref(runs);
    return setting;
}

/* Returns true if @setting, an environment entry "NAME=VALUE", is the variable from which @url
 * takes a password, through password_env or sentinel_password_env. */
static bool url_names_variable(const char *url, const char *setting)
{
    size_t len = strcspn(setting, "=");

    while (url != NULL && (url = strcasestr(url, "password_env")) != NULL) {
        url += strlen("password_env");
        url += strspn(url, VALUE_PADDING "=");
        if (strcspn(url, VALUE_PADDING ",;&") == len && strncmp(url, setting, len) == 0)
            return true;
    }
    return false;
}

/* Returns the value if @setting is "@name=VALUE", otherwise NULL. */
static const char *value_of(const char *setting, const char *name)
{
    size_t len = strcspn(name, "=");

    return strncmp(setting, name, len) == 0 && setting[len] == '=' ? setting + len + 1 : NULL;
}

static bool holds_password(const char *setting)
{
    return (common_options.client.password_env != NULL &&
            value_of(setting, common_options.client.password_env) != NULL) ||
           url_names_variable(common_options.url, setting) ||
           url_names_variable(getenv("PAWL_URL"), setting);
}

static char *url_setting_without_passwords(const char *url)
{
    /* Allocate a buffer that is large enough for either output of pawl_url_redact(): the URL
     * without passwords, or "(invalid URL)". */
    char *without = format_text("%s(invalid URL)", url);

    /* In "redis://word@host", the word may be a password, unless the password comes from a file or
     * a variable. The job must not see it, so do not pass such a URL on. */
    if (strstr(format_url(url), "://***@") != NULL && strcasestr(url, "password_") == NULL &&
        common_options.client.password_file == NULL && common_options.client.password_env == NULL)
        return format_text("PAWL_URL=(invalid URL)");
    (void)pawl_url_redact(url, PAWL_REDACT_REMOVE, without, strlen(without) + 1);
    return format_text("PAWL_URL=%s", without);
}

/* Returns the environment entry that the job gets in place of @setting, or NULL if the job must not
 * inherit that variable. */
static char *inherited_setting(const struct run *run, char *setting)
{
    /* Variables that the job does not inherit. The PAWL_ variables get new values for this lock.
     * systemd's LISTEN_PIDFDID identifies the pawl process, and would not match the job. */
    static const char *const withheld[] = { "PAWL_KEY",      "PAWL_FENCE", "PAWL_OWNER",
                                            "PAWL_DEADLINE", "PAWL_OUTER", "LISTEN_PIDFDID" };
    const char *value = value_of(setting, "PAWL_URL");

    if (value != NULL)
        return run->pass_url || value[0] == '\0' ? setting : url_setting_without_passwords(value);
    for (size_t i = 0; i < N_PID_SETTINGS; i++) {
        value = value_of(setting, pid_settings[i]);
        if (value != NULL && strtol(value, NULL, 10) == run->frontend)
            return pid_settings[i];
    }
    for (size_t i = 0; i < sizeof withheld / sizeof withheld[0]; i++)
        if (value_of(setting, withheld[i]) != NULL)
            return NULL;
    return !run->pass_url && holds_password(setting) ? NULL : setting;
}

/* Returns the job's variable "PAWL_DEADLINE=...": the Unix time in seconds at which the job will be
 * stopped, or an empty value if there is no limit. */
static char *deadline_setting(int64_t left_ms)
{
    struct timespec now;

    if (left_ms == PAWL_UNLIMITED)
        return format_text("PAWL_DEADLINE=");
    (void)clock_gettime(CLOCK_REALTIME, &now);
    return format_text("PAWL_DEADLINE=%lld",
                       (long long)now.tv_sec + (now.tv_nsec / NS_PER_MS + left_ms) / 1000);
}

/* Builds the job's environment. The caller frees the array, but not the strings in it. */
static char **job_environment(const struct run *run, struct pawl_lock *lock, int64_t left_ms)
{
    size_t n = 0;
    char **env, **next;

    while (environ[n] != NULL)
        n++;
    /* Leave room for five PAWL_ variables and the final NULL. */
    env = next = check_allocation(calloc(n + 6, sizeof *env));
    for (char **setting = environ; *setting != NULL; setting++)
        if ((*next = inherited_setting(run, *setting)) != NULL)
            next++;
    *next++ = format_text("PAWL_KEY=%s", run->lock.name);
    *next++ = format_text("PAWL_FENCE=%" PRIu64, pawl_lock_token(lock));
    *next++ = format_text("PAWL_OWNER=%s", pawl_lock_owner(lock));
    *next++ = deadline_setting(left_ms);
    *next = outer_setting(&run->lock);
    return env;
}

/* Appends this process's PID to each string in pid_settings. It converts the number by hand,
 * because snprintf() is not safe between fork and exec. */
static void complete_pid_settings(void)
{
    char digits[16] = "", *first = &digits[sizeof digits - 1];

    for (pid_t pid = getpid(); pid > 0; pid /= 10)
        *--first = (char)('0' + pid % 10);
    for (size_t i = 0; i < N_PID_SETTINGS; i++)
        (void)stpcpy(strchr(pid_settings[i], '\0'), first);
}

/* Executes the job in the forked child. The parent has threads, so only async-signal-safe calls are
 * allowed here. */
static _Noreturn void exec_job(const struct run *run, char **env, pid_t supervisor, pid_t group,
                               int64_t begin_by_ns)
{
    /* Have the kernel kill the job if the supervisor, which holds the lock, dies. getppid() then
     * detects a supervisor that died before the prctl() call. */
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != supervisor)
        _exit(EXIT_LOST);
    if (group > 0)
        (void)setpgid(0, group);
    complete_pid_settings();
    signals_restore();
    /* Do not start the job if the lease may have expired, as when this process was suspended after
     * the lock was granted. */
    if (boot_ns() >= begin_by_ns) {
        atomic_store(&run->shared->exec_error, ETIME);
        _exit(EXIT_LOST);
    }
    execvpe(run->argv[0], run->argv, env);
    atomic_store(&run->shared->exec_error, errno);
    _exit(errno == ENOENT || errno == ENOTDIR ? EXIT_NOT_FOUND : EXIT_NOT_EXECUTABLE);
}

/* Forks a temporary leader for the job's process group. If the job were the leader, its setsid()
 * calls would fail. */
static pid_t start_group_leader(void)
{
    pid_t supervisor = getpid();
    pid_t pid = fork();

    if (pid == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
        while (getppid() == supervisor)
            (void)pause();
        _exit(0);
    }
    if (pid > 0)
        (void)setpgid(pid, pid);
    return pid;
}

pid_t job_start(const struct run *run, struct pawl_lock *lock, int64_t left_ms, pid_t group,
                int64_t begin_by_ns)
{
    char **env = job_environment(run, lock, left_ms);
    pid_t supervisor = getpid();
    pid_t leader = group == 0 ? start_group_leader() : 0;
    pid_t pid = leader >= 0 ? fork() : -1;

    if (group == 0)
        group = leader;
    if (pid == 0)
        exec_job(run, env, supervisor, group, begin_by_ns);
    if (pid < 0)
        print_error(_("cannot start the job: %s"), strerror(errno));
    /* Both the parent and the child put the job into its process group, because either may run
     * first after the fork. */
    if (pid > 0 && group > 0)
        (void)setpgid(pid, group);
    if (leader > 0) {
        (void)kill(leader, SIGKILL);
        while (waitpid(leader, NULL, 0) < 0 && errno == EINTR)
            ;
    }
    free(env);
    return pid;
}

bool job_report_error(const struct run *run)
{
    int error = atomic_load(&run->shared->exec_error);

    if (error == ETIME) {
        print_error(_("the lock expired before the job could start"));
    } else if (error != 0) {
        print_error("%s: %s", run->argv[0], strerror(error));
        if (error == ENOENT && strpbrk(run->argv[0], " \t\n=") != NULL)
            print_error(
                _("the command runs without a shell; for shell syntax use: -- sh -c 'LINE'"));
    }
    return error != ETIME;
}
