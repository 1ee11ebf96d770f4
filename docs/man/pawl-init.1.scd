pawl-init(1)

# NAME

pawl-init - prepare a new store

# SYNOPSIS

pawl init [OPTION...]

# DESCRIPTION

Prepare a new store. On Redis with recovery_period, this skips the first wait.
On PostgreSQL it creates, repairs or upgrades the schema, so run it as the
schema's owner or a member of that role.
Use the same URL and prefix as the clients.

Run it once, before any lock is held. Do not put it in a startup script: a server that restarted
empty looks new until a holder reconnects. If there is any sign of lost data, the command fails.

# OPTIONS

*--token-offset* N
	Make all new fencing tokens greater than N. When you move locks from another store, give the
	highest token that it issued.

*--force*
	End the recovery period even if the server may have lost locks. Stop all holders first.

# EXAMPLES

```
pawl init
pawl init --token-offset 1795968566096149
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
