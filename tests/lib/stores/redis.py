"""A single Redis or Valkey server with AOF, so that locks survive a restart."""
from redis_server import RedisServer
from stores.base import Store


class Redis(Store):
    def configure(self):
        server = RedisServer(folder=self.folder, tcp=True, unix=False, appendonly=True)
        self.members = [server]
        self.url = server.url


STORE = Redis
