"""A key that pawl did not write is in the way of an acquire."""

import re

import pytest

import stores
from clitest import BUSY, REFUSED, SOURCE, pawl, read_file, started
from stores.redlock import Redlock

CRON = re.search("root pawl (run .*) cron:backup", read_file(f"{SOURCE}/docs/cron.md"))[1].split()


@pytest.mark.parametrize("write", [("SETNX", "k", "1"), ("HSET", "k", "visits", "7")], ids=str)
def test_a_key_without_an_expiry_is_an_error_even_if_quiet(redis, write):
    redis(*write)
    for command in (
        [*CRON, "k", "--", "echo"],
        ["run", "-qnE0", "k", "--", "echo"],
        ["run", "-q", "--wait", "300ms", "k", "--", "echo"],
        ["acquire", "--lease", "30s", "-q", "--wait", "0", "k"],
    ):
        done = pawl(redis, *command, code=REFUSED)
        assert "not a pawl lock" in done.err and "break --now --foreign" in done.err, done
        assert not done.out


def test_an_endless_wait_for_such_a_key_is_not_quiet(redis):
    redis("SETNX", "k", "1")
    with started(redis, "run", "--quiet", "k", "--", "true") as run:
        assert b"has no expiry" in run.stderr.readline()
        redis("DEL", "k")
        assert run.wait(10) == 0


def test_a_key_that_expires_is_busy_and_is_named(redis):
    redis("SET", "k", "secret", "PX", "60000")
    assert not pawl(redis, *CRON, "k", "--", "echo", code=0).text
    for command in (
        ["run", "-n", "k", "--", "true"],
        ["acquire", "--lease", "30s", "--wait", "300ms", "k"],
    ):
        done = pawl(redis, *command, code=BUSY)
        assert "not a pawl lock" in done.err and "secret" not in done.err, done


def test_redlock_reports_such_a_key_too():
    with stores.create("redlock") as redlock:
        for node in redlock.members:
            node("SETNX", "k", "1")
        assert "no expiry" in pawl(redlock, *CRON, "k", "--", "true", code=REFUSED).err


def test_key_on_a_minority_of_redlock_nodes_gets_no_invented_holder():
    with Redlock(size=3) as redlock:
        redlock.members[0]("SET", "k", "1")
        redlock.members[2].kill()
        shown = pawl(redlock, "show", "k", code=0)
    assert "no expiry" in shown.out and "acquired the lock" not in shown.err
    assert "only a minority" in shown.err


def test_a_lock_of_etcdctl_is_named(job):
    with stores.create("etcd") as etcd:
        assert job(etcd.url, command=etcd.etcdctl_command("lock", "k")).has_started(20)
        assert "not a pawl lock" in pawl(etcd, "run", "-n", "k", "--", "true", code=BUSY).err


@pytest.mark.slow
def test_a_pawl_holder_is_not_called_foreign(store, job):
    job(store.url).token()
    done = pawl(store, "run", "-n", "k", "--", "true", code=BUSY)
    assert done.err == "pawl: k: another owner holds the lock\n"


def test_a_job_is_not_skipped_if_the_key_cannot_be_inspected(redis):
    redis("SETNX", "k", "1")
    redis("ACL", "SETUSER", "default", "-getrange")
    assert "no expiry" in pawl(redis, *CRON, "k", "--", "echo", code=REFUSED).err


@pytest.mark.parametrize("kind", ["redis", "redlock"])
def test_inspection_needs_no_access_to_the_queues_of_other_prefixes(kind):
    with stores.create(kind) as store:
        for node in store.members:
            node("SETNX", "job:1", "1")
            node("ACL", "SETUSER", "default", "resetkeys", "~job:*", "~pawl:*")
        assert "no expiry" in pawl(store, "show", "job:1", code=0).out
        pawl(store, *CRON, "job:1", "--", "echo", code=REFUSED)
