"""Builds and controls the driver programs. Their protocol is in ../README.md."""
import select
import shutil
import subprocess
import time
from pathlib import Path

from cases import BUILD, DIES_WITH_PARENT

SOURCES = Path(__file__).resolve().parents[1] / "drivers"
OUTPUT = Path(BUILD).resolve() / "bench"
CLASSPATH = f"{OUTPUT}/java:{OUTPUT}/java/*"
COMMANDS = {
    **dict.fromkeys(["pawl", "pawl-async"], [f"{BUILD}/bin/pawl-peer"]),
    **dict.fromkeys(["redisson", "redisson-fair", "curator"],
                    ["java", "-Xmx1g", "-cp", CLASSPATH, "Driver"]),
    **dict.fromkeys(["redsync", "redsync-failfast", "redislock", "rueidislock", "etcd-mutex",
                     "rueidislock-noloop"], [OUTPUT / "go-driver"]),
    "redis-semaphore": ["node", OUTPUT / "node/driver.js"],
}


def build():
    if missing := [tool for tool in ("go", "mvn", "javac", "npm") if not shutil.which(tool)]:
        raise SystemExit(f"bench: install {', '.join(missing)} to build the other libraries")
    shutil.copytree(SOURCES / "node", OUTPUT / "node", dirs_exist_ok=True)
    for folder, *command in (
        (SOURCES / "go", "go", "build", "-buildvcs=false", "-o", OUTPUT / "go-driver"),
        (SOURCES / "java", "mvn", "-q", "-B", "dependency:copy-dependencies",
         f"-DoutputDirectory={OUTPUT}/java"),
        (SOURCES / "java", "javac", "-cp", CLASSPATH, "-d", OUTPUT / "java", "Driver.java"),
        (OUTPUT / "node", "npm", "install", "--no-audit", "--no-fund"),
    ):
        subprocess.run(command, cwd=folder, check=True)


def cpu_s(*processes):
    """Total CPU time so far. The clock id is the one that clock_getcpuclockid(3) returns."""
    return sum(time.clock_gettime(~process.pid << 3 | 2) for process in processes)


class DriverError(Exception):
    pass


class Driver(subprocess.Popen):
    def __init__(self, library):
        super().__init__(DIES_WITH_PARENT + COMMANDS[library], stdin=subprocess.PIPE,
                         stdout=subprocess.PIPE, bufsize=0)

    def __exit__(self, *error):
        self.kill()
        super().__exit__(*error)

    def request(self, *words, timeout_s=40):
        """Send a command and return the integers of its reply."""
        self.stdin.write(" ".join(map(str, words)).encode() + b"\n")
        if not select.select([self.stdout], [], [], timeout_s)[0]:
            self.kill()
            raise DriverError(f"no reply within {timeout_s:g} s")
        if not (reply := self.stdout.readline()):
            raise DriverError("the driver exited")
        return [int(word) for word in reply.split()]

    def await_idle(self):
        """Give background work, such as JIT compilation, up to 0.3 s to end."""
        for _ in range(30):
            before_s = cpu_s(self)
            time.sleep(0.01)
            if cpu_s(self) - before_s < 0.002:
                return

    def rss_mb(self):
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.partition("VmRSS:")[2].split()[0]) / 1024
