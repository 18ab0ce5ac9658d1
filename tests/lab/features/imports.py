"""A source for `pgquorum database import --follow`: the database shop, whose owner may replicate."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from lab.plain_postgres import PlainPostgres, bin_dir
from lab.ports import free_ports
from lab.processes import run
from lab.sql import query

PASSWORD = "se'cr\\et word"
SETTINGS = ("wal_level=logical", "fsync=off", "max_prepared_transactions=77", "log_connections=on")
ROLES = """SET password_encryption = 'scram-sha-256'; CREATE ROLE shop LOGIN REPLICATION PASSWORD $$se'cr\\et word$$;
CREATE ROLE "Sales ""team" ROLE shop; CREATE ROLE readers; CREATE ROLE legacy"""
# It waits for as long as the role `barrier` exists on the server that runs it.
WAITS = """CREATE FUNCTION waits() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
WHILE EXISTS (SELECT FROM pg_roles WHERE rolname = 'barrier') LOOP PERFORM pg_sleep(0.05); END LOOP;
RETURN true; END $$;"""
SMALL = "CREATE TABLE t (id serial PRIMARY KEY, n int); INSERT INTO t (n) VALUES (1), (2);"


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


def database(node: Any, *words: str, code: int | None = 0, password: str = PASSWORD) -> dict[str, Any]:
    """With `code=None` the command may fail, and the result then has "error"."""
    done = node.cluster.cli("database", *words, "--format=json", node=node, check=False, input=password + "\n",
                            limit=3600)
    assert code in (None, done.returncode), done.stderr
    return {**json.loads(done.stdout), "text": done.stderr}


def traces(node: Any) -> list[tuple[Any, ...]]:
    return list(node.sql("SELECT datname FROM pg_database WHERE datname ~ 'pgquorum_' UNION ALL"
                         " SELECT rolname FROM pg_roles WHERE rolname ~ '^pgquorum_(follow|import)' UNION ALL"
                         " SELECT subname FROM pg_subscription UNION ALL SELECT roname FROM pg_replication_origin"))


def follow(node: Any, source: Source, *options: str, code: int = 0) -> dict[str, Any]:
    return database(node, "import", source.uri(), "--follow", *options, code=code)


def finish_error(node: Any) -> str:
    failed = database(node, "import", "--finish", code=1)
    assert not failed["changed"] and "--cancel --dbname shop" in failed["text"]
    assert "pg_drop_replication_slot" not in failed["text"]
    return str(failed["error"])


def cancel(node: Any, source: Source) -> None:
    database(node, "import", "--cancel")
    assert not traces(node) and not source.traces()


def contents(server: Any, *options: str) -> list[str]:
    """Sorted, because replication does not keep the rows' physical order."""
    text = run([f"{bin_dir()}/pg_dump", *options, server.dsn(dbname="shop")]).stdout
    text = text.replace(",\n    multirange_type_name = public.span_multirange", "")
    text = text.replace("TO legacy, readers USING", "TO readers, legacy USING")
    return sorted(line for line in text.splitlines() if not line.startswith(("--", "\\restrict", "\\unrestrict")))
