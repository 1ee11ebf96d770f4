"""Builds and controls the driver programs. Their protocol is in ../README.md."""

import contextlib
import functools
import os
import select
import shutil
import subprocess
import threading
import time
from pathlib import Path

from cases import BUILD, DIES_WITH_PARENT

SOURCES = Path(__file__).resolve().parents[1] / "drivers"
OUTPUT = Path(BUILD).resolve() / "bench"
GO_PATH = Path("/usr/share/gocode")
BUILD_LOCK = threading.Lock()


def build(folder, *command, **env):
    if not shutil.which(command[0]):
        raise SystemExit(f"bench: install {command[0]}, or leave its driver out with --without")
    if subprocess.run(command, cwd=folder, env=os.environ | env).returncode != 0:
        raise SystemExit(f"bench: {command[0]} failed in {folder}; --without leaves a driver out")


def pawl():
    return [f"{BUILD}/bin/pawl-peer"]


def go_redis():
    build(SOURCES / "go", "go", "build", "-buildvcs=false", "-o", OUTPUT / "go-redis")
    return [OUTPUT / "go-redis"]


def go_etcd():
    folder = shutil.copytree(SOURCES / "go", OUTPUT / "go", dirs_exist_ok=True)
    if (GO_PATH / "src/go.etcd.io/etcd/clientv3").exists():  # the import path before etcd 3.5
        source = folder / "etcd.go"
        source.write_text(source.read_text().replace("client/v3", "clientv3"))
    build(
        folder,
        "go",
        "build",
        "-o",
        OUTPUT / "go-etcd",
        "main.go",
        "etcd.go",
        GO111MODULE="off",
        GOPATH=str(GO_PATH),
    )
    return [OUTPUT / "go-etcd"]


def java(main_class, *jars):
    classpath = ":".join([f"{OUTPUT}/java", *jars])
    build(
        SOURCES / "java",
        "javac",
        "-cp",
        classpath,
        "-d",
        OUTPUT / "java",
        "Driver.java",
        f"{main_class}.java",
    )
    return ["java", "-Xmx1g", "-cp", classpath, main_class]


def redisson():
    build(
        SOURCES / "java",
        "mvn",
        "-q",
        "-B",
        "dependency:copy-dependencies",
        f"-DoutputDirectory={OUTPUT}/redisson",
    )
    return java("RedissonDriver", f"{OUTPUT}/redisson/*")


def curator():
    return java(
        "CuratorDriver",
        *(
            f"/usr/share/java/{name}.jar"
            for name in (
                "slf4j-nop",
                "zookeeper",
                "curator-client",
                "curator-framework",
                "curator-recipes",
                "guava",
            )
        ),
    )


def node():
    folder = shutil.copytree(SOURCES / "node", OUTPUT / "node", dirs_exist_ok=True)
    build(folder, "npm", "install", "--no-audit", "--no-fund")
    return ["node", folder / "driver.js"]


DRIVERS = {  # name: the function that builds the driver and returns its command, and its libraries
    "pawl": (pawl, ["pawl", "pawl-async"]),
    "go-redis": (
        go_redis,
        ["redsync", "redsync-failfast", "redislock", "rueidislock", "rueidislock-noloop"],
    ),
    "go-etcd": (go_etcd, ["etcd-mutex"]),
    "redisson": (redisson, ["redisson", "redisson-fair"]),
    "curator": (curator, ["curator"]),
    "node": (node, ["redis-semaphore"]),
}
DRIVER_OF = {library: name for name, (_, libraries) in DRIVERS.items() for library in libraries}


@functools.cache
def build_once(driver):
    build_driver, _ = DRIVERS[driver]
    return build_driver()


def cpu_s(*processes):
    """Total CPU time so far. The clock id is the one that clock_getcpuclockid(3) returns."""
    return sum(time.clock_gettime(~process.pid << 3 | 2) for process in processes)


def tree_cpu_s(*processes):
    """Like cpu_s(), but coarser, and with the processes' running and ended children."""
    pids, ticks = {process.pid for process in processes}, 0
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            fields = path.read_text().rpartition(")")[2].split()  # from the third of proc(5)
            if pids & {int(path.parent.name), int(fields[1])}:
                ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


class DriverError(Exception):
    pass


class Driver(subprocess.Popen):
    def __init__(self, library):
        with BUILD_LOCK:
            command = build_once(DRIVER_OF[library])
        super().__init__(
            DIES_WITH_PARENT + command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
        )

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
