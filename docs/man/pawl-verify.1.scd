pawl-verify(1)

# NAME

pawl-verify - test mutual exclusion

# SYNOPSIS

pawl verify [OPTION...] NAME

# DESCRIPTION

Run clients that compete for the lock NAME. Check that their critical sections never overlap
and that fencing tokens increase. The exit code is 1 if a check fails.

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
