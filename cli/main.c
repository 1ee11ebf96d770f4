/* The pawl command: the subcommands with their help, and the global options. */
#include <fcntl.h>
#include <getopt.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cmd/commands.h"
#include "common/options.h"
#include "output/format.h"
#include "output/i18n.h"
#include "output/message.h"

/* clang-format off */
static const char overview[] = N_(
"usage: pawl [OPTION...] COMMAND [ARG...]\n"
"\n"
"Run jobs under distributed locks, and inspect and diagnose the locks.\n"
"\n"
"  run NAME -- CMD...      run a command while holding a lock\n"
"  ls [PATTERN]            list locks\n"
"  show NAME               show a lock's holder, lease and wait queue\n"
"  doctor [NAME]           diagnose a lock or the store\n"
"  break NAME              revoke or force-release a lock\n"
"  acquire, release, hold  lock and unlock from a script\n"
"  lease PATTERN           recommend a lease and a maximum hold\n"
"  init                    prepare a new store\n"
"  acl                     print the Redis ACL rule that pawl needs\n"
"  verify NAME             test mutual exclusion\n"
"\n"
"The store is the first of: --url, PAWL_URL, 'url = ...' in the config file, REDIS_URL.\n"
"The config file is ~/.config/pawl/config, or else /etc/pawl.conf.\n"
"  redis://[user[:password]@]host[:port][/db], rediss://..., redis+unix:///path[?db=N]\n"
"  file:///folder (one machine, no server), postgresql://..., etcd://..., zookeeper://...\n"
"Common options: --prefix PREFIX, --password-file FILE, --json, --quiet, --verbose, --version.\n"
"See pawl COMMAND --help for examples, and pawl(1) for all options and exit codes.\n");

static const struct command {
    const char *name;
    int (*run)(int argc, char **argv);
    const char *help;
} commands[] = {
{ "run", command_run, N_(
"usage: pawl run [OPTION...] NAME -- COMMAND [ARG...]\n"
"\n"
"Acquire the lock NAME, run COMMAND, and release the lock when COMMAND and its background work\n"
"have ended. If the lock cannot be renewed, they are stopped before the lease expires.\n"
"\n"
"  -w, --wait TIME|forever  wait timeout (default: forever); 0 or -n tries once\n"
"  --lease TIME             how long the lock outlives a crash (default: 30s)\n"
"  --max-hold TIME|none     stop COMMAND after this time (default: 24h)\n"
"  --min-hold TIME          keep the lock at least this long; --wait defaults to 0\n"
"  -s, --shared             acquire a shared (read) lock\n"
"  --limit N                acquire one of N permits (a semaphore)\n"
"  --grace TIME             time from SIGTERM to SIGKILL, at most lease/3 (default: 5s)\n"
"  --no-renew               do not renew; stop COMMAND before the lease expires\n"
"  --label TEXT             label shown by ls and show (default: the command name)\n"
"  --on-busy fail|skip      exit with 246 or 0 if the lock is busy; --wait defaults to 0\n"
"  -E, --exit CODE          exit code for a busy lock; REASON=CODE,... sets the others\n"
"  --leftover POLICY        for processes that outlive COMMAND: wait, stop or leave\n"
"                           (default: wait, and report them to other runs)\n"
"  --owner OWNER            reenter the lock as OWNER\n"
"  --new-owner              do not reenter the lock of an enclosing pawl run\n"
"  --with-parent            stop when the parent process exits\n"
"  --pass-url               keep the password in COMMAND's PAWL_URL\n"
"\n"
"COMMAND receives PAWL_KEY, PAWL_FENCE (the fencing token), PAWL_OWNER and PAWL_DEADLINE.\n"
"The exit code is COMMAND's, with 126, 127 and 128+N as in a shell, or one of: usage 245,\n"
"busy 246, unreachable 247, denied 248, lost 249, max-hold 250, refused 251, unknown 252.\n"
"\n"
"Your shell handles > FILE, $(...) and && outside the lock. To protect them: -- sh -c 'LINE'.\n"
"\n"
"  pawl run --on-busy skip nightly -- /usr/local/bin/backup --full\n"
"  pawl run --wait 30s --max-hold 10m order:42 -- ./settle 42\n") },
{ "ls", command_ls, N_(
"usage: pawl ls [OPTION...] [PATTERN]\n"
"\n"
"List the locks that match the glob PATTERN (default: all), longest held first.\n"
"Locks of compatible clients, such as Redisson, are included. Listing does not block the store.\n"
"\n"
"  --all      include released locks in their minimum hold time, as --json does\n"
"  --strings  include string keys that may be SET NX locks\n"
"  --json     print a JSON array\n"
"\n"
"  pawl ls 'order:*'\n"
"  pawl ls --json\n") },
{ "show", command_show, N_(
"usage: pawl show [OPTION...] NAME\n"
"\n"
"Show a lock's holder, fencing token, lease, renewal status and wait queue.\n"
"The exit code is 1 if the lock is free.\n"
"\n"
"  pawl show order:42\n"
"  pawl show --json order:42\n") },
{ "break", command_break, N_(
"usage: pawl break [OPTION...] NAME\n"
"\n"
"Revoke a lock. Renewals fail, and the lock is freed when the holder releases it or the lease\n"
"expires. A newer holder is never affected. An audit record is written to stderr.\n"
"\n"
"  --token N     act only on the holder with fencing token N (default: all holders)\n"
"  --now         release immediately, although the holder may still be working\n"
"  --foreign     with --now: also delete a key that is not a pawl lock; it may be data\n"
"  --yes         skip the confirmation; required if stdin is not a terminal\n"
"  --audit FILE  append the audit record to FILE as JSON (default: PAWL_AUDIT)\n"
"\n"
"The exit code is 1 if the lock is free, the token differs, or you decline.\n"
"\n"
"  pawl break order:42\n"
"  pawl break --token 1795968566096149 --yes order:42\n") },
{ "acquire", command_acquire, N_(
"usage: pawl acquire --lease TIME [OPTION...] NAME\n"
"\n"
"Acquire a lock, print a handle for pawl release and pawl hold, and exit.\n"
"The lock is not renewed. Prefer pawl run or pawl hold, which renew it.\n"
"\n"
"  --wait TIME|forever   wait timeout (default: forever)\n"
"  --lease TIME          time until the lock expires (required)\n"
"  --max-hold TIME|none  maximum hold, including renewal by pawl hold (default: 24h)\n"
"  --min-hold TIME       keep the lock at least this long; --wait defaults to 0\n"
"  --shared              acquire a shared (read) lock\n"
"  --limit N             acquire one of N permits (a semaphore)\n"
"  --label TEXT          label shown by ls and show\n"
"  --owner OWNER         reenter as OWNER, or as the owner of a handle\n"
"\n"
"  handle=$(pawl acquire --lease 30s --wait 1m nightly) || exit\n"
"  pawl release nightly \"$handle\"\n") },
{ "release", command_release, N_(
"usage: pawl release [OPTION...] NAME HANDLE\n"
"\n"
"Release the hold for which pawl acquire printed HANDLE. The owner's other holds remain.\n"
"The exit code is 1 if HANDLE does not hold the lock.\n"
"\n"
"  --owner HANDLE  alternative way to pass HANDLE\n"
"\n"
"  pawl release nightly \"$handle\"\n") },
{ "hold", command_hold, N_(
"usage: pawl hold --for-pid PID [OPTION...] NAME\n"
"\n"
"Acquire a lock, renew it while process PID runs, and release it when PID exits.\n"
"If the lock is lost, PID and its descendants are stopped. An interactive shell survives.\n"
"\n"
"  --for-pid PID             the process: $$ in a script, $BASHPID in a subshell\n"
"  --background              print the owner and return once the lock is held\n"
"  --owner OWNER             reenter as OWNER; a handle is also released when PID exits\n"
"  --max-hold TIME|none      stop PID and release after this time (default: 24h)\n"
"  --grace TIME              time from SIGTERM to SIGKILL, at most lease/3 (default: 5s)\n"
"  --no-stop                 let PID continue after a loss and after the maximum hold\n"
"  --min-hold TIME           keep the lock at least this long; --wait defaults to 0\n"
"  --shared                  acquire a shared (read) lock\n"
"  --limit N                 acquire one of N permits (a semaphore)\n"
"  --wait, --lease, --label  as for pawl run\n"
"\n"
"  pawl hold --for-pid $$ --background nightly || exit\n") },
{ "doctor", command_doctor, N_(
"usage: pawl doctor [OPTION...] [NAME]\n"
"\n"
"Check the store and suggest fixes. With NAME, also check the holder, renewals and deadlocks.\n"
"The exit code is 0 if all checks pass, 1 for warnings and 2 for failures.\n"
"\n"
"  --symptom WORD  start with the usual causes of: stuck, oversold, twice or never\n"
"  --production    run the production checklist\n"
"  --read-only     do not write temporary probe keys\n"
"  --json          print the findings as JSON\n"
"\n"
"  pawl doctor --symptom stuck order:42\n"
"  pawl doctor --production --json > report.json\n") },
{ "init", command_init, N_(
"usage: pawl init [OPTION...]\n"
"\n"
"Prepare a new store. On Redis with recovery_period, this skips the first wait.\n"
"Run it once, before any lock is held. Do not put it in a startup script.\n"
"\n"
"  --token-offset N  make new fencing tokens greater than N, when moving from another store\n"
"  --force           end the recovery period even if the server may have lost locks\n"
"\n"
"  pawl init\n"
"  pawl init --token-offset 1795968566096149\n") },
{ "acl", command_acl, N_(
"usage: pawl acl [--prefix PREFIX] [--user NAME] [--operator]\n"
"\n"
"Print a Redis ACL rule with the minimum permissions for pawl. Replace PASSWORD before use.\n"
"\n"
"  --user NAME  name of the Redis user\n"
"  --operator   add the permissions for ls and doctor\n"
"\n"
"  pawl acl --prefix shop: --user shop\n") },
{ "lease", command_lease, N_(
"usage: pawl lease [OPTION...] NAME|PATTERN\n"
"\n"
"Measure how long locks are held. Recommend a lease and a maximum hold.\n"
"\n"
"  --for TIME      sampling time (default: 60s)\n"
"  --every TIME    polling interval (default: 200ms)\n"
"  --metrics FILE  read Prometheus metrics instead of sampling; - is stdin\n"
"\n"
"  pawl lease --for 10m 'order:*'\n"
"  curl -s http://127.0.0.1:5001/metrics | pawl lease --metrics -\n") },
{ "verify", command_verify, N_(
"usage: pawl verify [OPTION...] NAME\n"
"\n"
"Run clients that compete for the lock NAME. Check that their critical sections never overlap,\n"
"that fencing tokens increase, that no client starves, and that handoffs are fast. On Redis,\n"
"also use names such as NAME:{a}, to reach several shards. The exit code is 1 if a check fails.\n"
"\n"
"  --clients N  number of clients (default: 4)\n"
"  --seconds N  test duration (default: 5)\n"
"  --hold TIME  time in each critical section (default: 2ms)\n"
"\n"
"  pawl verify --clients 16 --seconds 30 test:verify\n") },
};
/* clang-format on */

static const struct command *find_command(const char *word)
{
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++)
        if (strcmp(commands[i].name, word) == 0)
            return &commands[i];
    /* The word is probably a store address without --url, so keep its password out of the
     * message. */
    if (strpbrk(word, ":=@") != NULL)
        word = format_url(word);
    exit_usage(_("unknown command '%s'"), word);
}

/* Opens /dev/null in place of a closed stdin, stdout or stderr. Otherwise a socket could get that
 * descriptor number, and messages would be written to it. The access mode is reversed so that I/O
 * on the descriptor still fails, and O_CLOEXEC keeps it closed for the job. */
static void fill_standard_fds(void)
{
    for (int fd = 0; fd <= STDERR_FILENO; fd++)
        if (fcntl(fd, F_GETFD) < 0)
            (void)open("/dev/null", (fd == STDIN_FILENO ? O_WRONLY : O_RDONLY) | O_CLOEXEC);
}

int main(int argc, char **argv)
{
    const struct command *command;

    fill_standard_fds();
    i18n_init();
    common_options.help_text = overview;
    (void)options_parse_leading(argc, argv, "", NULL);
    argc -= optind;
    argv += optind;
    if (argc < 1 || strcmp(argv[0], "help") == 0) {
        (void)fputs(i18n_translate(argc < 2 ? overview : find_command(argv[1])->help), stdout);
        return flush_output(argc < 1 ? EXIT_USAGE : EXIT_OK);
    }
    command = find_command(argv[0]);
    common_options.command = command->name;
    common_options.help_text = command->help;
    return flush_output(command->run(argc, argv));
}
