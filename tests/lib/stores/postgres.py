"""A PostgreSQL server for the order service."""
import glob
import os
import pwd
import secrets
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from stores.base import Member, Store, find_program, free_port


class Postgres(Store):
    kind = "database"

    def configure(self):
        installed = sorted(glob.glob("/usr/lib/postgresql/*/bin/initdb"), reverse=True)
        self.programs = Path(find_program(*installed, "initdb")).resolve().parent
        self.home = self.folder
        self.run_as = {"cwd": "/"}
        if os.getuid() == 0:
            self._use_unprivileged_account()
        data, password = self.home / "data", self.home / "password"
        if not data.exists():
            self.home.chmod(0o700)
            password.write_text(secrets.token_hex(16))
            password.chmod(0o644)
            done = subprocess.run(
                [self.programs / "initdb", data, "--username=pawl", f"--pwfile={password}",
                 "--auth=scram-sha-256", "--encoding=UTF8", "--no-locale", "--no-sync",
                 "--wal-segsize=1"], capture_output=True, text=True, check=False, **self.run_as)
            if done.returncode != 0:
                raise RuntimeError(f"initdb failed: {done.stderr}")

        def ready():
            lines = [line.strip() for line in (data / "postmaster.pid").read_text().splitlines()]
            return lines[:1] == [str(server.pid)] and lines[-1] == "ready"

        port = free_port()
        server = Member([self.programs / "postgres", "-D", data, "-p", port, "-h", "127.0.0.1",
                         "-k", "", "--shared_buffers=16MB", "--dynamic_shared_memory_type=mmap",
                         f"--fsync={not self.temporary}"],
                        self.folder / "postgres.log", ready, **self.run_as)
        server.stop_signal = signal.SIGINT  # does not wait for clients to disconnect
        self.members = [server]
        self.url = f"postgresql://pawl:{password.read_text()}@127.0.0.1:{port}/postgres"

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

    def crash(self):
        """Exit without a checkpoint. Unlike SIGKILL, this frees the server's shared memory."""
        for server in self.members:
            if server.running:
                server.resume()
                server.process.send_signal(signal.SIGQUIT)
                server.process.wait()

    def stop(self):
        if self.temporary:
            self.crash()
            if (self.folder / "home").exists():
                shutil.rmtree(self.home)
        super().stop()


STORE = Postgres
