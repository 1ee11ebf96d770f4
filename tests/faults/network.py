"""Network faults: packet filters between any processes, and a relay for one client's streams."""

import contextlib
import itertools
import os
import re
import subprocess

from cases import BUILD
from stores.base import find_program

FIRST_GROUP = 60000
UNSHARE = ["unshare", "--net", "--mount"]
# A command that succeeds if Network works after UNSHARE.
PROBE = [
    *UNSHARE,
    "setpriv",
    f"--regid={FIRST_GROUP}",
    "--clear-groups",
    "sh",
    "-c",
    "ip link set lo up && "
    "nft 'add table inet t; add chain inet t c; add rule inet t c ct mark set 1'",
]


def nft(script):
    return subprocess.check_output([find_program("nft"), "-f", "-"], input=script, text=True)


def mark_connections(group, bit):
    rule = f"add rule inet tags c meta skgid {group}"
    # A new connection with the ports of another process's dropped one would inherit its mark.
    nft(
        f"{rule} tcp flags & (syn | ack) == syn ct mark and {bit} == 0 ct mark set 0; "
        f"{rule} ct mark set ct mark or {bit}"
    )


class Network:
    """Filters packets on loopback. Needs root and a private network namespace.

    Each process has its own group ID, which sets one bit in the mark of its connections. A server
    that joins later takes the group of an existing one.
    """

    def __init__(self):
        self.bits, self.numbers = {}, itertools.count()
        self.packets = []  # the number that each filter matched
        subprocess.run([find_program("ip"), "link", "set", "lo", "up"], check=True)
        nft("add table inet tags; add chain inet tags c { type filter hook output priority 0; }")
        mark_connections(os.getgid(), 0)

    def add(self, member):
        """Call this before the process starts."""
        group = member.options["group"] = FIRST_GROUP + len(self.bits)
        bit = self.bits[group] = 1 << len(self.bits)
        mark_connections(group, bit)

    def mask(self, members):
        return sum({self.bits[member.options["group"]] for member in members})

    @contextlib.contextmanager
    def cut(self, side, others=None, action="drop"):
        """Drop all packets between two lists of processes. The default is all the others."""
        one = self.mask(side)
        two = self.mask(others) if others else sum(self.bits.values()) - one
        table = f"inet cut{next(self.numbers)}"
        nft(
            f"add table {table}; add chain {table} c {{ type filter hook input priority 0; }}; "
            f"add rule {table} c ct mark and {one} != 0 ct mark and {two} != 0 counter {action}"
        )
        yield
        self.packets.append(int(re.search(r"packets (\d+)", nft(f"list table {table}"))[1]))
        nft(f"delete table {table}")


class Relay:
    """Forwards `port` to a Unix socket. relay_main.c lists the commands."""

    def __init__(self, socket, login):
        self.process = subprocess.Popen(
            [f"{BUILD}/tests/faults/relay", socket, login],
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self.port = int(self.process.stdout.readline())

    def command(self, line):
        print(line, file=self.process.stdin, flush=True)

    def close(self):
        self.process.communicate()
