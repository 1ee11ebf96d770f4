"""A PostgreSQL primary, optionally with standbys and PgBouncer.

PAWL_POSTGRESQL_BIN selects the folder of another version's programs.
"""

import glob
import os
import pwd
import secrets
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import setup_step
from cases import HANG_TIMEOUT_S, await_true, run_captured
from stores.base import (
    Member,
    Store,
    Unavailable,
    find_program,
    free_port,
    is_listening,
    require_backend,
    require_version,
    signal_tree,
)
from stores.redis import make_certificates

# A temporary folder with the result of initdb, for each folder of programs that this process uses.
_templates = {}


def programs_folder():
    require_backend("postgresql")
    installed = sorted(glob.glob("/usr/lib/postgresql/*/bin/initdb"), reverse=True)
    folder = Path(
        os.environ.get("PAWL_POSTGRESQL_BIN")
        or Path(find_program(*installed, "initdb", error=Unavailable)).resolve().parent
    )
    require_version("PostgreSQL", (12, 0), folder / "postgres", "--version")
    return folder


def copy_files(source, target):
    """Unlike shutil, cp keeps the owner."""
    subprocess.run(["cp", "-a", f"{source}/data", f"{source}/password", target], check=True)


class Server(Member):
    stop_signal = signal.SIGINT  # does not wait for clients to disconnect

    def __init__(self, store, name):
        self.store, self.data, self.port = store, store.home / name, free_port()
        self.url = store.url_of(self)
        settings = {
            "shared_buffers": "16MB",
            "dynamic_shared_memory_type": "mmap",
            "fsync": not store.temporary,
            # A standby that notices a promotion request together with the exit of its WAL receiver
            # sleeps for this long before it promotes itself. The default is 5 s.
            "wal_retrieve_retry_interval": "200ms",
            **store.settings,
        }
        super().__init__(
            [
                store.programs / "postgres",
                "-D",
                self.data,
                "-p",
                self.port,
                "-h",
                "127.0.0.1",
                "-k",
                "",
                *(f"--{key}={value}" for key, value in settings.items()),
            ],
            store.folder / f"{name}.log",
            self._is_ready,
            **store.run_as,
        )

    def _is_ready(self):
        lines = [line.strip() for line in (self.data / "postmaster.pid").read_text().splitlines()]
        return lines[:1] == [str(self.pid)] and lines[-1] in ("ready", "standby")

    def kill(self):
        """Exit without a checkpoint. Unlike SIGKILL, this frees the server's shared memory."""
        if self.running:
            signal_tree(self.pid, signal.SIGQUIT)
            self.resume()
            self.process.wait()
        self.process = None

    def sql(self, text):
        """Run statements as the superuser, and return what psql prints."""
        return self.store.run("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-c", text, self.url)

    @property
    def is_standby(self):
        return (self.data / "standby.signal").exists()

    def follow(self, primary):
        """Replace this server's data with a copy of the primary's, and start it as a standby."""
        self.kill()
        shutil.rmtree(self.data, ignore_errors=True)
        self.store.run(
            "pg_basebackup",
            "-D",
            self.data,
            "-d",
            primary.url,
            "--checkpoint=fast",
            "--write-recovery-conf",
            "--no-sync",
        )
        self.start()
        await_true(
            lambda: self.sql("SELECT status FROM pg_stat_wal_receiver") == "streaming",
            "replication",
        )

    def require_tls(self):
        """Restart with TLS only. The data folder gets the files of make_certificates()."""
        make_certificates(self.data)
        os.chown(self.data / "server.key", self.data.stat().st_uid, -1)
        self.sql("ALTER SYSTEM SET ssl = on")
        (self.data / "pg_hba.conf").write_text("hostssl all all all scram-sha-256\n")
        self.restart()

    def promote(self):
        """A conflict with the remaining recovery could cancel a query for pg_promote()."""
        self.store.run("pg_ctl", "promote", "--wait", "-D", self.data)


class Pooler(Member):
    """PgBouncer in transaction mode."""

    def __init__(self, store, server):
        self.port = free_port()
        config, users = server.data.with_suffix(".ini"), store.home / "users.txt"
        users.write_text(f'"pawl" "{store.password}"\n')
        config.write_text(
            f"[databases]\n{store.pooled_database} = host=127.0.0.1 port={server.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =\n"
            f"auth_type = scram-sha-256\nauth_file = {users}\npool_mode = transaction\n"
            "server_round_robin = 1\nserver_login_retry = 1\n"
        )
        super().__init__(
            [find_program("pgbouncer"), config],
            store.folder / f"{server.data.name}-pgbouncer.log",
            lambda: is_listening(self.port),
            **store.run_as,
        )


class PostgreSQL(Store):
    """pooler:     the URL leads to a PgBouncer in front of each server.
    n_standbys: asynchronous ones, unless the settings say otherwise. The URL lists them.
    settings:   server parameters.
    is_copy:    save the second that initdb takes. Copies share one system identifier and password.
    """

    pooled_database = "*"

    def __init__(self, folder=None, pooler=False, n_standbys=0, settings=None, is_copy=True):
        super().__init__(folder)
        self.is_copy = is_copy and self.temporary
        self.has_pooler, self.n_standbys, self.settings = pooler, n_standbys, settings or {}

    def configure(self):
        self.programs = programs_folder()
        self.home = self.folder
        self.run_as = {"cwd": "/"}
        if os.getuid() == 0:
            self._use_unprivileged_account()
        data, password = self.home / "data", self.home / "password"
        if self.is_copy and self.programs in _templates:
            copy_files(_templates[self.programs].name, self.home)
        elif not data.exists():
            self.home.chmod(0o700)
            password.write_text(secrets.token_hex(16))
            password.chmod(0o644)
            self.run(
                "initdb",
                data,
                "--username=pawl",
                f"--pwfile={password}",
                "--no-sync",
                "--auth=scram-sha-256",
                "--encoding=UTF8",
                "--no-locale",
                "--wal-segsize=1",
            )
            if self.is_copy:
                template = tempfile.TemporaryDirectory(prefix="pawl-test-")
                copy_files(self.home, template.name)
                _templates.setdefault(self.programs, template)
        self.password = password.read_text()
        self.servers = [
            Server(self, "data"),
            *(Server(self, f"standby{i}") for i in range(self.n_standbys)),
        ]
        self.poolers = [Pooler(self, server) for server in self.servers if self.has_pooler]
        self.members = [self.servers[0], *self.poolers]
        self.port = (self.poolers or self.servers)[0].port
        self.url = self.url_of(*self.poolers or self.servers)

    def initialize(self):
        for standby in self.servers[1:]:
            self.members.append(standby)
            standby.follow(self.servers[0])

    def _use_unprivileged_account(self):
        """PostgreSQL refuses to run as root, and other users cannot reach a folder below /root."""
        account = pwd.getpwnam("nobody")
        self.run_as.update(user=account.pw_uid, group=account.pw_gid, extra_groups=[])
        if not all(parent.stat().st_mode & 0o001 for parent in self.folder.resolve().parents):
            link = self.folder / "home"
            if not link.exists():
                link.unlink(missing_ok=True)
                link.symlink_to(tempfile.mkdtemp(prefix="pawl-postgres-", dir="/var/tmp"))
            self.home = link.readlink()
        os.chown(self.home, account.pw_uid, account.pw_gid, follow_symlinks=False)

    def run(self, program, *args):
        done = run_captured(
            [self.programs / program, *args],
            setup_step.timeout_s(HANG_TIMEOUT_S),
            env={"LC_ALL": "C"},
            **self.run_as,
        )
        if done.returncode != 0:
            raise RuntimeError(f"{program} failed: {done.stderr}")
        return done.stdout.strip()

    def url_of(self, *members, user="pawl", database="postgres"):
        hosts = ",".join(f"127.0.0.1:{member.port}" for member in members)
        return f"postgresql://{user}:{self.password}@{hosts}/{database}"

    def primary(self):
        return next(server for server in self.servers if server.running and not server.is_standby)

    def standby(self):
        return next(server for server in self.servers if server.is_standby)

    def sql(self, text):
        return self.primary().sql(text)

    def hints(self):
        return [f"See the rows of held locks: psql {self.url} -c 'TABLE pawl.entry'"]

    def crash(self):
        self.primary().kill()

    def failover(self):
        """Kill the primary and promote a standby. Returns the killed server."""
        old = self.primary()
        old.kill()
        self.standby().promote()
        return old

    def remove_home(self):
        """Delete the data if it had to be kept outside the folder."""
        if (self.folder / "home").exists():
            shutil.rmtree(self.home)

    def stop(self):
        if self.temporary:
            for member in self.members:
                member.kill()
            self.remove_home()
        super().stop()


STORE = PostgreSQL
