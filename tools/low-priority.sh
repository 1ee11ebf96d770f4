#!/bin/sh
# Usage: low-priority.sh NICENESS COMMAND...
# Runs a command that only computes, so that it leaves the CPU to tests with short leases.
#
# Linux shares the CPU equally among sessions (see "autogroup" in sched(7)), and nice only ranks the
# processes of one session. So the command gets its own session, with that niceness. Ctrl-C does not
# reach that session, so the command is killed when its parent exits.
# shellcheck disable=SC2016 # the inner shell expands them
exec setpriv --pdeathsig KILL setsid --wait sh -c \
    '{ echo "$0" >/proc/self/autogroup; } 2>/dev/null; exec nice -n "$0" "$@"' "$@"
