"""A file store. It has no server, and its folder is left for pawl to create."""

from stores.base import Store


class Files(Store):
    def configure(self):
        self.path = self.folder.resolve() / "locks"
        self.url = self.path.as_uri()


STORE = Files
