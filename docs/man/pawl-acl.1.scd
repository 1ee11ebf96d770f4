pawl-acl(1)

# NAME

pawl-acl - print the Redis ACL rule that pawl needs

# SYNOPSIS

pawl acl [--prefix PREFIX] [--user NAME] [--operator]

# DESCRIPTION

Print a Redis ACL rule with the minimum permissions for pawl. Replace PASSWORD before use.

Redis 6.0 has no channel permissions. For that version, omit "resetchannels" and the quoted pattern
that starts with "&".

# OPTIONS

*--user NAME*
	Name of the Redis user.

*--operator*
	Add the permissions for ls, doctor and the dashboard.

# EXAMPLES

```
pawl acl --prefix shop: --user shop
```

# SEE ALSO

*pawl*(1) for common options and exit codes.
