pawl-show(1)

# NAME

pawl-show - show a lock's holder, lease and wait queue

# SYNOPSIS

pawl show [OPTION...] NAME

# DESCRIPTION

Show a lock's holder, fencing token, lease, renewal status and wait queue.
If several processes share the holder's owner, one that renews the lock is shown.
If only an ended job's background processes hold the lock, the field leftovers names them.
The field long hold (long_hold in JSON) marks a holder with the default maximum hold time of 24 hours
that has held the lock for over 3 minutes while somebody else wants it. It never marks *pawl run*.
More callers can be waiting inside the processes that are in that queue.
The exit code is 1 if the lock is free.

# EXAMPLES

```
pawl show order:42
pawl show --json order:42
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
