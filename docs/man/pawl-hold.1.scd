pawl-hold(1)

# NAME

pawl-hold - hold a lock until a process exits

# SYNOPSIS

pawl hold --for-pid PID [OPTION...] NAME

# DESCRIPTION

Acquire a lock, renew it while process PID runs, and release it when PID exits.
Unlike pawl run, this does not stop the process if the lock is lost.

# OPTIONS

*--for-pid PID*
	The process: $$ in a script, $BASHPID in a subshell.

*--background*
	Print the owner and return once the lock is held.

*--owner OWNER*
	Reenter as OWNER; a handle is also released when PID exits.

*--max-hold TIME|none*
	Release after this time even if PID is running (default: 24h).

*--min-hold TIME*
	Keep the lock at least this long; --wait defaults to 0. The time counts from the grant.

*--shared*
	Acquire a shared (read) lock.

*--limit N*
	Acquire one of N permits (a semaphore).

*--wait, --lease, --label*
	As for pawl acquire.

# NOTES

If pawl hold is terminated or the lock is revoked while PID is running, the lock is left to expire.
The exit code is 1 if PID exits before the lock is acquired. Reentry does not extend the maximum
hold. Each line of a Makefile recipe has its own shell, so the lock ends with that line.

In process 1, such as a container's entry script, use pawl run instead. When process 1 exits, the
kernel kills pawl hold before it can release, so the lock stays taken until its lease ends.

# EXAMPLES

```
pawl hold --for-pid $$ --background nightly || exit
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
