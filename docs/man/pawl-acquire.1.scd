pawl-acquire(1)

# NAME

pawl-acquire - acquire a lock and print a handle

# SYNOPSIS

pawl acquire --lease TIME [OPTION...] NAME

# DESCRIPTION

Acquire a lock, print a handle for pawl release and pawl hold, and exit.
The lock is not renewed. Prefer pawl run or pawl hold, which renew it.

# OPTIONS

*--wait TIME|forever*
	Wait timeout (default: forever).

*--lease TIME*
	Time until the lock expires (required). Give a time that is longer than the work.
	On PostgreSQL, Sentinel, Cluster and Redlock, it cannot exceed the address's recovery_period,
	by default 30s. For longer work, renew the lock as in the second example.

*--max-hold TIME|none*
	Maximum hold, including renewal by pawl hold (default: 24h).

*--min-hold TIME*
	Keep the lock at least this long; --wait defaults to 0. The time counts from the grant.
	The lock stays taken for that time even if its lease ends earlier.

*--shared*
	Acquire a shared (read) lock.

*--limit N*
	Acquire one of N permits (a semaphore).

*--label TEXT*
	Label shown by ls and show.

*--owner OWNER*
	Reenter as OWNER, or as the owner of a handle.

# NOTES

Each reentry has its own handle, and the lock is free when all handles are released. To keep
the lock past its lease, use pawl hold as in the second example. If OWNER no longer holds the lock,
pawl warns and acquires it again. Others may have held the lock in between.

# EXAMPLES

```
handle=$(pawl acquire --lease 30s --wait 1m nightly) || exit
pawl release nightly "$handle"
```

Renew the lock until the script exits, and then release it:

```
handle=$(pawl acquire --lease 30s --wait 1m nightly) || exit
pawl hold --for-pid $$ --background --owner "$handle" nightly || exit
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
