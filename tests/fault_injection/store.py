"""The server's part of the fault_injection: one Redis whose persistence, disk, memory, rights and clock can
be changed while it runs. Another store joins by a class with the same methods."""
import glob
import mmap
import os
import re
import shutil
import struct
import subprocess
import time

from paths import BUILD, boot_ns
from redis_server import RedisServer
from resp import ReplyError

USER = "fault_injection"
RIGHTS = ("+eval +evalsha +time +client|setname +role +info +select +ping +subscribe +publish "
          "+pubsub|numsub "
          "+exists +type +del +pexpire +pttl +set +getset +getrange +hset +hmget +hgetall "
          "+hlen +hscan +hdel +zadd +zscore +zcount +zrange +zrevrangebyscore +zrem "
          "+zremrangebyscore")
DISK_MB = 256
TROUBLE = (OSError, ReplyError, ValueError, IndexError)


class RedisStore:
    """persistence: "none", "everysec" or "always". Only with the last does a kill leave every grant
    that was answered: "everysec" may put off a write while the disk is busy."""
    name = "redis"

    def __init__(self, folder, secret, address=None):
        self.secret = secret
        self.data = os.path.join(folder, "data")
        os.mkdir(self.data)
        self.own_disk = self.mount()
        clock = os.path.join(folder, "clock")
        with open(clock, "wb") as file:
            file.write(bytes(8))
        with open(clock, "r+b") as file:
            self.clock = mmap.mmap(file.fileno(), 8)
        # LD_PRELOAD ends a path at a blank, which the project's may have.
        shim = shutil.copy(os.path.join(BUILD, "tests", "integration", "libclock_shim.so"), folder)
        self.server = RedisServer(
            tcp=True, users=[f"{USER} on >{secret} ~* &* -@all {RIGHTS}"],
            more=["--dir", self.data, "--protected-mode", "no", "--auto-aof-rewrite-min-size",
                  "16mb", "--bind", "127.0.0.1", *([address] if address else [])],
            env={"LD_PRELOAD": shim, "PAWL_CLOCK_FILE": clock})
        self.words = self.server.words
        self.persistence = "none"
        # Spans in which tokens are not the time of their grant, the last one open.
        self.odd_clock = []
        self.most_ahead_ns = 0
        self.start()

    def mount(self):
        """A small disk of its own, which can be filled; False without the right to mount."""
        return subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_MB}m", "tmpfs",
                               self.data], stderr=subprocess.DEVNULL, check=False).returncode == 0

    # ---- life

    def start(self):
        """True if data had to be thrown away for it: what it had written was damaged."""
        on = "no" if self.persistence == "none" else "yes"
        fsync = "everysec" if self.persistence == "none" else self.persistence
        self.server.words = self.words + ["--appendonly", on, "--appendfsync", fsync]
        repaired = False
        try:
            self.server.start()
        except RuntimeError as error:
            if "Bad file format" not in str(error):
                raise
            repaired = True
            self.repair()
            self.server.start()
        self.await_true(self.has_loaded, "loads its data")
        return repaired

    def repair(self):
        """Redis 7.0 may damage its append-only file on a full disk. An operator does this."""
        for path in glob.glob(os.path.join(self.data, "appendonlydir", "*.manifest")):
            subprocess.run(["redis-check-aof", "--fix", path], input="y\n", text=True, check=True,
                           stdout=subprocess.DEVNULL)

    def await_true(self, condition, what):
        end = time.monotonic() + 30
        while not condition():
            if time.monotonic() > end:
                raise RuntimeError(f"in vain waited for: the server {what}\n{self.log()[-2000:]}")
            time.sleep(0.01)

    def has_loaded(self):
        return b"\nloading:0" in self.ask("INFO", "persistence")

    def end(self):
        self.server.kill()
        if self.own_disk:
            subprocess.run(["umount", "-l", self.data], check=True)
        shutil.rmtree(self.server.folder, ignore_errors=True)

    def kill(self):
        self.server.kill()

    def has_died(self):
        return self.server.process is not None and self.server.process.poll() is not None

    def pause(self):
        self.server.pause()

    def resume(self):
        self.server.resume()

    def log(self):
        with open(self.server.path("log"), encoding="utf-8", errors="replace") as log:
            return log.read()

    # ---- addresses

    @property
    def socket(self):
        return self.server.socket

    def url(self, port=None, host="127.0.0.1"):
        return f"redis://{USER}:{self.secret}@{host}:{port or self.server.port}"

    @property
    def login(self):
        """What a connection begins with that sends a captured request again."""
        return f"AUTH {USER} {self.secret}\r\n"

    # ---- what can be done to it

    def ask(self, *words, timeout=30):
        with self.server.client(timeout=timeout) as client:
            return client.command(*words)

    def persist(self, mode):
        """Change the mode and wait until it holds, so that a kill afterwards has one meaning."""
        if mode == "none":
            self.ask("CONFIG", "SET", "appendonly", "no")
        else:
            self.ask("CONFIG", "SET", "appendfsync", mode)
            self.ask("CONFIG", "SET", "appendonly", "yes")
            self.await_true(self.is_persisting, "writes its append-only file")
        self.persistence = mode

    def is_persisting(self):
        info = self.ask("INFO", "persistence").decode()
        return all(word in info for word in ("aof_enabled:1", "aof_rewrite_in_progress:0",
                                             "aof_rewrite_scheduled:0", "aof_last_write_status:ok"))

    def fill_disk(self):
        """Until free_disk(). The server may end itself."""
        with open(os.path.join(self.data, "filler"), "wb", buffering=0) as file:
            block = bytes(1 << 20)
            try:
                while True:
                    file.write(block)
            except OSError:
                pass

    def free_disk(self):
        os.unlink(os.path.join(self.data, "filler"))
        if not self.has_died():
            self.ask("BGREWRITEAOF")  # see repair()
            self.await_true(self.is_persisting, "writes its append-only file anew")

    def limit_memory(self, evict):
        self.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-random" if evict else "noeviction")
        self.ask("CONFIG", "SET", "maxmemory", "1")

    def unlimit_memory(self):
        self.ask("CONFIG", "SET", "maxmemory", "0")
        self.ask("CONFIG", "SET", "maxmemory-policy", "noeviction")

    def forbid(self, how):
        rule = {"off": "off", "no scripts": "-evalsha", "other password": f"<{self.secret}"}[how]
        self.ask("ACL", "SETUSER", USER, rule)
        self.drop_connections()

    def allow(self):
        self.ask("ACL", "SETUSER", USER, "on", f">{self.secret}", "+evalsha")
        self.drop_connections()

    def drop_connections(self):
        self.ask("CLIENT", "KILL", "USER", USER)

    def forget_scripts(self):
        self.ask("SCRIPT", "FLUSH")

    def step_clock(self, seconds):
        """Its wall clock goes forward or back, from one moment to the next."""
        ahead_ns = struct.unpack("q", self.clock[:])[0] + int(seconds * 1e9)
        now_ns = boot_ns()
        if not self.odd_clock or self.odd_clock[-1][1] < now_ns:
            self.odd_clock.append([now_ns, 0])
            self.most_ahead_ns = 0
        self.clock[:] = struct.pack("q", ahead_ns)
        self.most_ahead_ns = max(self.most_ahead_ns, ahead_ns)
        # The counters stay ahead until the time has caught up.
        self.odd_clock[-1][1] = (1 << 62) if ahead_ns else now_ns + self.most_ahead_ns

    # ---- what is seen from outside, by a plain client

    def look(self, keys):
        """[(key, {owner: count}, number of hold ids, remaining ms)] of those that are held, and the
        hold ids, which are secrets. None if the server does not answer."""
        found, secrets = [], set()
        try:
            with self.server.client(timeout=1) as client:
                for key in keys:
                    client.send("HGETALL", key)
                    client.send("PTTL", key)
                for key in keys:
                    flat, ttl = client.read(), client.read()
                    fields = dict(zip(flat[::2], flat[1::2]))
                    owners = {name.decode(): int(value) for name, value in fields.items()
                              if not name.startswith(b"@")}
                    ids = [name[2:].decode() for name in fields if name.startswith(b"@h")]
                    secrets.update(ids)
                    if fields:
                        found.append((key, owners, len(ids), ttl))
        except TROUBLE:
            return None, secrets
        return found, secrets

    def n_waiting(self, key):
        """0 as well while it does not answer."""
        try:
            for queue in self.ask("KEYS", "pawl:q:*:" + key):
                return self.ask("ZCOUNT", queue, 0, "3e15")
        except TROUBLE:
            pass
        return 0

    def n_messages(self):
        found = re.search(r"cmdstat_publish:calls=(\d+)",
                          self.ask("INFO", "commandstats").decode())
        return int(found[1]) if found else 0

    def leftovers(self):
        """Keys that should not be there when nobody has held or waited for a while."""
        return [key.decode(errors="replace") for key in self.ask("KEYS", "*")
                if not key.startswith(b"pawl:f:")]
