pawl-dashboard(1)

# NAME

pawl-dashboard - serve a live, read-only web page of locks

# SYNOPSIS

pawl-dashboard [--url URL] [--port N] [OPTION...]

# DESCRIPTION

The page shows locks, holders, wait queues and the store checks of
*pawl-doctor*(1). /api/locks and /api/doctor return JSON, and /metrics returns
Prometheus text.

# OPTIONS

*--port N*
	Default: 5004. 0 selects a free port.

*--bind ADDRESS*
	Default: localhost. An address other than loopback requires a token.

*--token-file FILE*
	The first line is the bearer token: 16 to 256 ASCII characters, no spaces.

*--interval TIME*
	Shortest time between two scans, at least 100ms. Default: 1s.

*--pattern GLOB*
	Show only the locks that match.

*--max-keys N*
	Stop a scan after about N keys. 0 means no limit. Default: 1000000.

The store, its prefix and its credentials come from the same options, variables
and configuration file as in *pawl*(1). There is no default store. A file that only
the dashboard reads, named with *--config*, may also set the options above.

# EXIT STATUS

0 after SIGINT or SIGTERM, 1 if it cannot listen, 2 for an invalid setting.

# SEE ALSO

*pawl*(1), *pawl-ls*(1), *pawl-show*(1)
