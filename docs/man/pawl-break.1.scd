pawl-break(1)

# NAME

pawl-break - revoke or force-release a lock

# SYNOPSIS

pawl break [OPTION...] NAME

# DESCRIPTION

Revoke a lock. Renewals fail, and the lock is freed when the holder releases it or the lease
expires. A newer holder is never affected. An audit record is written to stderr.

The exit code is 1 if the lock is free, the token differs, or you decline.

# OPTIONS

*--token N*
	Act only on the holder with fencing token N (default: all holders).

*--now*
	Release immediately, although the holder may still be working.

*--foreign*
	With --now: also delete a key that is not a pawl lock; it may be data.

*--yes*
	Skip the confirmation; required if stdin is not a terminal.

*--audit FILE*
	Append the audit record to FILE as JSON (default: PAWL_AUDIT).

# NOTES

One call sees the 100 oldest holders, and writes an audit record for each one that it breaks.
A lock that is kept only for its minimum hold time is freed at once.

If the lock cannot be freed yet, the exit code is 251, and the message says until when. That
happens with --now during a recovery period of Redis, in which revoking still works, and on
PostgreSQL while a transaction that has checked the lock is open. Pass the application's prefix
with --prefix, not as a part of NAME, or pawl cannot see the application's recovery period.

After --now, two processes may believe that they hold the lock until the old holder's next renewal.
Only a resource that checks fencing tokens is safe during that time. The exit code is 251 if the
audit record cannot be written, even if the lock was revoked.

# EXAMPLES

```
pawl break order:42
pawl break --token 1795968566096149 --yes order:42
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
