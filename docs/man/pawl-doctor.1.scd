pawl-doctor(1)

# NAME

pawl-doctor - diagnose a lock or the store

# SYNOPSIS

pawl doctor [OPTION...] [NAME]

# DESCRIPTION

Show the store, prefix and config file in effect, and where each came from. Check the store and
suggest fixes. With NAME, also check the holder, renewals and deadlocks.
The exit code is 0 if all checks pass, 1 for warnings and 2 for failures.

A holder counts as waiting for another lock only if a waiter has its owner, runs in one of its child
processes, or has its label in the same process. In .NET, the label is the request's trace id.

# OPTIONS

*--symptom WORD*
	Start with the usual causes of: stuck, oversold, twice or never.

*--production*
	Run the production checklist.

*--read-only*
	Do not write temporary probe keys.

*--json*
	Print {worst, settings, findings}. The settings store, prefix and config each have value and
	source. Each finding has step, id, severity, message and fix, and for the store also server.

# EXAMPLES

```
pawl doctor --symptom stuck order:42
pawl doctor --production --json > report.json
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
