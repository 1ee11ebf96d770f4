#!/bin/sh
# Run this before you stop a data server of Redis Sentinel or Redis Cluster, for example as a
# preStop hook. On a primary, it fails over without losing a write. It then waits until a pawl
# client has proven that, so that the new primary needs no recovery period. On a replica, it does
# nothing. See docs/production.md.
#
#   REDIS_HOST, REDIS_PORT         this server; 127.0.0.1 and 6379
#   REDISCLI_AUTH                  the password of the data servers
#   REDIS_OPTIONS                  options of redis-cli for them, such as --tls --cacert F --user U
#   SENTINEL_HOST, SENTINEL_PORT   one sentinel; 127.0.0.1 and 26379
#   SENTINEL_SERVICE               mymaster
#   SENTINEL_AUTH                  the password of the sentinel
#   SENTINEL_OPTIONS               options of redis-cli for it
#   TIMEOUT_S                      for all steps together; 60. On Sentinel, writes pause for at
#                                  most a sixth of it
#
# The exit status is 1 if stopping the server now can cost a recovery period. That is still safe.
set -uf

: "${REDIS_HOST:=127.0.0.1}" "${REDIS_PORT:=6379}" "${TIMEOUT_S:=60}"
: "${SENTINEL_HOST:=127.0.0.1}" "${SENTINEL_PORT:=26379}" "${SENTINEL_SERVICE:=mymaster}"
COMMAND_TIMEOUT_S=10
# A CLUSTER FAILOVER that times out pauses writes for 10 s. Holders then need time to renew.
CLUSTER_RETRY_S=15

log() { echo "pre-stop: $*" >&2; }

fail() {
    log "$*"
    exit 1
}

now_s() { date +%s; }

# retry_until TIME_S COMMAND...
retry_until() {
    until_s=$1
    shift
    until "$@"; do
        [ "$(now_s)" -lt "$until_s" ] || return 1
        sleep 0.1
    done
}

# ---- Requests

# request PASSWORD OPTIONS HOST:PORT COMMAND...
request() (
    unset REDISCLI_AUTH VALKEYCLI_AUTH
    # shellcheck disable=SC2030 # The password is for this request only.
    [ -z "$1" ] || export REDISCLI_AUTH="$1"
    options="$2 -h ${3%:*} -p ${3##*:}"
    shift 3
    # shellcheck disable=SC2086 # The options are several words.
    exec timeout "$COMMAND_TIMEOUT_S" "$cli" -e --raw $options "$@" </dev/null
)

server() { request "$password" "${REDIS_OPTIONS-}" "$@"; }

# For a replica, which may hang.
probe() (COMMAND_TIMEOUT_S=1 && server "$@")

this() { server "$REDIS_HOST:$REDIS_PORT" "$@"; }

sentinel_request() {
    request "${SENTINEL_AUTH-}" "${SENTINEL_OPTIONS-}" "$SENTINEL_HOST:$SENTINEL_PORT" "$@"
}

sentinel() { sentinel_request SENTINEL "$@"; }

# These two print one field from stdin: of INFO, and of a list of names and values.
info_field() { tr -d '\r' | sed -n "s/^$1://p"; }
list_field() { sed -n "/^$1\$/{n;p;}"; }

replication() { this INFO replication | info_field "$1"; }

is_replica() { [ "$(replication role)" = slave ]; }

# has_caught_up HOST:PORT OFFSET
has_caught_up() {
    info=$(probe "$1" INFO replication)
    case $info in
    *master_link_status:up*"master_replid:$old_replid"*)
        [ "$(echo "$info" | info_field master_repl_offset)" -ge "$2" ]
        ;;
    *) return 1 ;;
    esac
}

# Sets $replica.
choose_replica() {
    offset=$(replication master_repl_offset)
    for replica in $("${mode}_replicas"); do
        has_caught_up "$replica" "$offset" && return
    done
    return 1
}

await_replica() {
    retry_until "$deadline_s" choose_replica || fail "no healthy replica caught up within $TIMEOUT_S s"
}

# ---- pawl's recovery markers: one for each database and prefix (docs/protocol.md)

# Prints "DATABASE KEY" for each marker. Fails if there are too many keys to scan.
scan_markers() {
    for database in $(this INFO keyspace | sed -n 's/^db\([0-9]*\):.*/\1/p'); do
        cursor=
        while [ "$cursor" != 0 ]; do
            [ "$(now_s)" -lt $((deadline_s - TIMEOUT_S * 3 / 4)) ] || return 1
            page=$(this -n "$database" SCAN "${cursor:-0}" MATCH '*pawl:r:{*}' COUNT 10000) || return 1
            cursor=$(printf '%s\n' "$page" | sed -n 1p)
            printf '%s\n' "$page" | sed -n "2,\$s/./$database &/p"
        done
    done
}

# each_marker MARKERS COMMAND... appends the database and the key to the command.
each_marker() {
    markers=$1
    shift
    printf '%s\n' "$markers" | while read -r database key; do
        [ -z "$key" ] || "$@" "$database" "$key"
    done
}

# No proof is possible for a prefix that no client has used on this primary.
print_if_current() {
    [ "$(this -n "$1" HGET "$2" replid)" != "$old_replid" ] || printf '%s %s\n' "$1" "$2"
}

print_state() {
    case $(server "$primary" -n "$1" HMGET "$2" replid wait witness | tr '\n' ,) in
    "$new_replid",0,*) state=proven ;;
    "$new_replid",*,,) state=recovering ;;
    *) state=unknown ;;
    esac
    printf '%s %s %s\n' "$state" "$1" "${2%\{*}"
}

# Sets $states. A cluster node has several copies of a marker, and may not update all of them. So
# this keeps one state for each database and prefix: the first in alphabetical order.
is_decided() {
    states=$(each_marker "$current_markers" print_state | sort |
        awk '{ line = $0; $1 = "" } !seen[$0]++ { print line }')
    "$has_all_markers" && ! has_state unknown
}

has_state() { printf '%s\n' "$states" | grep -q "^$1 "; }

await_proof() {
    primary=$(replication master_host):$(replication master_port)
    new_replid=$(replication master_replid)
    log "$primary is the new primary; waiting for a pawl client to prove that no write was lost"
    if ! retry_until "$deadline_s" is_decided; then
        "$has_all_markers" || fail "could not check all prefixes within $TIMEOUT_S s; run pawl doctor"
        fail "saw no proof within $TIMEOUT_S s. Is a pawl client connected for each of these?
$(printf '%s\n' "$states" | sed -n "s/^unknown \([0-9]*\) \(.*\)pawl:r:$/  database \1, prefix '\2'/p")"
    fi
    if has_state recovering; then
        fail "no proof is possible: the new primary needs its recovery period"
    elif has_state proven; then
        log "the new primary grants locks"
    else
        log "no pawl client has used this primary, so there is nothing to prove"
    fi
}

# ---- Cluster

cluster_replicas() {
    this CLUSTER REPLICAS "$(this CLUSTER MYID)" |
        awk '$3 ~ /^slave(,nofailover)?$/ && $8 == "connected" { sub(/@.*/, "", $2); print $2 }' |
        while read -r address; do
            probe "$address" CLUSTER INFO | grep -q cluster_state:ok && echo "$address"
        done
}

own_slots() { this CLUSTER NODES | sed -n '/ myself,/s/.* connected *//p'; }

record_migrations() { this -n "$1" HSET "$2" migrations "$migrations" >/dev/null; }

try_cluster_failover() {
    # A node that has moved keys to another shard can prove a failover only if those migrations had
    # ended. It forgets that when it becomes a replica. The count must be read before the slots.
    n_calls=$(this INFO commandstats | sed -n 's/^cmdstat_migrate:calls=\([0-9]*\).*/\1/p')
    migrations="$run_id ${n_calls:-0} $(own_slots)"
    each_marker "$found_markers" record_migrations
    server "$replica" CLUSTER FAILOVER >/dev/null || fail "$replica refused CLUSTER FAILOVER"
    retry_s=$(($(now_s) + CLUSTER_RETRY_S))
    retry_until $((retry_s < deadline_s ? retry_s : deadline_s)) is_replica
}

# Redis abandons a failover that takes 5 s, and reports that only in its log.
cluster_failover() {
    until try_cluster_failover; do
        [ "$(now_s)" -lt "$deadline_s" ] ||
            fail "$replica was not elected within $TIMEOUT_S s; see its log"
        log "$replica was not elected; trying again"
        await_replica
    done
}

# ---- Sentinel

# The replicas that the sentinel could promote.
sentinel_replicas() {
    sentinel REPLICAS "$SENTINEL_SERVICE" | awk '
        NR % 2 { name = $0; next }
        { field[name] = $0 }
        name == "slave-priority" && $0 > 0 && field["flags"] == "slave" && field["runid"] != "" {
            print field["ip"] ":" field["port"]
        }'
}

# Fails during a failover, and until the sentinel has read this server's run id.
is_monitored() {
    service=$(sentinel MASTER "$SENTINEL_SERVICE") ||
        fail "cannot read service $SENTINEL_SERVICE from the sentinel $SENTINEL_HOST:$SENTINEL_PORT"
    [ "$(echo "$service" | list_field flags)" = master ] &&
        [ "$(echo "$service" | list_field runid)" = "$run_id" ] || return 1
    # A sentinel reads each server's role every 10 s. If it has not yet seen the previous primary as
    # a replica, it would undo that server's promotion.
    [ "$(echo "$service" | list_field config-epoch)" = 0 ] ||
        [ "$(echo "$service" | list_field role-reported-time)" -gt 12000 ]
}

# For 30 s after a stall or a clock step, a sentinel accepts a failover but does not start it.
is_out_of_tilt() { ! sentinel_request INFO sentinel | grep -q sentinel_tilt:1; }

await_sentinel() {
    retry_until "$deadline_s" is_monitored ||
        fail "the sentinel did not confirm this primary of $SENTINEL_SERVICE within $TIMEOUT_S s"
    retry_until "$deadline_s" is_out_of_tilt ||
        fail "the sentinel did not leave TILT mode within $TIMEOUT_S s"
}

named_primary() { sentinel GET-MASTER-ADDR-BY-NAME "$SENTINEL_SERVICE"; }

# Sets $named.
names_another_primary() { named=$(named_primary) && [ "$named" != "$1" ]; }

resume_writes() {
    trap - EXIT
    this CLIENT UNPAUSE >/dev/null
    this CONFIG SET repl-ping-replica-period "$ping_period" >/dev/null
}

# SENTINEL FAILOVER alone leaves this server writable for 10 s, and then discards those writes.
paused_failover() {
    # If the failover is stuck, holders must be able to renew their leases again.
    pause_ms=$((TIMEOUT_S * 1000 / 6))
    before=$(named_primary) || fail "the sentinel does not reply"
    ping_period=$(this CONFIG GET repl-ping-replica-period | sed 1d)
    replicas=$(sentinel_replicas)
    trap resume_writes EXIT
    # A ping to the replicas counts as a write.
    this CONFIG SET repl-ping-replica-period 3600 >/dev/null || log "a ping may prevent the proof"
    this CLIENT PAUSE "$pause_ms" WRITE >/dev/null || log "a write may prevent the proof"
    offset=$(replication master_repl_offset)
    # The sentinel may choose any of them. Locks are waiting, so check all at once.
    lag_end_s=$(($(now_s) + 1))
    for replica in $replicas; do
        retry_until "$lag_end_s" has_caught_up "$replica" "$offset" || log "replica $replica lags" &
    done
    wait
    sentinel FAILOVER "$SENTINEL_SERVICE" >/dev/null || fail "the sentinel refused the failover"
    retry_until "$deadline_s" names_another_primary "$before" ||
        fail "the sentinel promoted no replica within $TIMEOUT_S s"
    # shellcheck disable=SC2086 # The host and the port.
    this REPLICAOF $named >/dev/null || fail "this server refused REPLICAOF"
    resume_writes
    this CONFIG REWRITE >/dev/null || log "the configuration file does not record the new role"
}

# A coordinated failover needs an election, which a missing sentinel can hold up.
can_coordinate() {
    sentinel HELP | grep -q COORDINATED &&
        ! sentinel SENTINELS "$SENTINEL_SERVICE" | list_field flags | grep -qvx sentinel
}

sentinel_failover() {
    if can_coordinate; then
        sentinel FAILOVER "$SENTINEL_SERVICE" COORDINATED >/dev/null && return
    fi
    paused_failover
}

# ---- Main

follows_new_primary() { is_replica && [ "$(replication master_replid)" != "$old_replid" ]; }

# Kubernetes sets REDIS_PORT to a URL if there is a Service named redis.
REDIS_PORT=${REDIS_PORT##*:} SENTINEL_PORT=${SENTINEL_PORT##*:}
case $TIMEOUT_S in
0* | *[!0-9]*) fail "TIMEOUT_S is '$TIMEOUT_S', but must be a positive number of seconds" ;;
esac
deadline_s=$(($(now_s) + TIMEOUT_S))
# shellcheck disable=SC2031
password=${REDISCLI_AUTH:-${VALKEYCLI_AUTH-}}
cli=$(command -v redis-cli || command -v valkey-cli) || fail "found no redis-cli or valkey-cli"
trap 'fail interrupted' HUP INT TERM

info=$(this INFO)
run_id=$(echo "$info" | info_field run_id)
old_replid=$(echo "$info" | info_field master_replid)
mode=$(echo "$info" | grep -q cluster_enabled:1 && echo cluster || echo sentinel)
[ -n "$old_replid" ] || fail "cannot read INFO from a data server at $REDIS_HOST:$REDIS_PORT"
if is_replica || { [ "$mode" = cluster ] && [ -z "$(own_slots)" ]; }; then
    log "this server is a replica or has no slots, so it needs no failover"
    exit 0
fi

has_all_markers=true
if ! found_markers=$(scan_markers); then
    has_all_markers=false
    log "could not scan all keys for pawl's markers, so this will take the whole $TIMEOUT_S s"
fi
current_markers=$(each_marker "$found_markers" print_if_current)

[ "$mode" = cluster ] || await_sentinel
await_replica
"${mode}_failover"
retry_until "$deadline_s" follows_new_primary || fail "the failover did not end within $TIMEOUT_S s"
await_proof
