"""A MariaDB server for the tests of fencing. It has no accounts, so it has only a private socket."""

import getpass
import os

from stores.base import Member, Store, find_program


class MariaDB(Store):
    kind = "resource"  # neither a lock store nor a database of the order service

    def configure(self):
        data, self.socket = self.folder / "data", str(self.folder / "socket")
        (data / "shop").mkdir(parents=True, exist_ok=True)  # an empty database
        log = self.folder / "mariadb.log"
        self.members = [
            Member(
                [
                    find_program("mariadbd"),
                    "--no-defaults",
                    f"--datadir={data}",
                    f"--socket={self.socket}",
                    f"--tmpdir={self.folder}",
                    "--skip-networking",
                    "--skip-grant-tables",
                    *([f"--user={getpass.getuser()}"] if os.getuid() == 0 else []),
                    "--innodb-buffer-pool-size=16M",
                    "--innodb-log-file-size=4M",
                    "--innodb-flush-log-at-trx-commit=0",
                ],
                log,
                lambda: "ready for connections" in log.read_text(),
            )
        ]


STORE = MariaDB
