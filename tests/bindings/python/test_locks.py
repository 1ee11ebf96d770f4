"""Acquire and release, options, errors and names."""

import asyncio
import contextlib
import ctypes
import math
import pickle
import re
import sys
import time
import types
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import timedelta

import pytest
from python_binding import is_free, pawl, run_python

import stores
from cases import await_true
from proxy import Proxy
from stores.redis import RedisServer
from stores.redlock import Redlock


def test_lock_excludes_and_reenters_on_every_store(store):
    with pawl.Client(store.url) as client:
        with client.lock("订单:1", wait=20) as outer, client.lock("订单:1") as inner:
            assert inner.token == outer.token and inner.hold_count == 2
            assert not is_free(client, "订单:1")
            assert client.inspect("订单:1").holders[0].token == outer.token
        assert not outer.held
        outer.release()
        assert asyncio.run(client.lock("订单:1").acquire_async()).token > outer.token


def test_decorated_functions_lose_no_update(client, redis):
    lock = client.lock("k", wait=60)

    @lock
    def increment(_):
        redis("SET", "n", int(redis("GET", "n") or 0) + 1)

    @lock
    async def increment_async():
        value = int(redis("GET", "n") or 0)
        await asyncio.sleep(0.001)
        redis("SET", "n", value + 1)

    async def main():
        await asyncio.gather(*(increment_async() for _ in range(50)))

    with ThreadPoolExecutor(4) as pool:
        results = pool.map(increment, range(50))
        asyncio.run(main())
        list(results)
    assert redis("GET", "n") == b"100"


def test_redis_py_and_pawl_exclude_each_other(client, redis):
    import redis as redis_py

    peer = redis_py.Redis(unix_socket_path=redis.socket).lock("k", timeout=60)
    with client.lock("k"):
        assert not peer.acquire(blocking=False)
    with peer:
        assert not is_free(client, "k")
    assert is_free(client, "k")


def test_renewal_continues_while_the_gil_is_held(client):
    with client.lock("k", lease=2) as handle:
        ctypes.PyDLL(None).sleep(3)
        handle.check()


def test_try_acquire_does_not_wait_unless_the_lock_sets_a_timeout(redis):
    with pawl.Client(redis.url, wait=None) as client, ThreadPoolExecutor() as pool:
        with client.lock("k").try_acquire():
            assert pool.submit(client.lock("k").try_acquire).result(20) is None
            assert asyncio.run(client.lock("k").try_acquire_async()) is None
            waiting = pool.submit(client.lock("k", wait=60).try_acquire)
            await_true(lambda: client.inspect("k").waiters, "the waiter")
        assert waiting.result(20).held


def test_synchronous_wait_in_a_coroutine_is_logged_once(client, caplog):
    async def main():
        for _ in range(2):
            with client.lock("k", wait=4):
                pass

    asyncio.run(main())
    assert caplog.text.count("WARNING") == 1 and "use `async with`" in caplog.text


def test_multi_key_lock_has_one_token_per_name(client, redis):
    with client.lock("b", b"a\xff") as handle:
        assert redis("EXISTS", b"a\xff", "b") == 2
        assert handle.token_for(b"a\xff") == handle.token != handle.token_for("b")
        assert handle.token_for(handle.name) == handle.token
        with pytest.raises(KeyError):
            handle.token_for("c")
    assert redis("EXISTS", b"a\xff", "b") == 0


def test_readers_and_minimum_hold(client):
    with client.lock("r", shared=True), client.lock("r", shared=True, owner=pawl.Owner()):
        assert not is_free(client, "r")
    client.lock("m", min_hold=60).acquire().release()
    assert not is_free(client, "m")


def test_repeat_does_not_wait_out_a_minimum_hold_by_default():
    with pawl.Client("memory://repeat", wait=60) as client:
        once = client.lock("m", min_hold=30)
        once.acquire().release()
        with pytest.raises(pawl.LockBusy):
            once.acquire()


def test_fixed_lease_ends_unless_extended(client):
    with client.lock("a", renew=False) as extended:
        extended.extend(timedelta(minutes=2))
        assert extended.remaining > 60
        asyncio.run(extended.extend_async(170))
        assert extended.remaining > 120
    expiring = client.lock("b", renew=False, lease=1).acquire()
    await_true(lambda: not expiring.held, "the end of the lease")
    with pytest.raises(pawl.LockLost):
        expiring.extend(120)


def test_extend_reports_a_lease_that_ends_in_an_outage(redis):
    with Proxy(redis.socket) as proxy, pawl.Client(proxy.url + "?command_timeout=4s") as client:
        handle = client.lock("k", renew=False, lease=2).acquire()
        proxy.partitioned = True
        with pytest.raises(pawl.LockLost):
            handle.extend(120)
        proxy.partitioned = False
        proxy.cut()


def test_extend_reports_a_loss_while_its_result_waits_for_the_event_loop(client):
    async def extend_and_block_the_loop(handle):
        extend = asyncio.create_task(handle.extend_async(2))
        await asyncio.sleep(0)
        await_true(lambda: not handle.held, "the end of the lease")
        await extend

    handle = client.lock("k", renew=False, lease=2).acquire()
    with pytest.raises(pawl.LockLost):
        asyncio.run(extend_and_block_the_loop(handle))


def test_errors_are_typed_and_an_outage_is_not_busy(client, redis):
    with client.lock("k"), pytest.raises(pawl.LockBusy, match="'k'") as busy:
        client.lock("k", wait=0, owner=pawl.Owner()).acquire()
    assert pickle.loads(pickle.dumps(busy.value)).names == ("k",)
    with pytest.raises(pawl.UsageError) as invalid:
        pawl.Client("nosuch://:S3cret@host")
    assert "S3cret" not in str(invalid.value)
    redis("CONFIG", "SET", "requirepass", "x")
    with pawl.Client(redis.url) as denied, pytest.raises(pawl.AccessDenied):
        denied.wait_ready(60)
    redis.kill()
    with pytest.raises(pawl.StoreError) as outage:
        client.lock("k", wait=0.3).try_acquire()
    assert outage.value.names == ("k",)
    with pytest.raises(pawl.StoreError):
        client.wait_ready(0.3)


# ---- Options ----


def test_client_sets_defaults_and_a_prefix(redis):
    with pawl.Client(redis.url, lease=timedelta(seconds=20), wait=0, prefix="shop:") as client:
        with client.lock("a") as default, client.lock("b", lease=25) as own:
            assert (default.lease, own.lease) == (20, 25)
            assert redis("EXISTS", "shop:a") == 1
            with pytest.raises(pawl.LockBusy):
                client.lock("a", owner=pawl.Owner()).acquire()
            assert client.stats().waiting == 0


def test_defaults_adapt_to_the_options_that_are_set(client, redis):
    with client.lock("a", max_hold=10) as short, client.lock("b", lease=600) as long:
        assert (short.lease, long.lease) == (10, 600)
    with pawl.Client(redis.url, max_hold=10) as other, other.lock("c") as handle:
        assert handle.lease == 10


def test_max_hold_is_announced_and_every_message_names_the_setting(redis, caplog):
    def lines(kind):
        return [
            record.getMessage()
            for record in caplog.records
            if getattr(record, "log_kind", None) == kind
        ]

    with pawl.Client(redis.url, max_hold=2) as client:
        with pytest.raises(pawl.LockLost) as lost, client.lock("job") as held:
            await_true(lambda: lines("max_hold_near"), "the warning")
            assert held.held
            await_true(lambda: lines("max_hold_lost"), "the loss")
    messages = [*lines("max_hold_near"), *lines("max_hold_lost"), str(lost.value)]
    assert len(messages) == 3
    assert all("hold time of 2 s" in text and "raise max_hold" in text for text in messages)
    assert ["release()" in text for text in messages] == [True, True, False]


@pytest.mark.parametrize("no_limit", [None, math.inf])
def test_max_hold_none_overrides_a_default_limit(redis, no_limit):
    with pawl.Client(redis.url, max_hold=2) as client:
        with client.lock("unlimited", max_hold=no_limit, lease=20) as unlimited:
            limited = client.lock("limited").acquire()
            await_true(lambda: not limited.held, "the default limit")
            unlimited.extend(3600)  # an extension never goes beyond the limit
            assert unlimited.remaining > 3000


@pytest.mark.parametrize(
    "options, error, message",
    [
        ({"lease": 0.001}, pawl.UsageError, "lease=0.001: must be 0.1 to 3600 seconds"),
        ({"lease": None}, TypeError, "lease=None: must be seconds or a timedelta"),
        (
            {"lease": 20, "max_hold": 10},
            pawl.UsageError,
            "max_hold=10: must not be shorter than lease=20",
        ),
        ({"max_hold": 0}, pawl.UsageError, "max_hold=0: must be 0.1 to 2592000 seconds, or None"),
        ({"wait": -1}, pawl.UsageError, "wait=-1: must be 0 to 604800 seconds, or None"),
        ({"wait": math.nan}, pawl.UsageError, "wait=nan"),
        ({"wait": True}, TypeError, "wait=True"),
        ({"wait": "5"}, TypeError, "wait='5'"),
        ({"grace": timedelta(days=1)}, pawl.UsageError, "grace=86400.0: must be 0 to 60 seconds"),
    ],
)
def test_invalid_duration_is_reported_at_once_in_seconds(options, error, message):
    with pytest.raises(error, match=re.escape(message)):
        pawl.Client("memory://", **options)
    with pawl.Client("memory://") as client, pytest.raises(error, match=re.escape(message)):
        client.lock("k", **options)


def test_messages_of_the_library_name_the_value_and_the_rule(redis):
    with pawl.Client(f"{redis.url}?recovery_period=5s") as client:
        with pytest.raises(pawl.UsageError, match="lease of 7500 ms: .* of 5000 ms"):
            client.lock("k", lease=7.5, renew=False).acquire()


def test_log_lines_of_the_library_have_a_kind(redis, caplog):
    with pawl.Client(f"{redis.url}?recovery_period=100ms") as client:
        with contextlib.suppress(pawl.Error):  # the line is logged before the request is sent
            client.lock("k", wait=0).acquire().release()
    assert "lease_shortened" in [getattr(record, "log_kind", None) for record in caplog.records]


@pytest.mark.parametrize(
    "names, options",
    [
        ([], {}),
        ([""], {}),
        (["a\0b"], {}),
        ([1], {}),
        ([lambda: "k"], {}),
        (["k"], {"limit": 0}),
        (["k"], {"limit": 2, "shared": True}),
        (["k"], {"owner": "me"}),
    ],
)
def test_invalid_lock_is_refused(client, names, options):
    with pytest.raises((pawl.UsageError, TypeError)), client.lock(*names, **options):
        pass


def test_credentials_callback_follows_a_rotated_password(caplog):
    password, supplied = "first", []

    def credentials():
        supplied.append(password)
        if len(supplied) == 1:
            raise RuntimeError("no token yet")
        return pawl.Credentials(password, "app", valid_for=timedelta(seconds=1))

    with RedisServer(users=["app on >first >second ~* &* +@all"]) as redis:
        redis("ACL", "SETUSER", "default", "-@scripting")
        with pawl.Client(redis.url, credentials=credentials, wait=60) as client:
            with client.lock("k"):
                password = "second"
                await_true(lambda: supplied.count("second") > 1, "the new password")
                redis("ACL", "SETUSER", "app", "<first")
                redis("CLIENT", "KILL", "USER", "app")
                client.lock("other").acquire().release()
    assert "no token yet" in caplog.text
    assert "S3cret" not in repr(pawl.Credentials("S3cret"))


def test_credentials_callback_supplies_the_login_on_postgresql():
    with stores.create("postgresql") as server:
        supplied = []

        def credentials():
            supplied.append("expired" if not supplied else server.password)
            return pawl.Credentials(supplied[-1], "pawl")

        with pawl.Client(
            f"postgresql://127.0.0.1:{server.port}/postgres", credentials=credentials
        ) as client:

            def is_granted():
                with contextlib.suppress(pawl.AccessDenied), client.lock("k"):
                    return True

            await_true(is_granted, "a login with the second password")


# ---- Names from arguments ----


@pytest.mark.parametrize(
    "name, expected",
    [
        ("order:{order_id}", ["order:7"]),
        ("{user.name}:{tags[0]}:{region}:{order_id:03}", ["ann:x:eu:007"]),
        ("{{user}}:{channel}", ["{user}:web"]),
        (b"{literal}", ["{literal}"]),
        (lambda order_id, *_, **__: f"order:{order_id}", ["order:7"]),
        (lambda order_id, user, **_: [f"order:{order_id}", user.name], ["order:7", "ann"]),
    ],
)
def test_decorator_computes_names_from_the_arguments(client, name, expected):
    @client.lock(name)
    def held_names(order_id, user, *, tags, region="eu", **extra):
        assert list(pawl.current_handle().names) == expected
        return [info.name for info in client.list_locks()]

    user = types.SimpleNamespace(name="ann")
    assert held_names(7, user, tags=["x"], channel="web") == sorted(expected)


@pytest.mark.parametrize("template", ["order:{id}", "order:{}", "order:{0}"])
def test_unknown_template_field_is_refused_at_decoration(client, template):
    with pytest.raises(pawl.UsageError, match="has no parameter"):
        client.lock(template)(lambda order_id: None)


@pytest.mark.parametrize("value", [None, "", object()], ids=["none", "empty", "address"])
def test_argument_that_does_not_identify_anything_is_refused(client, value):
    with pytest.raises(pawl.UsageError, match="cannot be part of a lock name"):
        client.lock("order:{order}")(lambda order: None)(value)


@pytest.mark.parametrize(
    "template, value",
    [("{value.id}", None), ("{value[id]}", {}), ("{value}", "\ud800"), (lambda value: value, [])],
    ids=["attribute of None", "missing item", "surrogate", "no names"],
)
def test_missing_or_malformed_input_is_an_invalid_name(client, template, value):
    with pytest.raises(pawl.InvalidLockName):
        client.lock(template)(lambda value: None)(value)


def test_decorator_refuses_work_that_would_run_after_the_release(client):
    with pytest.raises(pawl.UsageError, match="after the release"):
        client.lock("k")(lambda: asyncio.sleep(0))()
    for function in (lambda: (yield), contextlib.contextmanager(lambda: (yield))):
        with pytest.raises(pawl.UsageError, match="generator"):
            client.lock("k")(function)


@pytest.mark.parametrize("create", [Future, asyncio.Future])
def test_decorator_refuses_only_an_unfinished_future(client, create):
    async def main():
        future = create()
        start = client.lock("k")(lambda: future)
        with pytest.raises(pawl.UsageError, match="unfinished Future"):
            start()
        assert is_free(client, "k") and not future.done()
        future.set_result(None)
        assert start() is future

    asyncio.run(main())


def test_decorator_refuses_a_future_that_finishes_during_the_release(redis):
    future = Future()

    def observe(event):
        if event.kind == "released":
            future.set_result(None)

    with pawl.Client(redis.url, observer=observe) as client:
        with pytest.raises(pawl.UsageError, match="unfinished Future"):
            client.lock("k")(lambda: future)()
    assert future.done()


@pytest.mark.slow
def test_decorator_refuses_only_an_unfinished_deferred(client):
    from twisted.internet.defer import Deferred, succeed

    pending = Deferred()
    chained = succeed(None).addCallback(lambda _: pending)
    call = client.lock("k")(lambda deferred: deferred)
    for deferred in (pending, chained):
        with pytest.raises(pawl.UsageError, match="unfinished Deferred"):
            call(deferred)
    pending.callback(None)
    assert [call(pending), call(chained)] == [pending, chained]


def test_decorator_works_while_another_thread_imports_twisted(client, monkeypatch):
    still_empty = types.ModuleType("twisted.internet.defer")
    monkeypatch.setitem(sys.modules, still_empty.__name__, still_empty)
    assert client.lock("k")(lambda: "done")() == "done"


# ---- Tests of applications ----


def test_mock_client_needs_no_native_library():
    run_python(
        "-c",
        """
from unittest import mock
import pawl, pawl.asgi
locks = mock.create_autospec(pawl.Client, instance=True)
locks.lock.return_value = mock.MagicMock(spec=pawl.Lock)
with pawl.owner("request"), locks.lock("k", owner=pawl.Owner()):
    pass
try:
    pawl.Client("memory://")
except ImportError as error:
    for part in ("/missing.so", "--collect-binaries pawl", "--include-data-files="):
        assert part in str(error)
else:
    raise AssertionError
""",
        env={"PAWL_LIBRARY": "/missing.so"},
    )


@pytest.mark.slow
def test_waiting_call_queues_behind_the_waiters_on_redlock(actor):
    def keys(pattern):
        return [key for node in store.members for key in node("KEYS", pattern)]

    with Redlock() as store, pawl.Client(store.url) as client:
        holder, waiter = actor(store.url), actor(store.url)
        holder.hold("a")
        waiter.acq("b")
        mark = await_true(lambda: keys("pawl:w:*"), "the mark of a contended lock")[0]
        gate = await_true(lambda: keys("*:pawl:q:{gate}"), "the gate")[0]
        waiter.kill()
        for node in store.members:  # This waiter never leaves the queue.
            node("MSET", mark, 1, gate, 1)
        assert holder.release("a") == "PAWL_OK"
        begun = time.monotonic()
        with client.lock("k", wait=6):  # It yields until its last attempt, which is that of a try.
            assert time.monotonic() - begun > 5
        with client.lock("k", wait=0):
            pass
