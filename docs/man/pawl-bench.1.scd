pawl-bench(1)

# NAME

pawl-bench - measure lock performance

# SYNOPSIS

pawl bench [OPTION...]

# DESCRIPTION

Measure inspection, acquire and release, handoff to a waiter, and holding many locks.
This puts load on the store. Lock names start with "pawl-bench:".

# OPTIONS

*--seconds N*
	Duration of each measurement (default: 2).

*--locks N*
	Number of locks held at once (default: 1000).

# EXAMPLES

```
pawl bench --url redis://127.0.0.1
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
