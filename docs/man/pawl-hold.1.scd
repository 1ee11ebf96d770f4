pawl-hold(1)

# NAME

pawl-hold - hold a lock until a process exits

# SYNOPSIS

pawl hold --for-pid PID [OPTION...] NAME

# DESCRIPTION

Acquire a lock, renew it while process PID runs, and release it when PID exits.

If the lock is lost, cannot be renewed or reaches its maximum hold, PID and its descendants receive
SIGTERM and then SIGKILL, as under pawl run. If PID is an interactive shell, it survives, and only
the running commands that it has started after pawl hold are stopped.

# OPTIONS

*--for-pid PID*
	The process: $$ in a script, $BASHPID in a subshell.

*--background*
	Print the owner and return once the lock is held.

*--owner OWNER*
	Reenter as OWNER; a handle is also released when PID exits.

*--max-hold TIME|none*
	Stop PID and release after this time (default: 24h).

*--grace TIME*
	Time from SIGTERM to SIGKILL, at most lease/3 (default: 5s).

*--no-stop*
	Let PID continue after a loss and after the maximum hold, and only print a message.

*--min-hold TIME*
	Keep the lock at least this long; --wait defaults to 0. The time counts from the grant.

*--shared*
	Acquire a shared (read) lock.

*--limit N*
	Acquire one of N permits (a semaphore).

*--wait, --lease, --label*
	As for pawl run.

# NOTES

If pawl hold itself is terminated, it sends SIGTERM to PID and its descendants, and releases the lock
when they have exited. After SIGKILL, or with --no-stop, PID continues and the lock expires. pawl hold
can miss a process whose parent has exited, and cannot stop another user's. Prefer pawl run where possible.

The exit code is 1 if PID exits before the lock is acquired. Reentry does not extend the maximum
hold. Each line of a Makefile recipe has its own shell, so the lock ends with that line.

In process 1, such as a container's entry script, use pawl run instead. pawl hold cannot stop
process 1, and is killed with it before it can release the lock.

# EXAMPLES

```
pawl hold --for-pid $$ --background nightly || exit
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
