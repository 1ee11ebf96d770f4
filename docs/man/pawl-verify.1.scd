pawl-verify(1)

# NAME

pawl-verify - test mutual exclusion

# SYNOPSIS

pawl verify [OPTION...] NAME

# DESCRIPTION

Run clients that compete for the lock NAME. Check that their critical sections never overlap,
that fencing tokens increase, that no client starves, and that handoffs are fast. On Redis,
also use names such as NAME:{a}, to reach several shards. The exit code is 1 if a check fails.

A client starves if it gets less than a quarter of the grants of another. This is checked only
on stores that serve waiters in order. Handoffs are slow if a tenth of them take more than 100 ms,
so run the command near the store.

The names are tested one after another: NAME, and one name in each quarter of the hash slots.
A run that is too short for 20 grants to each client per name uses fewer names. If NAME has a hash
tag, all names are in its slot.

# OPTIONS

*--clients N*
	Number of clients (default: 4).

*--seconds N*
	Test duration (default: 5).

*--hold TIME*
	Time in each critical section (default: 2ms).

# EXAMPLES

```
pawl verify --clients 16 --seconds 30 test:verify
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
