"""Calls the Lua scripts on a real server, exactly as they are embedded in the library."""

import time
from pathlib import Path

import embed
from cases import SOURCE
from redis_format import hold_ids, hold_text, pack


def codes(names):
    return [int(embed.c_constants()["PAWL_" + name]) for name in names.split()]


BUSY, STILL_HELD, NOT_OWNER, NOT_LOCKED = codes("EBUSY STILL_HELD ENOTHELD ENOTLOCKED")
TAKEN, REVOKED = codes("ELOST_TAKEN ELOST_REVOKED")
EINVAL, WRONGTYPE, EDEADLINE = codes("EINVAL EWRONGTYPE EDEADLINE")
ESERVER, EVERSION = codes("ESERVER EVERSION")
QUEUED = int(embed.c_constants()["QUEUED"])
MARKER = "pawl:r:{0}"
DAY_US = 86400 * 10**6
ME = "00112233445566778899aabbccddeeff:me"
OTHER = "ffeeddccbbaa99887766554433221100:other"
TEXTS = {
    path.stem: embed.expand(path)
    for path in sorted(Path(SOURCE).glob("src/backend/redis/protocol/lua/*.lua"))
}


def hold_id(number):
    return f"{number:032x}"


def now_us():
    return time.time_ns() // 1000


def queue_entry(number, subscriber, deadline=0):
    return hold_text(hold_id(number), OTHER, subscriber=subscriber, deadline_us=deadline)


class Scripts:
    """One lock name on one connection."""

    period = margin = 0

    def __init__(self, client, lock="k", tag="0"):
        self.client, self.lock, self.counter = client, lock, f"pawl:f:{{{tag}}}"
        self.queue, self.heartbeats, self.tombstones = (
            f"pawl:{kind}:{{{tag}}}:{lock}" for kind in "qhx"
        )

    def run(self, name, keys, *args):
        """Run a script, with the recovery settings before its other arguments.

        Some scripts take several fields packed into their first argument. For those, args[0] is a
        tuple of the fields, and the settings become the first field.
        """
        packed = args and isinstance(args[0], tuple)
        settings = f"{self.period} {self.margin} -1 0" if self.period else ""
        args = (pack(settings, *args[0]), *args[1:]) if packed else (settings, *args)
        keys = [*keys, MARKER] if self.period else keys
        return self.client.command("EVAL", TEXTS[name], len(keys), *keys, *args)

    def keys(self):
        return [self.lock, self.queue, self.heartbeats, self.tombstones, self.counter]

    def send_acquire(self, hold, not_after=None, min_token=0, ticket=0, latency_us=0):
        reply = self.run(
            "acquire",
            self.keys(),
            (not_after or now_us() + 10**8, min_token, ticket, latency_us),
            hold,
        )
        return [QUEUED, -reply, -1, -reply, 0] if isinstance(reply, int) and reply < 0 else reply

    def acquire(
        self, number=1, owner=ME, lease=30000, lifetime=180000, not_after=None, min_token=0
    ):
        """An integer reply is converted to the equivalent array."""
        hold = hold_text(
            hold_id(number),
            owner,
            lease_ms=lease,
            lifetime_ms=lifetime,
            info="host 12 345 abcdef01",
        )
        reply = self.send_acquire(hold, not_after, min_token)
        if isinstance(reply, int):
            return [0, reply, reply, 1, min(lease, lifetime or lease), 0]
        return reply

    def join(self, number, subscriber, deadline=0, ticket=0):
        """Queue a waiter of the owner OTHER."""
        return self.send_acquire(queue_entry(number, subscriber, deadline), ticket=ticket)

    def release(
        self, number=1, owner=ME, tombstone=0, subscriber="", min_hold=0, hold=None, successor=""
    ):
        """A short reply is converted to the equivalent array."""
        reply = self.run(
            "release",
            self.keys(),
            (subscriber, 0, min_hold, tombstone, successor),
            hold or hold_text(hold_id(number), owner),
        )
        if isinstance(reply, bytes):
            return [0, 0, 0, reply]
        return [0, reply, 0, b""] if isinstance(reply, int) else reply

    def release_plain(self, number=1, owner=ME):
        """The release without a script. Returns the number of deleted fields."""
        return self.client.command(
            "HDEL", self.lock, f"{owner}:{hold_id(number)}", "@" + hold_id(number)
        )

    def heartbeat(self, *entries, subscriber="pawl:i:me", latency_us=0, successor=""):
        return self.run("heartbeat", self.keys(), (subscriber, 0, latency_us, successor), *entries)

    def renew(self, *locks, owner=ME, number=1, holds="", not_after=None, plain=True):
        """locks: (name, token, lease)"""
        field = "@" + hold_id(number) if plain and not holds else ""
        return self.run(
            "renew",
            [lock[0] for lock in locks],
            not_after or now_us() + 10**8,
            *(pack(field, f" {token} {lease} ", lease, owner, holds) for _, token, lease in locks),
        )

    def extend(self, number, token, lease, owner=ME):
        """Renew this lock alone. Returns the code and the TTL."""
        return self.renew((self.lock, token, lease), owner=owner, number=number)[3:] or [0, lease]

    def inspect(self):
        return self.client.command("EVAL", TEXTS["inspect"], 2, self.lock, self.queue)

    def force(self, token=0, immediate=0, foreign=0):
        return self.run("force", self.keys(), token, immediate, foreign)

    def grant(self):
        """Token, grant time, lease and maximum lifetime of the only holder."""
        [holder] = self.inspect()[6]
        return [int(number) for number in holder[4:8]]

    def pttl(self):
        return self.client.command("PTTL", self.lock)

    def holds(self):
        return sorted(int(text, 16) for text in hold_ids(self.client.command, self.lock))
