pawl-dashboard(1)

# NAME

pawl-dashboard - serve a live, read-only web page of locks

# SYNOPSIS

pawl-dashboard [--url URL] [--port N] [OPTION...]

# DESCRIPTION

The page shows locks, holders, wait queues and the store checks of
*pawl-doctor*(1).

The store is read only while there are requests. Once per *--interval*, the
dashboard probes whether the store replies and grants locks. After a scan,
it pauses for 20 times as long, but at most twice the previous pause plus 1 s.
A lock that is acquired and released between two scans does not appear.
The store checks run at *--check-interval*, after any change that the probe sees,
and every 3 s while one of them fails.

The probe writes nothing. So it misses a full disk on PostgreSQL, a quota on
ZooKeeper, and the faults of all but one shard behind a Redis proxy. On PostgreSQL,
only a user who may read pawl.state sees a recovery period.

Without a token, a Host header other than loopback is rejected, which prevents
DNS rebinding.

# OPTIONS

*--port N*
	Default: 5004. 0 selects a free port.

*--bind ADDRESS*
	Default: localhost. An address other than loopback requires a token.

*--token-file FILE*
	The first line is the bearer token: 16 to 256 ASCII characters, no spaces.

*--interval TIME*
	Shortest time between two reads, at least 100ms. Default: 1s.

*--check-interval TIME*
	Time between two runs of the store checks, at least 100ms. Default: 1m.

*--pattern GLOB*
	Show only the locks that match.

*--max-keys N*
	Stop a scan after about N keys. 0 means no limit. Default: 1000000.

The store, its prefix and its credentials come from the same options, variables
and configuration file as in *pawl*(1). There is no default store. A file that only
the dashboard reads, named with *--config*, may also set the options above.

# JSON API

*GET /api/locks* returns {store, prefix, pattern, traces, break_variables, age_ms,
next_scan_ms, truncated, may_miss_shards, n_unreadable, refusals, totals,
matched, locks}, in the order of the page. refusals has the findings that keep the
store from granting locks. age_ms counts from the start of the scan. If no lock was found, traces says whether pawl has left any data under
the prefix: found, none or unknown. truncated means
that locks may be missing, because of *--max-keys* or, with may_miss_shards,
because of a sharding proxy. n_unreadable counts the locks that
are left out because their format is unknown. Each lock has name, state, mode,
limit, n_holders, n_waiters, and its first 100 holders and waiters. Their fields
follow struct pawl_owner_info in pawl_admin.h. A holder also has state and
break_command, which needs the environment variables in break_variables. If nobody
renews its lease, break_now_command adds *--now*. Names are escaped as in *pawl-ls*(1). The parameters are:

*q*
	Part of a name, label, host or process id, or a key with its prefix. Case,
	full-width forms and stray spaces are ignored. An exact name comes first.

*name*
	One exact name, in its escaped form.

*contended=1*
	Only locks with waiters.

*offset*, *limit*
	Paging. The limit is 100 by default and at most 10000.

*GET /api/doctor* returns {worst, age_ms, findings}. If the store cannot be read, both
routes return status 503 with the reason, never an empty list. A missing lock
folder is such an error for */api/locks*.

# METRICS

*GET /metrics* returns these Prometheus gauges. Only the first four remain during
an outage.

*pawl_store_up*, *pawl_store_scan_seconds*
	1 unless the store is unreachable or a fault makes it refuse locks, and the
	duration of the last scan.

*pawl_store_recovering*
	1 while only a recovery period delays new locks.

*pawl_store_scan_denied*
	1 if the scan lacked a permission. The store then counts as up, and its
	checks still run, but the totals are missing.

*pawl_store_check_failed*
	1 for each store check that fails. The label check is its id in
	*/api/doctor*, or the error code if the checks could not run.

*pawl_store_scan_truncated*
	1 if the scan stopped at *--max-keys*, or a proxy may hide shards.

*pawl_store_unreadable_locks*
	Locks whose format is unknown. They are not in the totals.

*pawl_store_locks*, *pawl_store_holders*, *pawl_store_waiters*
	Totals. A minimum hold is not a holder.

*pawl_store_longest_hold_seconds*, *pawl_store_longest_wait_seconds*
	The oldest hold and wait, without healthy leaders and their standbys.

# EXIT STATUS

0 after SIGINT or SIGTERM, 1 if it cannot listen, 2 for an invalid setting.

# SEE ALSO

*pawl*(1), *pawl-ls*(1), *pawl-show*(1)
