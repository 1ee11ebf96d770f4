"""Throttles the CPU of processes with a cgroup (v1 or v2). Needs permission to create one."""
import os

ROOT = "/sys/fs/cgroup"
SHARE_PERCENT = 3


class Throttler:
    def __init__(self):
        self.is_v2 = os.path.exists(os.path.join(ROOT, "cgroup.controllers"))
        self.top = ROOT if self.is_v2 else os.path.join(ROOT, "cpu")
        self.group = os.path.join(self.top, f"pawl-fault_injection-{os.getpid()}")

    def write(self, folder, name, text):
        with open(os.path.join(folder, name), "w", encoding="ascii") as file:
            file.write(text)

    def set_up(self):
        """Return None on success, or an error message."""
        try:
            os.mkdir(self.group)
            if self.is_v2:
                self.write(self.group, "cpu.max", f"{SHARE_PERCENT * 1000} 100000")
            else:
                self.write(self.group, "cpu.cfs_quota_us", str(SHARE_PERCENT * 1000))
        except OSError as error:
            self.end()
            return str(error)
        return None

    def move(self, folder, pids):
        for pid in pids:
            try:
                self.write(folder, "cgroup.procs", str(pid))
            except ProcessLookupError:
                pass

    def throttle(self, pids):
        self.move(self.group, pids)

    def unthrottle(self, pids):
        self.move(self.top, pids)

    def end(self):
        if os.path.isdir(self.group):
            os.rmdir(self.group)
