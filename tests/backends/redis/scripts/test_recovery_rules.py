"""The rules of recovery_rules.lua and switchover_rules.lua, on the output that capture_outputs.py
has recorded from real servers. The server of the test only runs the Lua."""

import json
import re
from collections import namedtuple
from pathlib import Path

import pytest

import embed
from cases import SOURCE

LIBRARY = embed.Library(Path(SOURCE, "src/backend/redis/protocol/lua"))
OUTPUTS = {
    path.stem: json.loads(path.read_text())
    for path in sorted(Path(__file__).with_name("outputs").glob("*.json"))
}
ATOMIC_MIGRATION = ["redis-8.8", "valkey-9.1"]
S = 10**6
NOT_STARTED = 2**53
# A node for cluster_of(). ping_age_s is None unless a ping is waiting for its pong.
Peer = namedtuple("Peer", "flags pong_age_s ping_age_s", defaults=[None])
RUNNING = [Peer("master", pong_age_s=1), Peer("master", pong_age_s=2)]


@pytest.fixture(name="evaluate")
def evaluate_fixture(redis):
    """Return the value of a Lua expression, in which the keyword arguments are variables."""

    def evaluate(expression, **variables):
        functions = ", ".join(
            name for name in re.findall(r"(\w+)\(", expression) if name in LIBRARY.definitions
        )
        source = [
            f"--@import {functions}",
            *(f"local {name} = cjson.decode(ARGV[1]).{name}" for name in variables),
            f"return {expression}",
        ]
        script = LIBRARY.substitute("\n".join(LIBRARY.expand_imports("\n".join(source), {})))
        return redis("EVAL", script, 0, json.dumps(variables))

    return evaluate


def captured(event, servers=None):
    """Yield the name of each server, and its texts after the event."""
    assert len(OUTPUTS) >= 4
    for server in servers or OUTPUTS:
        yield (
            server,
            {
                name: ("\n" if name == "nodes" else "\r\n").join([*value, ""])
                if isinstance(value, list)
                else value
                for name, value in OUTPUTS[server][event].items()
            },
        )


@pytest.mark.parametrize(
    "event, is_primary",
    [("new", True), ("promoted", True), ("cluster: elected", True), ("replica", False)],
)
def test_only_a_primary_has_a_replication_id(evaluate, event, is_primary):
    for server, texts in captured(event):
        replid = evaluate("parse_primary_replid(text)", text=texts["replication"])
        assert bool(replid) == is_primary, server
        assert not replid or f"master_replid:{replid.decode()}\r" in texts["replication"]


@pytest.mark.parametrize(
    "event, counts, counts_on_redis_6",
    [
        ("new", True, True),
        ("got a replica", True, True),
        ("promoted", True, True),
        ("demoted and promoted", False, False),
        ("FLUSHALL", False, False),
        ("FLUSHDB", False, False),
        ("SWAPDB", False, False),
        ("cluster: new", True, True),
        ("cluster: received a slot", True, False),
        ("cluster: CLUSTER FAILOVER", False, False),
        ("cluster: elected", False, False),
        ("cluster: elected and restarted", False, False),
        ("cluster: promoted, restarted and replicated", False, False),
    ],
)
def test_uptime_counts_only_if_the_server_has_kept_its_data(
    evaluate, event, counts, counts_on_redis_6
):
    for server, texts in captured(event):
        intact_ms = evaluate("intact_ms(parse_history(texts))", texts=texts)
        uptime_s = int(re.search(r"uptime_in_seconds:(\d+)", texts["server"])[1])
        expected = counts_on_redis_6 if server.startswith("redis-6") else counts
        assert intact_ms == ((uptime_s - 1) * 1000 if expected else 0), server


@pytest.mark.parametrize(
    "version, pending, freed, may_hide",
    [("7.2.4", 1, 1, False), ("7.4.0", 1, 0, True), ("8.8.0", 0, 1, True), ("8.8.0", 0, 0, False)],
)
def test_objects_freed_in_the_background_may_hide_a_flush(
    evaluate, version, pending, freed, may_hide
):
    [(_, texts)] = captured("new", ["redis-8.8"])
    texts["server"] = f"redis_version:{version}\r\n" + texts["server"]
    texts["memory"] = f"lazyfree_pending_objects:{pending}\r\nlazyfreed_objects:{freed}\r\n"
    assert bool(evaluate("parse_history(texts).may_hide_flush", texts=texts)) == may_hide


@pytest.mark.parametrize("refused", ["server", "commandstats", "cluster"])
def test_uptime_does_not_count_if_a_command_is_refused(evaluate, refused):
    for _, texts in captured("cluster: new"):
        assert evaluate("intact_ms(parse_history(texts))", texts=texts | {refused: ""}) == 0


@pytest.mark.parametrize(
    "event, is_same",
    [
        ("got a replica", True),
        ("promoted", False),
        ("demoted and promoted", False),
        ("FLUSHALL", False),
    ],
)
def test_only_the_same_process_in_the_same_role_has_the_same_data(evaluate, event, is_same):
    for (server, before), (_, after) in zip(captured("new"), captured(event)):
        assert (
            bool(
                evaluate(
                    "has_same_data({process = parse_history(before).process, flushes = 0, imports = 0,"
                    " slot_flushes = 0},"
                    " parse_history(after))",
                    before=before,
                    after=after,
                )
            )
            == is_same
        ), server


def test_uptime_counts_on_a_new_shard_that_got_its_slots_atomically(evaluate):
    for server, texts in captured("cluster: received slots atomically", ATOMIC_MIGRATION):
        assert evaluate("parse_history(texts).has_raised_epoch", texts=texts), server
        assert evaluate("intact_ms(parse_history(texts))", texts=texts) > 0, server


@pytest.mark.parametrize(
    "copies, expected",
    [
        pytest.param([("own", 1), ("own", 2), ("own", 1)], 1, id="outdated copies have come back"),
        pytest.param([("own", 1), ("own", 1)], 0, id="the first has the contact"),
        pytest.param([(False, 0), ("own", 1)], 1, id="a lower tag has arrived"),
        pytest.param([("other", 3), ("previous", 2), ("own", 1)], 2, id="others are newer"),
        pytest.param([("other", 3), ("previous", 1), ("previous", 2)], 2, id="a promotion"),
        pytest.param([(False, 0), ("other", 1), ("third", 2)], 2, id="a restart or a new shard"),
    ],
)
def test_choice_among_the_copies_of_a_marker(evaluate, copies, expected):
    for server, texts in captured("cluster: CLUSTER FAILOVER"):
        text = texts["replication"]
        ids = {"own": field(text, "master_replid"), "previous": field(text, "master_replid2")}
        tables = [
            {"key": i, "replid": ids.get(author, author), "saved": saved}
            for i, (author, saved) in enumerate(copies)
        ]
        chosen = evaluate("choose_copy(copies, text).key", copies=tables, text=text)
        assert chosen == expected, server


@pytest.mark.parametrize(
    "event, servers",
    [("received a slot with a key", None), ("received slots atomically", ATOMIC_MIGRATION)],
)
@pytest.mark.parametrize(
    "marker, expected",
    [
        pytest.param({"flushes": 0, "imports": 0}, True, id="it may have been away"),
        pytest.param({"flushes": 1, "imports": 0}, False, id="it was written after the flush"),
        pytest.param({"flushes": 0, "imports": 99}, False, id="it has stayed"),
    ],
)
def test_copy_of_a_marker_after_a_flush(evaluate, event, servers, marker, expected):
    flushed = dict(captured("FLUSHALL"))
    for server, texts in captured("cluster: " + event, servers):
        stats = texts["commandstats"] + flushed[server]["commandstats"]
        marker = {**marker, "slot_flushes": 0}
        result = evaluate("may_have_missed_flush(marker, stats)", marker=marker, stats=stats)
        assert bool(result) == expected, server


def test_each_new_flushslot_counts_as_a_flush(evaluate):
    stats = "cmdstat_cluster|flushslot:calls=2,usec=9"
    for n_known, expected in ((1, True), (2, False)):
        marker = {"flushes": 0, "imports": 0, "slot_flushes": n_known}
        result = evaluate("may_have_missed_flush(marker, stats)", marker=marker, stats=stats)
        assert bool(result) == expected


def has_contact(evaluate, *checks, last_contact_s):
    """Return the result of the last of several checks, which share a marker."""
    marker = {"contact": checks[-1]["now_us"] - last_contact_s * S, "pong": 0, "earlier_pong": 0}
    return bool(
        evaluate(
            """(function()
                              for _, t in ipairs(checks) do record_pongs(marker, parse_peers(t.nodes)) end
                              return has_contact(parse_peers(last.nodes), marker, last.now_us)
                            end)()""",
            checks=checks,
            last=checks[-1],
            marker=marker,
        )
    )


@pytest.mark.parametrize(
    "event, expected",
    [
        ("healthy", True),
        ("its replica silent", True),
        ("a primary silent", True),
        ("source of a migration", True),
        ("importing its first slot", True),
        ("after an election", True),
        ("two primaries silent", False),
        ("restarted without a majority", False),
        ("resumed", False),
        ("resumed with a waiting pong", False),
    ],
)
def test_contact_with_the_majority(evaluate, event, expected):
    for server, texts in captured("nodes: " + event):
        assert has_contact(evaluate, texts, last_contact_s=60) == expected, server


def test_pong_that_waited_during_a_pause_proves_nothing_later(evaluate):
    """A primary resumes and reads a pong that has waited in its socket during the pause.

    The primary is cut off from then on, so CLUSTER NODES shows the same pong seconds later.
    """
    for server, texts in captured("nodes: resumed with a waiting pong"):
        for delay_s in range(1, 6):
            later = texts | {"now_us": texts["now_us"] + delay_s * S}
            assert not has_contact(evaluate, texts, later, last_contact_s=60), server


def cluster_of(*peers, link="connected"):
    """A primary at the time 1000 s, with these peers."""

    def ms(age_s):
        return 0 if age_s is None else round((1000 - age_s) * 1000)

    lines = [
        f"b :1@2 {flags} - {ms(ping)} {ms(pong)} 1 {link}{' 1' * ('master' in flags)}\n"
        for flags, pong, ping in peers
    ]
    return {
        "now_us": 1000 * S,
        "nodes": "a :1@2 myself,master - 0 0 1 connected 0\n" + "".join(lines),
    }


@pytest.mark.parametrize(
    "peers, when_idle, when_busy",
    [
        pytest.param(
            [Peer("master", pong_age_s=0.01), Peer("master", ping_age_s=9, pong_age_s=9)],
            False,
            True,
            id="all pongs may have waited",
        ),
        pytest.param(
            [
                Peer("master", pong_age_s=1),
                Peer("master", pong_age_s=1.01),
                Peer("slave", ping_age_s=1, pong_age_s=40),
            ],
            False,
            False,
            id="several pongs have waited",
        ),
        pytest.param(
            [
                Peer("master", pong_age_s=1),
                Peer("master", ping_age_s=1, pong_age_s=4.5),
                Peer("slave", ping_age_s=1, pong_age_s=4.5),
            ],
            False,
            False,
            id="one pong has waited, and the news of the others has grown old",
        ),
        pytest.param(
            [Peer("master", pong_age_s=1), Peer("slave,fail", ping_age_s=9, pong_age_s=20)],
            True,
            True,
            id="the only replica has failed",
        ),
        pytest.param(
            [Peer("master", pong_age_s=1)] * 2, True, True, id="no replica could be elected"
        ),
        pytest.param(
            [
                Peer("master", pong_age_s=1),
                Peer("master", pong_age_s=1),
                Peer("slave", pong_age_s=0.01),
            ],
            True,
            True,
            id="a pong follows those that have waited",
        ),
        pytest.param([Peer("master", pong_age_s=5)] * 2, False, False, id="no recent pong"),
        pytest.param(
            [Peer("master", pong_age_s=1), Peer("master", pong_age_s=5)],
            False,
            True,
            id="a late ping",
        ),
        pytest.param(
            RUNNING + [Peer("slave", ping_age_s=2, pong_age_s=5)] * 3,
            True,
            True,
            id="replicas have just failed",
        ),
        pytest.param(
            RUNNING + [Peer("slave", ping_age_s=5, pong_age_s=60)] * 3,
            True,
            True,
            id="replicas failed during an earlier pause",
        ),
        pytest.param(
            RUNNING + [Peer("slave,noaddr", pong_age_s=60)] * 3, True, True, id="replaced replicas"
        ),
        pytest.param(
            RUNNING * 2 + [Peer("master", pong_age_s=20)] * 96, True, True, id="a large cluster"
        ),
        pytest.param(
            [Peer("slave", pong_age_s=age_s) for age_s in (1, 2, 3)]
            + [Peer("master,noaddr", pong_age_s=60)] * 2,
            False,
            False,
            id="replaced primaries",
        ),
        pytest.param([Peer("slave", ping_age_s=9, pong_age_s=9)], True, True, id="a single shard"),
        pytest.param(
            [Peer("slave", pong_age_s=9)], False, False, id="a single shard after a pause"
        ),
        pytest.param([], True, True, id="a single node"),
    ],
)
def test_contact_in_states_that_are_hard_to_capture(evaluate, peers, when_idle, when_busy):
    assert has_contact(evaluate, cluster_of(*peers), last_contact_s=60) == when_idle
    assert has_contact(evaluate, cluster_of(*peers), last_contact_s=1) == when_busy


@pytest.mark.parametrize(
    "pong_ages_s, expected",
    [
        pytest.param([0.5], False, id="first check"),
        pytest.param([0.5, 0.5], False, id="no new pong"),
        pytest.param([1.5, 0.5], True, id="a new round of pongs"),
        pytest.param([1.5, 0.5, 0.5], True, id="a check between two rounds"),
        pytest.param([6, 5, 0.5, 0.5], False, id="a pause between two rounds"),
    ],
)
def test_primary_that_pings_all_peers_at_once_needs_two_rounds(evaluate, pong_ages_s, expected):
    """Redis can do that for minutes if cluster-node-timeout is 2 s or less."""
    checks = [
        cluster_of(*[Peer(flags, pong_age_s=age_s) for flags in ("master", "master", "slave")])
        for age_s in pong_ages_s
    ]
    assert has_contact(evaluate, *checks, last_contact_s=1) == expected


@pytest.mark.parametrize("pong_age_s, expected", [(7.5, True), (9, False)])
def test_crashed_peer_does_not_look_like_a_pause(evaluate, pong_age_s, expected):
    peers = cluster_of(
        Peer("master", pong_age_s=1), Peer("master", pong_age_s=pong_age_s), link="disconnected"
    )
    assert has_contact(evaluate, peers, last_contact_s=60) == expected


def test_only_shard_keeps_working_after_its_replica_has_crashed(evaluate):
    peers = cluster_of(Peer("slave", pong_age_s=60), link="disconnected")
    assert has_contact(evaluate, peers, last_contact_s=60)


def cluster_start_s(evaluate, texts, noticed_s):
    """The times are relative to that of the capture. None: the recovery has not started."""
    start_us = evaluate(
        "find_cluster_start(parse_peers(t.nodes), t.now_us + noticed_us, 2e6, t.now_us)",
        t=texts,
        noticed_us=noticed_s * S,
    )
    return None if start_us == NOT_STARTED else (start_us - texts["now_us"]) / S


@pytest.mark.parametrize(
    "event, noticed_s, start_s",
    [
        ("healthy", -7, -2),
        ("healthy", 0, None),
        ("after CLUSTER FAILOVER", -7, -2),
        ("after TAKEOVER", -7, 8),
        ("after TAKEOVER, a primary silent", -7, None),
    ],
)
def test_recovery_starts_when_no_old_primary_can_grant(evaluate, event, noticed_s, start_s):
    for server, texts in captured("nodes: " + event):
        assert cluster_start_s(evaluate, texts, noticed_s) == start_s, server


def test_recovery_after_an_election_counts_from_the_old_primarys_last_pong(evaluate):
    for server, texts in captured("nodes: after an election"):
        pong_s = int(re.search(r"master,fail - \d+ (\d+)", texts["nodes"])[1]) / 1000
        assert cluster_start_s(evaluate, texts, -3) == pytest.approx(
            max(pong_s + 8 - texts["now_us"] / S, -2), abs=0.001
        ), server


def test_primary_without_contact_accepts_no_reclaim(evaluate):
    reclaims_from_us = (
        "describe_recovery(status, marker, client, err or nil, 5e6) and status.reclaims_from_us"
    )
    state = {
        "marker": {"start": S, "wait": 32000, "cause": 1},
        "client": {"margin_ms": 2000},
        "status": {},
    }
    assert evaluate(reclaims_from_us, err=False, **state) == 3 * S
    assert evaluate(reclaims_from_us, err="CLUSTERDOWN", **state) == NOT_STARTED


# ---- The switchover proof


def field(text, name):
    return re.search(rf"\b{name}:(\w+)", text)[1]


def finds_witness(evaluate, texts, client_epoch="-1", **changes):
    """The marker is from the server's previous primary."""
    marker = {
        "process": "old 0",
        "replid": field(texts["replication"], "master_replid2"),
        "epoch": "-1",
        "wait": 0,
    } | changes
    witness = evaluate(
        "find_witness(marker, {epoch = epoch}, texts)",
        marker=marker,
        epoch=client_epoch,
        texts={"stats": "", "nodes": ""} | texts,
    ).decode()
    assert witness in ("", f"old {marker['replid']}")
    return witness != ""


@pytest.mark.parametrize(
    "client_epoch, marker, expected",
    [
        pytest.param("5", {"epoch": "4"}, True, id="the next epoch"),
        pytest.param("6", {"epoch": "4"}, False, id="an epoch in between"),
        pytest.param("4", {"epoch": "4"}, False, id="promoted by hand"),
        pytest.param("0", {"epoch": "-1"}, False, id="no client knew the epoch"),
        pytest.param("5", {"epoch": "4", "wait": 32000}, False, id="an unfinished recovery"),
        pytest.param("5", {"epoch": "4", "replid": "earlier"}, False, id="an older marker"),
        pytest.param("5", {"epoch": "4", "process": ""}, False, id="an unknown process"),
    ],
)
def test_witness_on_sentinel(evaluate, client_epoch, marker, expected):
    for server, texts in captured("promoted"):
        assert finds_witness(evaluate, texts, client_epoch, **marker) == expected, server


@pytest.mark.parametrize(
    "event, expected",
    [
        ("CLUSTER FAILOVER", True),
        ("FORCE", False),
        ("TAKEOVER", False),
        ("elected", False),
        ("elected and restarted", False),
    ],
)
def test_witness_on_cluster(evaluate, event, expected):
    for server, texts in captured("cluster: " + event):
        is_possible = not server.startswith("redis-6")
        assert finds_witness(evaluate, texts) == (expected and is_possible), server


@pytest.mark.parametrize(
    "section, line",
    [
        pytest.param("commandstats", "cmdstat_config|resetstat:calls=1,", id="RESETSTAT"),
        pytest.param(
            "commandstats",
            "cmdstat_flushall:calls=1,cmdstat_restore-asking:calls=1,",
            id="a flush and an import",
        ),
        pytest.param("cluster", "cluster_stats_messages_fail_received:1", id="another election"),
    ],
)
def test_plain_failover_that_may_hide_another_has_no_witness(evaluate, section, line):
    for server, texts in captured("cluster: CLUSTER FAILOVER"):
        assert not finds_witness(evaluate, texts | {section: texts[section] + line}), server


@pytest.mark.parametrize(
    "marker_epoch, other_shards, expected",
    [
        pytest.param("8", [], True, id="the next epoch"),
        pytest.param("7", [3], False, id="an epoch in between"),
        pytest.param("6", [6, 7, 8], True, id="other shards have failed over"),
        pytest.param("6", [8, 8], False, id="another shard and a third primary"),
        pytest.param("9", [], False, id="the old primary served during the election"),
    ],
)
def test_epochs_since_the_old_primary_last_served(evaluate, marker_epoch, other_shards, expected):
    nodes = "b :1@2 master,fail - 0 0 8 disconnected\n" + "".join(
        f"c :1@2 master - 0 0 {epoch} connected 1\n" for epoch in other_shards
    )
    for failure, result in [("\ncluster_stats_messages_fail_received:1", expected), ("", True)]:
        assert (
            bool(
                evaluate(
                    "follows_no_other_election({epoch = epoch}, texts)",
                    epoch=marker_epoch,
                    texts={"cluster": "\ncluster_my_epoch:9" + failure, "nodes": nodes},
                )
            )
            == result
        )


def proves_switchover(evaluate, texts, in_cluster=False, lead_s=0, **changes):
    info = "".join(texts[section] for section in ("server", "replication", "commandstats"))
    ids = texts | {"run_id": field(info, "run_id")} | changes
    marker = {"witness": f"{ids['run_id']} {ids['old_replid']}", "replid": ids["new_replid"]}
    return bool(
        evaluate(
            "proves_switchover(info, marker, cluster, now_us)",
            info=info,
            marker=marker,
            cluster=in_cluster and {"nodes": ""},
            now_us=int(field(info, "server_time_usec")) + lead_s * S,
        )
    )


@pytest.mark.parametrize(
    "event, on_sentinel, on_cluster",
    [
        ("demoted", True, True),
        ("demoted after a write", False, False),
        ("demoted after MIGRATE", True, False),
        ("demoted after RESETSTAT", True, False),
    ],
)
def test_only_a_partial_resynchronization_proves_a_switchover(
    evaluate, event, on_sentinel, on_cluster
):
    for server, texts in captured(event):
        assert proves_switchover(evaluate, texts) == on_sentinel, server
        if not server.startswith("redis-6"):
            assert proves_switchover(evaluate, texts, in_cluster=True) == on_cluster, server


@pytest.mark.parametrize(
    "record, slots, expected",
    [
        pytest.param("{id} 1 0-5 7", "0-5 7", True, id="ended"),
        pytest.param("", "0-5 7", False, id="no record"),
        pytest.param("{id} 0 0-5 7", "0-5 7", False, id="a later MIGRATE"),
        pytest.param("another 1 0-5 7", "0-5 7", False, id="another process"),
        pytest.param("{id} 1 0-7 [6->-b]", "0-7", False, id="migrating"),
        pytest.param("{id} 1 0-7 [6->-b]", "0-7 [6->-b]", False, id="migrating on both"),
        pytest.param("{id} 1 0-5 7", "0-7", False, id="the replica has missed the move"),
    ],
)
def test_source_of_a_migration_needs_a_record_of_its_end(evaluate, record, slots, expected):
    nodes = f"a :1@2 myself,master - 0 0 3 connected {slots}\nb :3@4 master - 0 0 2 connected 8\n"
    for server, texts in captured("demoted after MIGRATE"):
        info = texts["server"] + texts["commandstats"]
        cluster = {"nodes": nodes, "migrations": record.format(id=field(info, "run_id"))}
        result = evaluate("has_finished_migrations(info, cluster)", info=info, cluster=cluster)
        assert bool(result) == expected, server


def test_cluster_node_without_statistics_proves_no_switchover(evaluate):
    for server, texts in captured("demoted after MIGRATE"):
        assert not proves_switchover(evaluate, texts | {"commandstats": ""}, in_cluster=True), (
            server
        )


@pytest.mark.parametrize("other", ["run_id", "old_replid", "new_replid"])
def test_only_the_witness_itself_proves_a_switchover(evaluate, other):
    for server, texts in captured("demoted"):
        assert not proves_switchover(evaluate, texts, **{other: "another"}), server


@pytest.mark.parametrize("lead_s, expected", [(-60, True), (1, True), (2, False)])
def test_no_switchover_to_a_clock_that_is_ahead(evaluate, lead_s, expected):
    for server, texts in captured("demoted"):
        assert proves_switchover(evaluate, texts, lead_s=lead_s) == expected, server


@pytest.mark.parametrize(
    "stale, holds, expires_ms, expected",
    [
        pytest.param("{}", "a1:0:1 ", 9, True, id="nothing is replaced"),
        pytest.param("{own}", "b2:0:1 a1:0:3 ", 9, True, id="the same holds"),
        pytest.param("{own}", "a1:0:1 ", 9, False, id="a hold of another client"),
        pytest.param("{own}", "a1:0:1 b2:0:1 ", 8, False, id="a longer lease"),
        pytest.param("{{holds = '', expires_ms = 0}}", "a1:0:1 ", 9, False, id="another holder"),
    ],
)
def test_lossless_reclaim(evaluate, stale, holds, expires_ms, expected):
    assert (
        bool(
            evaluate(
                f"is_lossless_reclaim({stale}, own, holds, expires_ms)",
                holds=holds,
                own={"holds": "a1:0:1 b2:0:1 ", "expires_ms": 9},
                expires_ms=expires_ms,
            )
        )
        == expected
    )
