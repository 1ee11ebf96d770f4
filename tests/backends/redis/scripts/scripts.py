"""Calls the Lua scripts on a real server, exactly as they are embedded in the library."""

import time
from pathlib import Path

import embed
from cases import SOURCE
from redis_format import hold_ids, hold_text, pack
from script_replies import CODE_NAMES, Holder, NotLocked, Ok, Reply, parse_reply

EXCLUSIVE, SHARED, SEMAPHORE = range(3)
# Pairs of a mode and a limit.
WRITE, READ = (EXCLUSIVE, 0), (SHARED, 0)
# PTTL returns these.
NO_TTL, NO_KEY = -1, -2
MARKER = "pawl:r:{0}"
DAY_US = 86400 * 10**6
ME = "00112233445566778899aabbccddeeff:me"
OTHER = "ffeeddccbbaa99887766554433221100:other"
CALLER = "pawl:i:me"  # The subscriber of the client that runs a script.
TEXTS = {
    path.stem: embed.expand(path)
    for path in sorted(Path(SOURCE).glob("src/backend/redis/protocol/lua/*.lua"))
}


def permits(limit):
    return SEMAPHORE, limit


def hold_id(number):
    return f"{number:032x}"


def now_us():
    return time.time_ns() // 1000


def queue_entry(*, hold, subscriber, deadline_us=0):
    return hold_text(hold_id(hold), OTHER, subscriber=subscriber, deadline_us=deadline_us)


def next_message(subscriber):
    _kind, _channel, message = subscriber.read()
    return message


class Scripts:
    """One lock name on one connection. The argument hold is a number that stands for a hold id."""

    period_ms = margin_ms = 0

    def __init__(self, client, name="k", tag="0"):
        self.client, self.name, self.counter = client, name, f"pawl:f:{{{tag}}}"
        self.queue, self.heartbeats, self.tombstones = (
            f"pawl:{kind}:{{{tag}}}:{name}" for kind in "qhx"
        )

    def evaluate(self, script, keys, *args):
        """Run a script, with the recovery settings before its other arguments.

        Some scripts take several fields packed into their first argument. For those, args[0] is a
        tuple of the fields, and the settings become the first field.
        """
        packed = args and isinstance(args[0], tuple)
        settings = f"{self.period_ms} {self.margin_ms} -1 0" if self.period_ms else ""
        args = (pack(settings, *args[0]), *args[1:]) if packed else (settings, *args)
        keys = [*keys, MARKER] if self.period_ms else keys
        return self.client.command("EVAL", TEXTS[script], len(keys), *keys, *args)

    def run(self, script, keys, *args):
        return parse_reply(script, self.evaluate(script, keys, *args))

    def run_batch(self, script, keys, fields, entries):
        raw = self.evaluate(script, keys, fields, *entries)
        return [parse_reply(script, each) for each in (raw if len(entries) > 1 else [raw])]

    def keys(self):
        return [self.name, self.queue, self.heartbeats, self.tombstones, self.counter]

    def acquire_all(
        self, entries, *, keys=None, not_after_us=None, min_token=0, ticket=0, latency_us=0
    ):
        fields = (not_after_us or now_us() + 10**8, min_token, ticket, latency_us)
        return self.run_batch("acquire", keys or self.keys(), fields, entries)

    def send_acquire(self, entry, **options):
        [reply] = self.acquire_all([entry], **options)
        return reply

    def acquire(self, *, hold=1, owner=ME, lease_ms=30000, lifetime_ms=180000, **options):
        """A short reply gets the fields that it implies."""
        info = "host 12 345 abcdef01"
        entry = hold_text(
            hold_id(hold), owner, lease_ms=lease_ms, lifetime_ms=lifetime_ms, info=info
        )
        reply = self.send_acquire(entry, **options)
        if reply == Ok(is_short=True):
            reply.holds, reply.lifetime_left_ms = 1, 0
            reply.ttl_ms = min(lease_ms, lifetime_ms or lease_ms)
        return reply

    def join(self, *, hold, subscriber, deadline_us=0, **options):
        """Queue a waiter of the owner OTHER."""
        entry = queue_entry(hold=hold, subscriber=subscriber, deadline_us=deadline_us)
        return self.send_acquire(entry, **options)

    def release_all(
        self, entries, *, subscriber="", min_hold_ms=0, tombstone_until_us=0, successor="", token=0
    ):
        fields = (subscriber, 0, min_hold_ms, tombstone_until_us, successor, token)
        return self.run_batch("release", self.keys(), fields, entries)

    def release(self, *, hold=1, owner=ME, entry=None, **options):
        [reply] = self.release_all([entry or hold_text(hold_id(hold), owner)], **options)
        return reply

    def release_plain(self, *, hold=1):
        """The release without a script. Returns the number of deleted fields."""
        return self.client.command("HDEL", self.name, f"{ME}:{hold_id(hold)}", "@" + hold_id(hold))

    def heartbeat(self, *entries, subscriber=CALLER, latency_us=0, successor=""):
        return self.run("heartbeat", self.keys(), (subscriber, 0, latency_us, successor), *entries)

    def renew_all(
        self, tokens, *, lease_ms, hold=1, owner=ME, holds="", not_after_us=None, plain=True
    ):
        """tokens maps lock names to tokens. reply.locks has a Reply for each lock that is listed."""
        field = "@" + hold_id(hold) if plain and not holds else ""
        requests = [
            pack(field, f" {token} {lease_ms} ", lease_ms, owner, holds)
            for token in tokens.values()
        ]
        reply = self.run("renew", list(tokens), not_after_us or now_us() + 10**8, *requests)
        if reply == Ok():
            names = dict(enumerate(tokens, 1))
            triples = [reply.locks[i : i + 3] for i in range(0, len(reply.locks), 3)]
            reply.locks = [
                Reply(code=CODE_NAMES[code], is_short=False, name=names[index], ttl_ms=ttl_ms)
                for index, code, ttl_ms in triples
            ]
        return reply

    def renew(self, *, token, lease_ms, **options):
        """Renew or extend this lock alone. Returns its result, or the error of the whole call."""
        reply = self.renew_all({self.name: token}, lease_ms=lease_ms, **options)
        if reply != Ok():
            assert reply.code in ("PAWL_ENOTREADY", "PAWL_ESERVER"), reply
            return reply
        [result] = reply.locks or [Reply(code="PAWL_OK", is_short=True, ttl_ms=lease_ms)]
        assert result.code in ("PAWL_OK", "PAWL_ELOST_TAKEN", "PAWL_ELOST_REVOKED"), result
        return result

    def inspect(self):
        raw = self.client.command("EVAL", TEXTS["inspect"], 2, self.name, self.queue)
        reply = parse_reply("inspect", raw)
        if reply == Ok():
            reply.holders = [
                Holder(owner, info, count, ttl_ms, *map(int, grant))
                for owner, info, count, ttl_ms, *grant in reply.holders
            ]
        return reply

    def force(self, *, token=0, immediate=False, allow_foreign=False):
        return self.run("force", self.keys(), token, int(immediate), int(allow_foreign))

    def init(self, *, token_offset=0, force=False):
        return self.run("init", self.keys(), token_offset, int(force))

    def probe(self):
        return self.run("probe", ["pawl:q:probe"])

    def holders(self):
        """In the order of their tokens."""
        reply = self.inspect()
        return [] if reply == NotLocked() else reply.holders

    def only_holder(self):
        [holder] = self.holders()
        return holder

    def owners(self):
        """For tests whose owners are numbers."""
        return [int(holder.owner) for holder in self.holders()]

    def tokens(self):
        return [holder.token for holder in self.holders()]

    def pttl(self):
        return self.client.command("PTTL", self.name)

    def holds(self):
        return sorted(int(text, 16) for text in hold_ids(self.client.command, self.name))
