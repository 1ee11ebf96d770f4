pawl(1)

# NAME

pawl - run jobs under distributed locks and inspect the locks

# SYNOPSIS

pawl [OPTION...] COMMAND [ARG...]

# COMMANDS

- *pawl-run*(1): run a command while holding a lock
- *pawl-ls*(1): list locks
- *pawl-show*(1): show a lock's holder, lease and wait queue
- *pawl-break*(1): revoke or force-release a lock
- *pawl-acquire*(1): acquire a lock and print a handle
- *pawl-release*(1): release a lock by its handle
- *pawl-hold*(1): hold a lock until a process exits
- *pawl-doctor*(1): diagnose a lock or the store
- *pawl-init*(1): prepare a new store
- *pawl-acl*(1): print the Redis ACL rule that pawl needs
- *pawl-lease*(1): recommend a lease and a maximum hold
- *pawl-verify*(1): test mutual exclusion

# OPTIONS

These options apply to every command. A TIME needs a unit: 500ms, 30s, 1h30m.

*-u, --url URL*
	Address of the store, such as redis://host:6379, or file:///folder on one machine. For other
	stores, see docs/urls.md, in the source or in /usr/share/doc/pawl-tools.

*--config FILE*
	Configuration file. Default: ~/.config/pawl/config if it exists, otherwise /etc/pawl.conf.

*--prefix PREFIX*
	Prefix for every lock name.

*--username NAME, --password-file FILE, --password-env VARIABLE*
	Credentials.

*--ca-file FILE, --cert-file FILE, --key-file FILE, --server-name NAME*
	TLS settings.

*--insecure*
	Do not verify the server's certificate.

*--connect-timeout TIME, --command-timeout TIME*
	Defaults: 2s and 4500ms. A short lease lowers the second.

*-j, --json*
	Print JSON. Field names and codes do not depend on the language.

*-q, --quiet, -v, --verbose*
	Print only errors, or also the library's debug log.

*-h, --help, --version*
	Print help or the version, and exit.

# CONFIGURATION

Options cannot be abbreviated. Write a value that begins with - as --option=VALUE.

The command line overrides the environment, which overrides the configuration file. The variables
are PAWL_URL, PAWL_CONFIG, PAWL_PREFIX, PAWL_PASSWORD_FILE and PAWL_AUDIT. REDIS_URL is used if
nothing else names a store. An empty value counts as unset in a variable, in the file and for
*--username*. But *--prefix ''* overrides the variable and the file, and selects the locks without a
prefix.

The file is UTF-8, with "name = value" lines. The names are the long options above and "audit", each
at most once. Flags take "yes" or "no". A "#" after a space starts a comment. Quote a value that
contains "#" or ";", and a prefix with spaces. *pawl doctor* shows the settings in effect.

NO_COLOR disables color. LC_ALL, LC_MESSAGES, LANG and LANGUAGE select English or Chinese (UTF-8).

# EXIT STATUS

- 0: success
- 1: negative result, such as a free lock or a different owner
- 245 (usage): invalid option, lock name or URL
- 246 (busy): another owner held the lock until the wait timeout
- 247 (unreachable): cannot connect to the store
- 248 (denied): authentication failed, a permission is missing, or the address does not fit the server
- 249 (lost): the lock was lost
- 250 (max-hold): the maximum hold was reached
- 251 (refused): the store or the system rejected the operation
- 252 (unknown): no reply; the operation may have taken effect

*pawl-run*(1) normally returns the job's exit code. *pawl-doctor*(1) returns 0, 1 or 2.
