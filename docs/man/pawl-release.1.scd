pawl-release(1)

# NAME

pawl-release - release a lock by its handle

# SYNOPSIS

pawl release [OPTION...] NAME HANDLE

# DESCRIPTION

Release the hold for which pawl acquire printed HANDLE. The owner's other holds remain.
The exit code is 1 if HANDLE does not hold the lock.

# OPTIONS

*--owner HANDLE*
	Alternative way to pass HANDLE.

# EXAMPLES

```
pawl release nightly "$handle"
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
