"""Five independent Redis servers without persistence, so that Member.restart() loses all data."""

from pawl_cli import pawl
from stores.redis import RedisServer
from stores.base import Store


class Redlock(Store):
    """size: the number of nodes. query: URL parameters, such as "recovery_period=2s"."""

    def __init__(self, folder=None, size=5, query=""):
        super().__init__(folder)
        self.size = size
        self.query = query

    def configure(self):
        for index in range(self.size):
            folder = self.folder / f"node{index + 1}"
            folder.mkdir(exist_ok=True)
            self.members.append(RedisServer(folder=folder, tcp=True, unix=None))
        self.url = self.url_for(member.port for member in self.members)

    def url_for(self, ports):
        """The store's URL with other ports, for example those of proxies."""
        hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
        return f"redlock://{hosts}?{self.query}".rstrip("?")

    def initialize(self):
        pawl(self, "init", "--force", code=0)

    def hints(self):
        return [f"Kill one of the {self.size} nodes: kill -9 {self.members[0].pid}"]


STORE = Redlock
