pawl-ls(1)

# NAME

pawl-ls - list locks

# SYNOPSIS

pawl ls [OPTION...] [PATTERN]

# DESCRIPTION

List the locks that match the glob PATTERN (default: all), longest held first.
Locks of compatible clients, such as Redisson, are included. Listing does not block the store.

Behind a sharding proxy, each shard is scanned. If that is not possible, a message on stderr says
that the list may be incomplete. The exit code is still 0.

# OPTIONS

*--all*
	Include locks in the state min-hold that nobody waits for, such as the start records of
	scheduled jobs. Without it, the table only counts them. --json always includes them.

*--strings*
	Include string keys that may be SET NX locks.

*--json*
	Print a JSON array. The fields follow struct pawl_lock_info and struct pawl_owner_info
	in pawl_admin.h. Locks and holders also have a state. A name that had to be escaped is
	repeated in name_hex.

# STATES

- healthy: renewals are on time. The work may still be hung
- fixed-lease: valid, and not renewed by design, as after *pawl-acquire*(1)
- min-hold: released or expired, but kept for its minimum hold time
- foreign: not a pawl lock. A hash is listed only if its owner has Redisson's form, ID:THREAD
- ending: within one lease of the end of its maximum hold time
- revoked: *pawl-break*(1) has stopped the renewal
- in-transaction: ended, but a PostgreSQL transaction that checked it is still open
- evicted: Redis has evicted the lock, and its holders are unknown. It stays busy
- late: a renewal is overdue
- dead: the holder ran on this host and has exited
- corrupt: more holders than the limit
- no-expiry: it stays taken until it is deleted

Without the application's prefix, names include the prefix, and evicted locks are missing.

# EXAMPLES

```
pawl ls 'order:*'
pawl ls --json
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
