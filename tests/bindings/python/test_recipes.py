"""Runs the guides' recipes more than once: the first run must not block the next one."""

import signal
import time
import uuid
from unittest import mock

import pytest
from python_binding import examples, is_free, pawl, start_python, with_client

from cases import await_true


def recipe(page, text):
    [code] = (code for code in examples(f"docs/{page}.md") if text in code)
    return code.replace("from locking import locks\n", "")  # run() provides the client


def run(code, client, work):
    """Run a recipe with `work` in place of print(), and return the names that it defines."""
    # Celery keeps the first task of each name for the life of the process.
    names = {"__name__": f"recipe_{uuid.uuid4().hex}", "pawl": pawl, "locks": client, "print": work}
    exec(code, names)
    return names


@pytest.mark.slow
def test_celery_task_is_retried_until_its_lock_is_free(client, redis):
    import celery

    work = mock.Mock()
    code = recipe("bindings/python", "def ship_order").replace("max_hold=", "wait=0, max_hold=")
    task = run(code, client, work)["ship_order"]
    with celery.Celery(broker=f"redis+socket://{redis.socket}") as app, app.connection() as broker:
        with (
            pawl.Client(redis.url) as other,
            other.lock("order:7"),
            pytest.raises(celery.exceptions.Retry),
        ):
            # A worker's context after ten retries.
            task.push_request(args=[7], retries=10, called_directly=False)
            task.run(7)
        task.pop_request()
        arguments, *_ = broker.SimpleQueue("celery", no_ack=True).get_nowait().payload
        for n_runs in (1, 2):
            assert task.apply(arguments).state == "SUCCESS" and work.call_count == n_runs


@pytest.mark.slow
def test_scheduled_job_runs_again_after_its_minimum_hold(client):
    work = mock.Mock()
    code = recipe("bindings/python", "def send_report").replace("min_hold=30", "min_hold=3")
    task = run(code, client, work)["send_report"]
    for n_runs in (1, 2):
        assert [task(), task()] == [True, False]
        assert work.call_count == n_runs
        await_true(lambda: is_free(client, "report"), "the end of the minimum hold", 20)


@pytest.mark.slow
def test_detached_lock_ends_with_its_celery_task_even_after_a_failure(client, redis):
    import celery
    from kombu.exceptions import OperationalError

    work = mock.Mock(side_effect=[ValueError, None])
    names = run(recipe("bindings/python-reference", "def queue_export"), client, work)
    with celery.Celery(broker=f"redis+socket://{redis.socket}.missing"):
        with pytest.raises(OperationalError):
            names["queue_export"]()
    with celery.Celery(broker=f"redis+socket://{redis.socket}") as app, app.connection() as broker:
        for state in ("FAILURE", "SUCCESS"):
            names["queue_export"]()
            with pytest.raises(pawl.LockBusy):
                names["queue_export"]()
            arguments, *_ = broker.SimpleQueue("celery", no_ack=True).get_nowait().payload
            assert names["export"].apply(arguments).state == state
    assert is_free(client, "export")


def test_downgrade_changes_the_mode_and_releases_both_handles(client):
    modes = []
    code = recipe("modes", "writer.release()")
    run(code * 2, client, lambda _: modes.append(client.inspect("lock:prices").mode))
    assert modes == ["exclusive", "shared"] * 2
    assert is_free(client, "lock:prices")


def test_rate_limit_delays_the_eleventh_job(client):
    start, times = time.monotonic(), []
    code = recipe("modes", "limit=10").replace("min_hold=60", "min_hold=1")
    run(code * 11, client, lambda _: times.append(time.monotonic()))
    assert times[10] - start > 0.99


def test_leader_has_its_label(client):
    holders = []
    code = recipe("jobs", "lock:scheduler")
    run(code * 2, client, lambda _: holders.extend(client.inspect("lock:scheduler").holders))
    assert [":leader" in holder.owner for holder in holders] == [True, True]


def test_sigterm_handler_lets_a_block_release(client, redis):
    code = recipe("bindings/python-reference", "SIGTERM")
    code += "with client.lock('job'): signal.raise_signal(signal.SIGTERM)"
    with start_python(*with_client(redis.url, code)) as script:
        assert script.wait() == 128 + signal.SIGTERM
    assert is_free(client, "job")
