"""A lock file gives nobody more access than its folder does, whoever creates it."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

import pytest

from cases import BUILD, DIES_WITH_PARENT, HANG_TIMEOUT_S, run_captured, skip_unless_permitted
from hardened_service import filtered
from pawl_cli import BUSY, DENIED, environment

if os.environ.get("PAWL_SANITIZE"):
    pytest.skip("the sanitizers need system calls and files of their own", allow_module_level=True)

pytestmark = pytest.mark.slow

ROOT, APP, MEMBER, OTHER_MEMBER, COLLEAGUE, AUDITOR, STRANGER = 0, *range(4001, 4007)
JOBS, AUDITORS = 4100, 4101
# Each user also has a primary group with the user's own number, which new files get by default.
GROUPS_OF = {
    ROOT: [],
    APP: [],
    MEMBER: [JOBS],
    OTHER_MEMBER: [JOBS],
    COLLEAGUE: [ROOT, APP, MEMBER],
    AUDITOR: [AUDITORS, MEMBER],
    STRANGER: [],
}
NO_ACLS = "a file system without ACLs"


class Layout(NamedTuple):
    """A folder of the group JOBS."""

    owner: int
    mode: str
    acl: str = ""  # the entries for setfacl, or NO_ACLS
    # If false, a user who may write to the folder can get an error that names a better layout.
    serves_all_writers: bool = True


LAYOUTS = {
    "setgid": Layout(ROOT, "2770"),
    "group": Layout(ROOT, "770"),
    "readable-group": Layout(ROOT, "775"),
    "everybody": Layout(ROOT, "1777"),
    "user": Layout(APP, "700"),
    "readable-user": Layout(APP, "755"),
    "setgid-no-acls": Layout(ROOT, "2770", NO_ACLS),
    "group-no-acls": Layout(ROOT, "770", NO_ACLS),
    "everybody-no-acls": Layout(ROOT, "1777", NO_ACLS),
    "user-no-acls": Layout(APP, "700", NO_ACLS),
    "setgid-default-acl": Layout(ROOT, "2770", f"d:g:{AUDITORS}:rx"),
    "group-default-acl": Layout(ROOT, "770", f"d:g:{AUDITORS}:rx"),
    "everybody-default-acl": Layout(ROOT, "1777", f"d:g:{AUDITORS}:rx"),
    "user-default-acl": Layout(APP, "700", f"d:g:{AUDITORS}:rx"),
    "named-writer": Layout(ROOT, "750", f"u:{APP}:rwx"),
    "named-writer-setgid": Layout(ROOT, "2750", f"u:{APP}:rwx"),
    "named-writer-default-acl": Layout(ROOT, "755", f"u:{APP}:rwx,d:u:{APP}:rwx"),
    "named-owners": Layout(APP, "750", f"u:{APP}:rwx,g:{JOBS}:rwx"),
    "named-reader": Layout(ROOT, "2770", f"g:{AUDITORS}:rx,d:g:{AUDITORS}:rx"),
    "member-only-reads": Layout(ROOT, "2770", f"u:{OTHER_MEMBER}:rx"),
    "masked-writer": Layout(APP, "750", f"u:{AUDITOR}:rwx,m::rx"),
    "wider-default-acl": Layout(ROOT, "2775", f"d:g:{AUDITORS}:rwx"),
    "all-but-a-user": Layout(ROOT, "1777", f"u:{AUDITOR}:rx"),
    "all-but-a-named-group": Layout(ROOT, "1777", f"g:{AUDITORS}:rx", serves_all_writers=False),
    "all-but-the-group": Layout(ROOT, "757", serves_all_writers=False),
    "owner-outside-the-group": Layout(APP, "2770", serves_all_writers=False),
    "readable-group-no-acls": Layout(ROOT, "775", NO_ACLS, serves_all_writers=False),
    "readable-user-no-acls": Layout(APP, "755", NO_ACLS, serves_all_writers=False),
}


class Machine:
    """Has the lock folder, and a copy of pawl that all users can run."""

    def __init__(self, top):
        self.folder, self.pawl = top / "locks", top / "bin/pawl"
        self.namespace = []
        for part in ("bin/pawl", "lib/libpawl.so.0"):
            (top / part).parent.mkdir()
            shutil.copy(Path(BUILD, part), top / part)
        self.folder.mkdir()
        self.check("chmod", "-R", "a+rX", top)

    def run(self, *command):
        words = [*self.namespace, *map(str, command)]
        return run_captured(words, HANG_TIMEOUT_S, env=environment(self.folder.as_uri()), cwd="/")

    def check(self, *command):
        done = self.run(*command)
        assert done.returncode == 0, done
        return done.stdout

    def acquire(self, prefix):
        return self.run(*prefix, self.pawl, "acquire", "--wait", "0", "--lease", "1h", "k")

    def may_write_folder(self, user):
        return self.run(*as_user(user), "test", "-w", self.folder).returncode == 0

    def files_open_to(self, user):
        files = self.check("find", self.folder, "-type", "f").split()
        assert files
        return self.run(*as_user(user), "find", *files, "-readable", "-o", "-writable").stdout


def as_user(user, has_filter=False):
    groups = [user, *GROUPS_OF[user]]
    if has_filter:
        return filtered(user=user, groups=groups)
    return ["setpriv", f"--reuid={user}", f"--regid={user}", "--groups", ",".join(map(str, groups))]


@pytest.fixture
def machine(layout):
    skip_unless_permitted(*as_user(APP), "true")
    with tempfile.TemporaryDirectory() as top:
        machine = Machine(Path(top))
        if layout.acl != NO_ACLS:
            yield machine
            return
        mount = ["mount", "-t", "ramfs", "none", str(machine.folder)]
        skip_unless_permitted("unshare", "--mount", *mount)
        # The mount namespace exists until cat reads the end of its input.
        command = [*DIES_WITH_PARENT, "unshare", "--mount", "sh", "-c", "echo; exec cat"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as cat:
            assert cat.stdout.readline()
            machine.namespace = ["nsenter", f"--target={cat.pid}", "--mount"]
            machine.check(*mount)
            yield machine


@pytest.mark.parametrize("has_filter", [False, True], ids=["unfiltered", "filtered"])
@pytest.mark.parametrize("layout", LAYOUTS.values(), ids=LAYOUTS)
def test_only_the_folders_writers_can_use_its_files(machine, layout, has_filter):
    machine.check("chown", f"+{layout.owner}:+{JOBS}", machine.folder)
    machine.check("chmod", layout.mode, machine.folder)
    if layout.acl not in ("", NO_ACLS):
        machine.check("setfacl", "--modify", layout.acl, machine.folder)
    writers = set(filter(machine.may_write_folder, GROUPS_OF))
    assert len(writers) >= 2
    if layout.acl != NO_ACLS:
        machine.check("chmod", "o+x", machine.folder)  # the files themselves must keep users out

    for creator in writers & {ROOT, APP, MEMBER}:
        machine.check("find", machine.folder, "-type", "f", "-delete")
        created = machine.acquire(as_user(creator, has_filter))
        assert created.returncode == 0, created
        for user in GROUPS_OF:
            tried = machine.acquire(as_user(user))
            is_refused = tried.returncode == DENIED and "install -d -m 2770" in tried.stderr
            if user not in writers:
                assert not machine.files_open_to(user), f"{user} can open the files of {creator}"
                assert is_refused, (creator, tried)
            elif layout.serves_all_writers:
                assert tried.returncode == BUSY, (creator, tried)
            else:
                assert tried.returncode == BUSY or is_refused, (creator, tried)
        if layout.acl != NO_ACLS:  # setfacl refuses to change a malformed ACL
            machine.check("setfacl", "--modify", f"u:{STRANGER}:r", machine.folder / "pawl-state")
