pawl-watch(1)

# NAME

pawl-watch - monitor locks

# SYNOPSIS

pawl watch [OPTION...] [PATTERN]

# DESCRIPTION

Show locks and recent events in a live view. Press q to quit. If stdout is not a terminal,
print one line per event. Locks held for less than the polling interval may be missed.

# OPTIONS

*--every TIME*
	Polling interval (default: 1s).

*--plain*
	Print one line per event even on a terminal.

*--json*
	Print one JSON object per event.

*--strings*
	Include string keys that may be SET NX locks.

# EXAMPLES

```
pawl watch 'order:*'
pawl watch --json --every 200ms > events.log
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
