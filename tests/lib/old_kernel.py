"""Imitates the kernel of CentOS 7, whose timerfd_create() refuses CLOCK_BOOTTIME.

without_boot_timer() returns a command prefix, which runs this file to install a seccomp filter.
"""

import ctypes
import errno
import os
import struct
import sys
import time

from cases import skip_unless_permitted


def without_boot_timer(error=errno.EINVAL):
    """error: the errno of the refused call. Skips the test if the filter is not allowed."""
    prefix = [sys.executable, __file__, str(error)]
    skip_unless_permitted(*prefix, "true")
    return prefix


def install_filter(error):
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    allow, refuse = ctypes.c_uint32(0x7FFF0000), ctypes.c_uint32(0x00050000 | error)
    rules = ctypes.c_void_p(seccomp.seccomp_init(allow))
    call = seccomp.seccomp_syscall_resolve_name(b"timerfd_create")
    argument, equals = 0, 4  # SCMP_CMP_EQ
    is_boot_clock = struct.pack("IIQQ", argument, equals, time.CLOCK_BOOTTIME, 0)
    assert seccomp.seccomp_rule_add_array(rules, refuse, call, 1, is_boot_clock) == 0
    if (result := seccomp.seccomp_load(rules)) != 0:
        sys.exit(f"cannot install a seccomp filter: {os.strerror(-result)}")


if __name__ == "__main__":
    install_filter(int(sys.argv[1]))
    os.execvp(sys.argv[2], sys.argv[2:])
