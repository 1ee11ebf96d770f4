"""Real network partitions, using a network namespace and a veth pair. Needs root."""
import os
import subprocess


def ip(*words):
    return subprocess.run(["ip", *words], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                          stderr=subprocess.PIPE, text=True, check=False)


class Namespace:
    """`near` is the host's address. `prefix` runs a command inside the namespace."""

    def __init__(self):
        pid = os.getpid()
        self.space = f"pawl{pid}"
        self.cable = f"pw{pid}"
        net = f"10.{200 + pid % 50}.{pid // 50 % 250}"
        self.near, self.far = net + ".1", net + ".2"
        self.prefix = ["ip", "netns", "exec", self.space]

    def set_up(self):
        """Return None on success, or an error message."""
        for words in (["netns", "add", self.space],
                      ["link", "add", self.cable, "type", "veth", "peer", "name", "far", "netns",
                       self.space],
                      ["address", "add", self.near + "/30", "dev", self.cable],
                      ["link", "set", self.cable, "up"],
                      ["-n", self.space, "address", "add", self.far + "/30", "dev", "far"],
                      ["-n", self.space, "link", "set", "far", "up"]):
            try:
                done = ip(*words)
            except OSError as error:
                return str(error)
            if done.returncode != 0:
                self.end()
                return done.stderr.strip()
        return None

    def link_down(self):
        ip("link", "set", self.cable, "down")

    def link_up(self):
        ip("link", "set", self.cable, "up")

    def end(self):
        ip("link", "del", self.cable)
        ip("netns", "del", self.space)
