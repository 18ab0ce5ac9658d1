"""A source for `pgquorum database import --follow`: the database shop, whose owner may replicate."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.sql import query

PASSWORD = "se'cr\\et word"
SETTINGS = ("wal_level=logical", "fsync=off", "max_prepared_transactions=77", "log_connections=on")
ROLES = """SET password_encryption = 'scram-sha-256'; CREATE ROLE shop LOGIN REPLICATION PASSWORD $$se'cr\\et word$$;
CREATE ROLE "Sales ""team" ROLE shop; CREATE ROLE readers; CREATE ROLE legacy"""


class Source(PlainPostgres):
    def sql(self, *statements: str, name: str = "shop") -> list[tuple[Any, ...]]:
        return query(self.dsn(dbname=name), *statements)

    def renew(self, definitions: str, options: str = "") -> None:
        self.sql("DROP DATABASE IF EXISTS shop WITH (FORCE)", f"CREATE DATABASE shop OWNER shop {options}",
                 name="postgres")
        self.sql("SET ROLE shop", definitions)

    def uri(self) -> str:
        return f"postgresql://shop@127.0.0.1:{self.port}/shop"

    def traces(self) -> list[tuple[Any, ...]]:
        return self.sql("SELECT slot_name FROM pg_replication_slots"
                        " UNION ALL SELECT pubname FROM pg_publication WHERE pubname ~ 'pgquorum'")


@contextlib.contextmanager
def source_of(cluster: Any, definitions: str, programs: str | None = None) -> Iterator[Source]:
    with contextlib.closing(Source(f"{cluster.directory}/old", *free_ports(1), programs)) as source:
        source.create()
        Path(source.data, "pg_hba.conf").write_text("host all postgres samehost trust\nhost all all samehost md5\n")
        source.start(*SETTINGS)
        source.sql(ROLES, name="postgres")
        source.renew(definitions)
        yield source


def database(node: Any, *words: str, code: int = 0) -> dict[str, Any]:
    done = node.cluster.cli("database", *words, "--format=json", node=node, check=False, input=PASSWORD + "\n",
                            limit=3600)
    assert done.returncode == code, done.stderr
    return {**json.loads(done.stdout), "text": done.stderr}


def traces(node: Any) -> list[tuple[Any, ...]]:
    return list(node.sql("SELECT datname FROM pg_database WHERE datname ~ 'pgquorum_' UNION ALL"
                         " SELECT rolname FROM pg_roles WHERE rolname ~ '^pgquorum_(follow|import)' UNION ALL"
                         " SELECT subname FROM pg_subscription UNION ALL SELECT roname FROM pg_replication_origin"))
