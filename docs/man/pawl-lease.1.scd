pawl-lease(1)

# NAME

pawl-lease - recommend a lease and a maximum hold

# SYNOPSIS

pawl lease [OPTION...] NAME|PATTERN

# DESCRIPTION

Measure how long locks are held. Recommend a lease and a maximum hold.
The lease is 2 to 3 times the P99, but at most 30s: automatic renewal covers longer work.

# OPTIONS

*--for TIME*
	Sampling time (default: 60s).

*--every TIME*
	Polling interval (default: 200ms).

*--metrics FILE*
	Read Prometheus metrics instead of sampling; - is stdin. The histogram is
	pawl\_lock\_hold\_duration\_seconds of .NET and Python, or a name that ends in \_hold\_seconds.

# EXAMPLES

```
pawl lease --for 10m 'order:*'
curl -s http://127.0.0.1:5001/metrics | pawl lease --metrics -
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
