"""Runs a command as systemd would run the example unit, but without systemd's daemon.

The functions return a command prefix, which runs this file to restrict the process.
"""

import ctypes
import functools
import json
import os
import re
import subprocess
import sys
from pathlib import Path

from cases import SOURCE, skip_unless_permitted

UNIT = Path(SOURCE, "examples/leader/active-standby.service")
DYNAMIC_USER = 61234  # has no entry in /etc/passwd, and so no home folder
LIBC = ctypes.CDLL(None, use_errno=True)


@functools.cache
def expand(name):
    """The system calls that a word of SystemCallFilter= stands for."""
    if not name.startswith("@"):
        return frozenset([name])
    command = ["systemd-analyze", "syscall-filter", name]
    listing = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    return frozenset().union(*map(expand, re.findall(r"^ +([@\w-]+)$", listing, re.M)))


def allowed_calls():
    skip_unless_permitted("systemd-analyze", "--version")
    allowed = set()
    for denies, words in re.findall(r"^SystemCallFilter=(~?)(.*)", UNIT.read_text(), re.M):
        calls = set().union(*map(expand, words.split()))
        allowed = allowed - calls if denies else allowed | calls
    return allowed


def filtered(**settings):
    """Only the unit's system call filter, which needs no privilege."""
    return [sys.executable, __file__, json.dumps({"calls": sorted(allowed_calls()), **settings})]


def sandboxed(writable, proc="hidepid=invisible"):
    """Also a read-only root, and a user without capabilities, a name or a home folder.

    writable: the only folder that can be written to.
    proc: the mount options of /proc, or None to hide all of it.
    """
    prefix = [
        "unshare",
        f"--map-user={DYNAMIC_USER}",
        f"--map-group={DYNAMIC_USER}",
        "--keep-caps",
        "--mount",
        "--pid",
        "--kill-child",
        "--mount-proc",
    ]
    skip_unless_permitted(*prefix, "true")
    return [*prefix, *filtered(writable=str(writable), proc=proc)]


def check(result):
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def set_read_only(path, is_read_only):
    mount_setattr, at_cwd, at_recursive = 442, -100, 0x8000
    change = (ctypes.c_uint64 * 4)(is_read_only, not is_read_only, 0, 0)
    size = ctypes.c_size_t(ctypes.sizeof(change))
    check(LIBC.syscall(mount_setattr, at_cwd, path.encode(), at_recursive, change, size))


def enter_sandbox(writable, proc):
    bind, pr_cap_ambient, clear_all = 4096, 47, 4
    if proc is None:
        check(LIBC.mount(b"tmpfs", b"/proc", b"tmpfs", 0, b"mode=0"))
    else:
        check(LIBC.mount(b"proc", b"/proc", b"proc", 0, proc.encode()))
    check(LIBC.mount(writable.encode(), writable.encode(), None, bind, None))
    set_read_only("/", True)
    set_read_only(writable, False)
    check(LIBC.prctl(pr_cap_ambient, *map(ctypes.c_ulong, (clear_all, 0, 0, 0))))
    for name in ("HOME", "USER", "LOGNAME"):
        os.environ.pop(name, None)
    # A service is not the first process of its namespace, which would ignore most signals.
    if service := os.fork():
        while (ended := os.wait())[0] != service:
            pass
        code = os.waitstatus_to_exitcode(ended[1])
        sys.exit(code if code >= 0 else 128 - code)


def install_filter(calls):
    """Make the kernel kill the process at any other system call."""
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    kill_process, allow = ctypes.c_uint32(0x80000000), ctypes.c_uint32(0x7FFF0000)
    rules = ctypes.c_void_p(seccomp.seccomp_init(kill_process))
    for name in calls:
        # Calls of other architectures have negative numbers.
        if (number := seccomp.seccomp_syscall_resolve_name(name.encode())) >= 0:
            assert seccomp.seccomp_rule_add(rules, allow, number, 0) == 0, name
    assert seccomp.seccomp_load(rules) == 0


def main():
    settings, command = json.loads(sys.argv[1]), sys.argv[2:]
    if "writable" in settings:
        enter_sandbox(settings["writable"], settings["proc"])
    if "user" in settings:
        os.setgroups(settings["groups"])
        os.setgid(settings["user"])
        os.setuid(settings["user"])
    install_filter(settings["calls"])
    os.execvp(command[0], command)


if __name__ == "__main__":
    main()
