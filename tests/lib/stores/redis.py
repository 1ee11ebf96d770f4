"""A single Redis or Valkey server with AOF, so that locks survive a restart."""
import re

from redis_server import RedisServer
from stores.base import Store


class Redis(Store):
    def configure(self):
        # For ./dev run, a Unix socket gives a stable URL that other users cannot connect to. Its
        # path must fit in a socket address and need no escaping.
        path = f"{self.folder}.sock"
        unix = not self.temporary and re.fullmatch(r"[\w/.-]{1,100}", path, re.ASCII)
        server = RedisServer(folder=self.folder, tcp=not unix, unix=path if unix else None,
                             appendonly=True, more=["--unixsocketperm", "700"])
        server.ready = server.has_loaded
        self.members = [server]
        self.url = server.url


STORE = Redis
