"""A PostgreSQL server as the order service's database."""

from stores.postgresql import PostgreSQL


class Postgres(PostgreSQL):
    kind = "database"

    def hints(self):
        return []


STORE = Postgres
