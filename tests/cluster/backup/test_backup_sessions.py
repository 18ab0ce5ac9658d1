"""The defaults of databases and roles do not reach the sessions of backups, proofs, restores and upgrades."""

import pytest

from lab.features.backups import UNSCHEDULED, assert_restorable, backup, backup_json, new_directory, rows
from lab.features.major_upgrade import assert_version, old_cluster, to, upgrade
from lab.features.restore import prepare, restore
from lab.host import Host

HOSTILE = {
    "default_transaction_isolation": "serializable",
    "default_transaction_read_only": "on",
    "statement_timeout": "1",
    "lock_timeout": "1",
    "idle_in_transaction_session_timeout": "1",
    "role": "nobody",
    "search_path": "app",
    "client_encoding": "LATIN1",
    "DateStyle": "German",
}
PLAIN = (r"'-c default_transaction_isolation=read\\ committed -c default_transaction_read_only=off -c role=none"
         " -c statement_timeout=20s -c lock_timeout=0 -c idle_in_transaction_session_timeout=0 -c client_encoding=UTF8"
         " -c DateStyle=ISO'")


@pytest.fixture(autouse=True)
def plain_sessions(monkeypatch):
    """The lab's own sessions override the defaults too."""
    connect = Host.connect
    monkeypatch.setattr(Host, "connect", lambda host, **more: connect(host, **{**more, "options": PLAIN}))


def test_hostile_defaults_on_every_database(make_cluster):
    cluster = old_cluster(make_cluster, 15, size=2)
    primary = cluster.primary()
    primary.sql("CREATE DATABASE other")
    primary.sql('CREATE ROLE nobody; CREATE SCHEMA app; CREATE TABLE app.t AS SELECT 1 n; CREATE TABLE app."€" ()')
    primary.sql("CREATE EXTENSION amcheck")
    for database in ("template1", "other", "postgres"):
        primary.sql("; ".join(f"ALTER DATABASE {database} SET {name} = '{value}'" for name, value in HOSTILE.items()))

    repository = new_directory(cluster)
    assert "from the standby" in backup(cluster, "setup", "--repository", str(repository), *UNSCHEDULED).stdout
    primary = cluster.settle()
    primary.sql("INSERT INTO t VALUES (2)")
    assert backup_json(cluster, "verify")["result"]["amcheck"]
    assert "no standby can be used" not in backup(cluster, "now").stdout

    primary.sql("INSERT INTO t VALUES (3)")
    target = primary.value("SELECT clock_timestamp()::text")
    primary.sql("DELETE FROM t")
    worker = prepare(cluster, target)
    assert "3\n" in restore(cluster, "dump", "--table", "t", node=worker).stdout
    assert "6\n" in restore(cluster, "psql", "--", "-Atc", "SELECT sum(n) FROM t", node=worker).stdout
    restore(cluster, "switch", "--force")
    restore(cluster, "finish", "--force")
    assert rows(cluster.settle()) == [1, 2, 3]
    assert_restorable(make_cluster, cluster, repository)


def test_hostile_defaults_in_an_upgrade(make_cluster):
    cluster = old_cluster(make_cluster, 13, size=1)
    primary = cluster.primary()
    primary.sql('CREATE ROLE nobody; CREATE SCHEMA app; CREATE TABLE app.t AS SELECT 1 n; CREATE TABLE app."€" ()')
    for target in ("DATABASE template1", "DATABASE postgres", "ROLE postgres"):
        primary.sql("; ".join(f"ALTER {target} SET {name} = '{value}'" for name, value in HOSTILE.items()))
    assert "was not run" not in upgrade(cluster, *to(15), "--check").stdout
    assert "the statistics are rebuilt" in upgrade(cluster, *to(15), "--yes").stdout
    assert rows(assert_version(cluster, 15)) == [1]
    assert primary.value("SELECT sum(cardinality(setconfig)) FROM pg_db_role_setting") == 3 * len(HOSTILE)
