"""Redis does not roll a script back, so a command that it rejects must precede every change."""

import re

import pytest

from redis_format import hold_text
from resp import ReplyError
from script_replies import ServerError
from scripts import EXCLUSIVE, MARKER, ME, OTHER, SHARED, TEXTS, Scripts, hold_id, now_us

HOUR_MS = 3600000
COMMANDS = sorted(set(re.findall(r"redis\.p?call\(\s*'(\w+)'", "".join(TEXTS.values()))))


def hold(number, *, owner, mode, hours):
    return hold_text(hold_id(number), owner, mode=mode, lease_ms=hours * HOUR_MS)


REQUESTS = {
    "another owner": lambda lock, mode, _: lock.send_acquire(
        hold(2, owner=OTHER, mode=mode, hours=4)
    ),
    "re-entry": lambda lock, mode, _: lock.send_acquire(hold(2, owner=ME, mode=mode, hours=4)),
    "extend": lambda lock, _, token: lock.renew(token=token, lease_ms=4 * HOUR_MS),
    "release": lambda lock, mode, _: lock.release(entry=hold(1, owner=ME, mode=mode, hours=2)),
    "minimum hold": lambda lock, *_: lock.release(min_hold_ms=HOUR_MS),
    "revoke": lambda lock, *_: lock.force(),
    "remove": lambda lock, *_: lock.force(immediate=True),
}


def is_refused(request, *args, **options):
    try:
        reply = request(*args, **options)
    except ReplyError:
        return True
    return reply == ServerError()


@pytest.mark.parametrize("mode", [EXCLUSIVE, SHARED], ids=["exclusive", "shared"])
@pytest.mark.parametrize("name", REQUESTS)
def test_denied_command_leaves_the_record_and_its_expiry(redis, name, mode):
    with redis.client() as admin, redis.client() as user:
        lock, changed = Scripts(admin), {}

        def state():
            return sorted(admin.command("HGETALL", "k")), round(lock.pttl() / HOUR_MS)

        for command in COMMANDS:
            admin.command("FLUSHALL")
            admin.command("ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all", f"-{command}")
            user.command("AUTH", "app", "any")
            lock.send_acquire(hold(1, owner=ME, mode=mode, hours=2))
            before = state()
            if is_refused(REQUESTS[name], Scripts(user), mode, lock.only_holder().token):
                changed[command] = state() != before
    assert changed
    assert [command for command in changed if changed[command]] == []


@pytest.mark.parametrize("command, offset", [("HSET", 0), ("SET", now_us())], ids=["HSET", "SET"])
def test_denied_init_leaves_the_recovery_marker(redis, command, offset):
    with redis.client() as user:
        lock = Scripts(user)
        lock.period_ms = HOUR_MS
        lock.acquire()
        marker = sorted(redis("HGETALL", MARKER))
        redis("ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all", f"-{command}")
        user.command("AUTH", "app", "any")
        assert is_refused(lock.init, token_offset=offset, force=True)
        assert marker
        assert sorted(redis("HGETALL", MARKER)) == marker
