"""Uses locks from greenlets.

Arguments: gevent or eventlet, when to patch, the URL, and the server's pid.
"""

import itertools
import logging
import os
import signal
import sys

library, moment, url, server_pid = sys.argv[1:]


def patch():
    if library == "gevent":
        from gevent import monkey

        monkey.patch_all()
    else:
        import eventlet

        eventlet.monkey_patch()


if moment == "first":
    patch()

import threading
import time

import greenlet
import pawl

locks = pawl.Client(url, wait=60)
if moment == "after the client":
    patch()
os_thread = threading.get_native_id()


def spawn(function):
    thread = threading.Thread(target=function)
    thread.start()
    return thread


def greenlets_exclude_each_other_and_nested_blocks_reenter():
    count = [0]

    def increment():
        with locks.lock("k"), locks.lock("k", wait=0):
            value = count[0]
            time.sleep(0.002)
            count[0] = value + 1

    for thread in [spawn(increment) for _ in range(30)]:
        thread.join()
    assert count == [30]


def every_call_yields_while_the_store_is_stalled():
    """Only this greenlet resumes the server, so a call that does not yield ends with a timeout."""
    handle = locks.lock("k").acquire()
    for call in (
        lambda: handle.extend(60),
        lambda: locks.inspect("k"),
        handle.release,
        lambda: locks.lock("k", wait=0).acquire().release(),
        locks.list_locks,
    ):
        os.kill(int(server_pid), signal.SIGSTOP)
        ended = []
        thread = spawn(lambda: ended.append(call()))
        time.sleep(0.02)
        assert not ended and thread.is_alive(), call
        os.kill(int(server_pid), signal.SIGCONT)
        thread.join()
        assert ended, call


def timeout_ends_a_wait():
    timeout = sys.modules[library].Timeout
    with locks.lock("k"):
        with timeout(0.05, False):
            locks.lock("k", owner=pawl.Owner(), wait=None).acquire()
    locks.lock("k").acquire().release()


def signal_reaches_the_application_wherever_its_handler_runs():
    """Like a signal handler, a trace function runs in any greenlet of the main thread."""

    def interrupt(frame, _event, _):
        code = frame.f_code
        is_in_pawl = code.co_filename.startswith(os.path.dirname(pawl.__file__))
        if is_in_pawl and greenlet.getcurrent() is not application and next(calls) == step:
            raise SystemExit

    application = greenlet.getcurrent()
    with locks.lock("held") as held:
        for step in range(30):
            calls = itertools.count()
            sys.settrace(interrupt)
            try:
                while sys.gettrace():  # Python removes a trace function that raises.
                    with locks.lock("k"):
                        pass
                time.sleep(10)
                raise AssertionError(f"the exception in call {step} was swallowed")
            except SystemExit:
                pass
            locks.lock("k", owner=pawl.Owner()).acquire().release()
            held.check()


def callbacks_and_logs_run_in_greenlets():
    threads = []
    logging.getLogger("pawl").addFilter(lambda _: threads.append(threading.get_native_id()))
    locks.lock(
        "lost", lease=2, renew=False, on_lost=lambda _: threads.append(threading.get_native_id())
    ).acquire()
    while len(threads) < 2:
        time.sleep(0.01)
    assert set(threads) == {os_thread}


def credentials_callback_runs_in_a_greenlet():
    threads = []

    def password():
        threads.append(threading.get_native_id())
        return "any"

    with pawl.Client(url, username="default", credentials=password) as other:
        other.wait_ready(60)
    assert set(threads) == {os_thread}


def closing_a_generator_does_not_wait():
    """The garbage collector may close it in the hub or in pawl's own greenlet."""

    def stream():
        with locks.lock("k"):
            yield

    generator = stream()
    next(generator)
    os.kill(int(server_pid), signal.SIGSTOP)
    other_greenlet = sys.modules[library].spawn(sys.exit, "the close yielded")
    generator.close()
    other_greenlet.kill()
    os.kill(int(server_pid), signal.SIGCONT)
    locks.lock("k").acquire().release()


def forked_child_can_lock():
    with locks.lock("k", on_lost=lambda _: os._exit(1)):
        if (child := os.fork()) == 0:
            time.sleep(0.1)
            with locks.lock("child"):
                excluded = locks.lock("k").try_acquire() is None and locks.inspect("k")
            os._exit(0 if excluded else 1)
        assert os.waitpid(child, 0)[1] == 0
    locks.lock("k").acquire().release()


greenlets_exclude_each_other_and_nested_blocks_reenter()
every_call_yields_while_the_store_is_stalled()
timeout_ends_a_wait()
signal_reaches_the_application_wherever_its_handler_runs()
callbacks_and_logs_run_in_greenlets()
credentials_callback_runs_in_a_greenlet()
closing_a_generator_does_not_wait()
forked_child_can_lock()
