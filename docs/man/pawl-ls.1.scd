pawl-ls(1)

# NAME

pawl-ls - list locks

# SYNOPSIS

pawl ls [OPTION...] [PATTERN]

# DESCRIPTION

List the locks that match the glob PATTERN (default: all), longest held first.
Locks of compatible clients, such as Redisson, are included. Listing does not block the store.

# OPTIONS

*--strings*
	Include string keys that may be SET NX locks.

*--json*
	Print a JSON array.

# EXAMPLES

```
pawl ls 'order:*'
pawl ls --json
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
