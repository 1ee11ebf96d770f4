"""What the file store promises beyond the conformance suite."""

import fcntl
import os
import random
import shutil
import stat
import struct
import subprocess
import tempfile
import time
from pathlib import Path

import pytest

import stores
from cases import BUILD, DIES_WITH_PARENT, await_true, preload, skip_unless_permitted
from pawl_cli import (
    BUSY,
    DENIED,
    PAWL,
    REFUSED,
    UNREACHABLE,
    USAGE,
    Result,
    environment,
    pawl,
    try_lock,
)

PRIVATE_MOUNTS = ["unshare", "--map-root-user", "--mount"]
DAY_S = 86400
NO_WAIT = -2  # PAWL_NO_WAIT
NOBODY = 65534


@pytest.fixture
def store():
    with stores.create("file") as running:
        yield running


def buckets(store):
    return sorted(store.path.glob("pawl-[0-9a-f][0-9a-f]"))


def run(store, *command, **env):
    """Run a command that starts pawl."""
    done = subprocess.run(
        [*DIES_WITH_PARENT, *map(str, command)],
        env=environment(store, **env),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    return Result(done.returncode, done.stdout, done.stderr)


def try_with(store, *prefix, name="k", **env):
    """Like try_lock(), through a command that changes the process."""
    return run(store, *prefix, PAWL, "run", "-n", name, "--", "printenv", "PAWL_FENCE", **env)


def hold_without_a_process(store):
    pawl(store, "acquire", "--lease", "1h", "k", code=0)


def clock_offset(store, offset_s):
    """The environment of a process whose wall clock is wrong."""
    (clock := store.folder / "clock").write_bytes(struct.pack("q", offset_s * 10**9))
    return {**preload("lib/libclock_shim.so", store.folder), "PAWL_CLOCK_FILE": str(clock)}


def another_boot(store):
    """A command prefix for a process that sees another boot id."""
    (boot_id := store.folder / "boot_id").write_text("00000000-0000-4000-8000-000000000000\n")
    prefix = [
        *PRIVATE_MOUNTS,
        "sh",
        "-c",
        'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"',
        str(boot_id),
    ]
    skip_unless_permitted(*prefix, "true")
    return prefix


def test_names_that_share_a_bucket_are_independent_locks(store, actor):
    client = actor(store.url)
    (owner,) = client.query("owner", "test")
    names = [f"k{i}" for i in range(100)]
    for name in names:
        client.hold(name, key=name, owner=owner)
    assert len(buckets(store)) < len(names)
    for name in names:
        assert client.acquire(f"second-{name}", key=name, wait=NO_WAIT) == "PAWL_EBUSY"


def test_reentry_from_another_process_leaves_no_entry_behind(store, actor):
    clients = actor(store.url), actor(store.url)
    (owner,) = clients[0].query("owner", "test")
    for client in clients:
        client.hold("a", owner=owner)
    assert [client.release("a") for client in clients] == ["PAWL_STILL_HELD", "PAWL_OK"]
    try_lock(store, code=0)


# ---- Processes that die or stop ----


@pytest.mark.parametrize("fault", ["kill", "stop"])
def test_lock_of_a_dead_or_stopped_holder_is_free_when_its_lease_ends(store, actor, fault):
    holder, waiter = actor(store.url), actor(store.url)
    first = holder.hold("first", lease=1500)
    with buckets(store)[0].open() as bucket:  # so that the holder does not stop inside it
        fcntl.flock(bucket, fcntl.LOCK_EX)
        getattr(holder, fault)()
    assert waiter.acquire("second") == "PAWL_OK"
    second = waiter.got("second")
    assert second.at >= first.at - first.took + 1.5 and second.token > first.token


def test_process_stopped_inside_a_file_lock_affects_only_that_bucket(store, actor):
    client = actor(store.url)
    try_lock(store, "stuck", code=0)
    [bucket] = buckets(store)
    client.hold("renewed", key="other", lease=1500)
    with bucket.open() as stopped:
        fcntl.flock(stopped, fcntl.LOCK_EX)
        client.acq("waits", key="stuck")
        refused = try_lock(store, "stuck")
        assert refused.code not in (0, BUSY)
        assert f"keeps {bucket} locked" in refused.err and "breakpoint" in refused.err
        assert str(bucket) in pawl(store, "doctor", code=2).out
        assert client.holds("renewed") and not client.find("got", "waits")
        client.hold("new", key="third")
    assert client.got("waits").result == "PAWL_OK"


def test_crowd_behind_a_locked_bucket_does_not_delay_other_locks(store, actor):
    client = actor(store.url + "?command_timeout=20s")
    try_lock(store, "stuck", code=0)
    [bucket] = buckets(store)
    with bucket.open() as stopped:
        fcntl.flock(stopped, fcntl.LOCK_EX)
        client.send("line", "crowd", 300, "stuck", 30000, 60000, 0)
        assert client.acquire("new", key="other", wait=5000) == "PAWL_OK"
        assert client.got("new").took < 5


def test_killing_busy_processes_damages_nothing(store, actor):
    rng, last_token = random.Random(1), 0
    for _ in range(15):
        busy = actor(store.url)
        busy.send("loop", "busy", "k", 100, 0, time.monotonic_ns() + 60 * 10**9)
        await_true(lambda: buckets(store), "a grant")
        time.sleep(rng.uniform(0.005, 0.02))
        busy.kill()
        token = int(pawl(store, "run", "k", "--", "printenv", "PAWL_FENCE", code=0).out)
        assert token > last_token
        last_token = token


def test_write_that_ends_after_any_byte_leaves_the_holder_its_lock(store):
    """A limit on the file size cuts the write short, which leaves what a kill would leave."""
    hold_without_a_process(store)
    [bucket] = buckets(store)
    size = bucket.stat().st_size
    for limit in range(size - 150, size + 150, 37):
        cut = run(store, "prlimit", f"--fsize={limit}", PAWL, "break", "--yes", "k")
        assert cut.code != 0 and bucket.stat().st_size == max(size, limit), cut
        try_lock(store, code=BUSY)


# ---- The disk ----


def test_full_disk_gives_a_clear_error(store):
    script = """mount -t tmpfs -o size=64k tmpfs "$0" || exit
                "$1" acquire --lease 30s k >/dev/null || exit
                cat /dev/zero >"$0/filler" 2>/dev/null
                "$1" acquire --lease 30s --wait 0 other; echo $?
                "$1" acquire --lease 30s --wait 0 k; echo $?
                rm "$0/filler"
                "$1" acquire --lease 30s --wait 0 other >/dev/null; echo $?"""
    skip_unless_permitted(*PRIVATE_MOUNTS, "mount", "-t", "tmpfs", "tmpfs", str(store.folder))
    done = run(store, *PRIVATE_MOUNTS, "sh", "-c", script, store.folder, PAWL)
    assert list(map(int, done.out.split())) == [REFUSED, BUSY, 0], done
    assert f"cannot write {store.path}/" in done.err and "No space left on device" in done.err


@pytest.mark.parametrize("is_used", [False, True], ids=["new", "used"])
@pytest.mark.parametrize(
    "fill",
    ['cat /dev/zero >"$0/filler"', 'for i in $(seq 20); do touch "$0/$i"; done', "true"],
    ids=["blocks", "inodes", "free"],
)
def test_doctor_reports_a_full_disk(store, is_used, fill):
    script = f"""mount -t tmpfs -o size=64k,nr_inodes=20 tmpfs "$0" || exit
                 {'"$1" run k -- true' if is_used else ""}
                 {fill}
                 "$1" doctor"""
    skip_unless_permitted(*PRIVATE_MOUNTS, "mount", "-t", "tmpfs", "tmpfs", str(store.folder))
    report = run(store, *PRIVATE_MOUNTS, "sh", "-c", script, store.folder, PAWL).out
    is_full = fill != "true"
    assert ("No space left" in report, "writable" in report) == (is_full, not is_full), report


def test_run_names_why_its_renewals_failed(store):
    """The job keeps its supervisor from writing files. Reads still succeed."""
    script = "prlimit --pid $PPID --fsize=1 && sleep 60"
    assert (
        "File too large" in pawl(store, "run", "--lease", "3s", "k", "--", "sh", "-c", script).err
    )


DAMAGES = {
    "emptied": lambda data: b"",
    "zeroed": lambda data: bytes(len(data)),
    "cut": lambda data: data[:-1],
    "header": lambda data: data[:20] + bytes([data[20] ^ 1]) + data[21:],
    "body": lambda data: data[:-5] + bytes([data[-5] ^ 1]) + data[-4:],
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_damaged_bucket_grants_nothing_until_it_is_deleted(store, damage):
    hold_without_a_process(store)
    [bucket] = buckets(store)
    bucket.write_bytes(DAMAGES[damage](bucket.read_bytes()))
    assert f"{bucket} is damaged" in pawl(store, "init", "--token-offset", str(2**52)).err
    assert f"{bucket} is damaged" in try_lock(store, code=UNREACHABLE).err
    assert f"{bucket} is damaged" in pawl(store, "doctor", code=2).out
    assert int(try_lock(store, "other", code=0).out) < 2**52
    bucket.unlink()
    try_lock(store, code=0)


def test_damaged_state_grants_nothing(store):
    hold_without_a_process(store)
    (store.path / "pawl-state").write_bytes(b"x" * 100)
    assert "state is damaged" in try_lock(store, code=UNREACHABLE).err


def test_holder_is_notified_when_the_folder_is_deleted(store, actor):
    holder = actor(store.url)
    first = holder.hold("first", lease=1500)
    shutil.rmtree(store.path)
    holder.await_check("first", "PAWL_ELOST_TAKEN")
    assert holder.hold("second").token > first.token
    try_lock(store, code=BUSY)


def test_file_system_that_is_not_known_to_be_local_is_refused():
    assert "must be on a local disk" in try_lock("file:///proc/sys", code=USAGE).err


# ---- Boots and clocks ----


def test_reboot_frees_locks_and_keeps_tokens_increasing(store):
    reboot = another_boot(store)
    token = int(try_lock(store, code=0).out)
    hold_without_a_process(store)
    buckets(store)[0].write_bytes(b"what a power failure has left")
    after = try_with(store, *reboot, **clock_offset(store, -DAY_S))
    assert after.code == 0 and int(after.out) > token, after


def test_lock_of_an_unnoticed_reboot_is_free_after_one_lease(store):
    long_uptime = [
        "unshare",
        "--map-root-user",
        "--mount",
        "--time",
        f"--boottime={DAY_S}",
        "--fork",
        "sh",
        "-c",
        'mount --bind /dev/null /proc/$$/timens_offsets && exec "$@"',
        "sh",
    ]
    skip_unless_permitted(*long_uptime, "true")
    assert run(store, *long_uptime, PAWL, "acquire", "--lease", "1s", "k").code == 0
    try_lock(store, code=BUSY)
    pawl(store, "run", "--wait", "10s", "k", "--", "true", code=0)


def test_container_with_its_own_boot_id_does_not_free_the_locks_of_running_processes(store, actor):
    container = another_boot(store)
    actor(store.url).hold("held")
    assert try_with(store, *container).code == BUSY


def test_process_in_a_time_namespace_sees_the_same_expiry(store, actor):
    namespace = ["unshare", "--map-root-user", "--time", f"--boottime={DAY_S}", "--fork"]
    skip_unless_permitted(*namespace, "true")
    actor(store.url).hold("held")
    assert try_with(store, *namespace).code == BUSY


def test_steps_of_the_wall_clock_end_no_lease_and_lower_no_token(store):
    token = int(try_lock(store, code=0).out)
    pawl(store, "ls", code=0)
    assert int(try_with(store, **clock_offset(store, -DAY_S)).out) > token
    hold_without_a_process(store)
    assert try_with(store, **clock_offset(store, DAY_S)).code == BUSY


def test_tokens_are_reserved_by_one_flush_and_not_by_one_per_grant(store, actor, monkeypatch):
    (fails := store.folder / "flushes-fail").touch()
    env = {
        **preload("programs/orders/libsync_shim.so", store.folder),
        "PAWL_SYNC_FAILS": str(fails),
    }
    for _ in range(2):  # the second process must not rely on what the first could not flush
        assert "cannot flush" in try_with(store, **env).err
    fails.unlink()
    for name, value in env.items():
        monkeypatch.setenv(name, value)
    client = actor(store.url)
    client.hold("first")
    fails.touch()
    for i in range(20):
        client.hold(f"later{i}", key=f"k{i}")
    actor(store.url).hold("in-a-new-process", key="other")


def test_token_offset_reaches_running_clients(store, actor):
    client, offset = actor(store.url), 2**52 - 10**10
    client.hold("before")
    client.release("before")
    pawl(store, "init", "--token-offset", str(offset), code=0)
    assert client.hold("old-bucket").token > offset
    assert client.hold("new-bucket", key="other").token > offset


# ---- The folder ----


def test_new_folder_is_private(store):
    path = store.folder / "两级 a%20b" / "locks"
    try_lock(path.as_uri(), code=0)
    assert {stat.S_IMODE(folder.stat().st_mode) for folder in (path, path.parent)} == {0o700}
    assert {stat.S_IMODE(file.stat().st_mode) for file in path.iterdir()} == {0o600}


@pytest.mark.parametrize("name", ["state", "clients", "bucket", "new"])
def test_symbolic_link_in_the_folder_is_not_followed(store, name):
    try_lock(store, code=0)
    [bucket] = buckets(store)
    bucket.unlink()
    (victim := store.folder / "victim").touch()
    link = bucket if name == "bucket" else store.path / f"pawl-{name}"
    link.unlink(missing_ok=True)
    link.symlink_to(victim)
    try_lock(store, code=0 if name == "new" else DENIED)
    assert victim.read_bytes() == b""


@pytest.fixture
def as_user(store):
    """A function that tries the lock as another user, from a copy of pawl that all can run."""
    skip_unless_permitted("setpriv", f"--reuid={NOBODY}", "true")
    with tempfile.TemporaryDirectory() as folder:
        for part in ("bin/pawl", "lib/libpawl.so.0"):
            Path(folder, part).parent.mkdir()
            shutil.copy(Path(BUILD, part), Path(folder, part))
        subprocess.run(["chmod", "-R", "a+rX", folder, store.folder], check=True)
        yield lambda uid, name="k", prefix=(): run(
            store,
            *prefix,
            "setpriv",
            f"--reuid={uid}",
            f"--regid={uid}",
            f"--groups={NOBODY}",
            f"{folder}/bin/pawl",
            "acquire",
            "--lease=30s",
            "--wait",
            "0",
            name,
        )


def test_private_folder_refuses_a_second_user(store, as_user):
    try_lock(store, code=0)
    refused = as_user(NOBODY)
    assert refused.code == DENIED and str(store.path) in refused.err
    assert "Permission denied" in refused.err


def test_members_of_the_folders_group_exclude_each_other(store, as_user):
    store.path.mkdir()
    os.chown(store.path, 0, NOBODY)
    store.path.chmod(0o770)
    assert [as_user(uid).code for uid in (1001, 1002)] == [0, BUSY]


def test_reboot_frees_another_users_lock_in_a_folder_with_the_sticky_bit(store, as_user):
    reboot = [word for word in another_boot(store) if word != "--map-root-user"]
    skip_unless_permitted(*reboot, "true")
    store.path.mkdir()
    store.path.chmod(0o1777)
    assert [as_user(1001).code, as_user(1002, prefix=reboot).code] == [0, 0]


def test_root_leaves_files_that_the_folders_owner_can_use(store, as_user):
    store.path.mkdir(0o700)
    os.chown(store.path, NOBODY, NOBODY)
    try_lock(store, code=0)
    assert as_user(NOBODY).code == 0


@pytest.mark.parametrize(
    "url",
    [
        "file://",
        "file:///",
        "file://tmp/locks",
        "file://C:/locks",
        "file:////server/share",
        "file://u:p@/tmp/locks",
    ],
)
def test_address_must_be_an_absolute_path_on_this_machine(url):
    assert "file:///DIR" in try_lock(url, code=USAGE).err


def test_commands_work(store, job):
    holder = job(store, "--lease", "2s", name="job:1")
    token = holder.token()
    assert "job:1" in pawl(store, "ls", code=0).out
    assert str(token) in pawl(store, "show", "job:1", code=0).out
    assert "not other hosts" in pawl(store, "doctor").out
    pawl(store, "break", "--yes", "job:1", code=0)
    pawl(store, "run", "job:1", "--", "true", code=0)


def test_doctor_warns_of_a_temporary_folder(store):
    report = pawl((store.folder / "Temp/locks").as_uri(), "doctor", code=1).out
    assert "may be cleaned automatically" in report


def container_with_private_folder(store):
    """A command prefix for a process that has the store's folder on an overlay of its own."""
    script = """mount -t tmpfs tmpfs "$0" && cd "$0" && mkdir lower upper work locks &&
                mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay locks &&
                exec "$@" """
    container = [*PRIVATE_MOUNTS, "sh", "-c", script, str(store.folder)]
    skip_unless_permitted(*container, "true")
    return container


def test_private_file_system_is_named_once_in_each_container(store):
    container = container_with_private_folder(store)
    script = """for host in build build first first; do
                    hostname $host && "$0" run --quiet k -- true 2>&1 | wc -l
                done"""
    done = run(store, *container, "unshare", "--uts", "sh", "-c", script, PAWL)
    assert done.out.split() == ["1", "0", "1", "0"], done
    first = try_with(store, *container)
    assert first.code == 0 and "do not exclude other containers" in first.err
    assert try_with((store.folder / "volume").as_uri(), *container).err == ""


def test_doctor_warns_of_a_containers_private_file_system(store):
    container = container_with_private_folder(store)
    assert "same volume" in run(store, *container, PAWL, "doctor").out
    volume = (store.folder / "volume").as_uri()
    assert "this machine" in run(volume, *container, PAWL, "doctor").out


def test_other_files_in_the_folder_are_left_alone(store):
    reboot = another_boot(store)
    store.path.mkdir()
    names = ["new", "state", "clients", *(f"{i:02x}" for i in range(256))]
    for name in names:
        (store.path / name).write_text(name)
    hold_without_a_process(store)
    assert try_with(store, *reboot).code == 0
    pawl(store, "init", "--token-offset", "5", code=0)
    assert [(store.path / name).read_text() for name in names] == names


def test_path_of_a_file_is_refused_at_once(store):
    store.path.touch()
    assert (
        "Not a directory" in pawl(store, "run", "--wait", "1h", "k", "--", "true", code=USAGE).err
    )


def test_client_that_started_before_the_folder_sees_its_locks(store, actor):
    early = actor(store.url)
    hold_without_a_process(store)
    assert early.query("inspect", "k")[0] == "PAWL_OK"
