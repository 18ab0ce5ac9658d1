"""The writer as an application: it knows only an address and the password of the role `app`."""

import sys

from psycopg2.extensions import make_dsn

from lab import checkers
from lab.processes import wait_for
from lab.sql import query
from lab.writer import CREATE, Writers

LOGIN = {"user": "app", "dbname": "app", "connect_timeout": 2,
         "tcp_user_timeout": 5000, "keepalives_idle": 2, "keepalives_interval": 1}  # notice a lost host


class Application(Writers):
    """`address` is a function, because the address can change. It reconnects after any error. As a context it begins
    and ends with check()."""

    def __init__(self, address, password, eager=False, **parameters):
        super().__init__([self.dsn], "writes", interval=0.05, limit=300, eager=eager, stays=False)
        self.address, self.parameters = address, {**LOGIN, "password": password, **parameters}

    def dsn(self):
        return make_dsn(host=self.address(), **self.parameters)

    def sql(self, statement):
        return query(self.dsn(), statement)

    def __enter__(self):
        if not self.history:
            wait_for(lambda: self.sql(CREATE.format(table=self.table)) == [], "a primary", 180)
        super().__enter__()
        try:
            self.check()
        except BaseException:
            super().__exit__(*sys.exc_info())
            raise
        return self

    def __exit__(self, kind, *_):
        try:
            if kind is None:
                self.check()
        finally:
            super().__exit__(*sys.exc_info())

    def check(self):
        self.wait_writes(10)
        self.check_rows()

    def check_rows(self):
        """The primary has every row that was ever acknowledged, and none that the ledger cannot explain."""
        acknowledged = self.ok()
        rows = wait_for(lambda: self.sql("select id from writes where not pg_is_in_recovery()"), "the primary's rows")
        present = [row[0] for row in rows]
        assert acknowledged and checkers.lost_writes(acknowledged, present) + self.history.invented(present) == []

    def write_some(self):
        with self:
            pass
