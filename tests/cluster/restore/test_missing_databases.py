"""The owner has dropped the databases that initdb makes for sessions."""

from lab.features.backups import INIT, archive, backed_up_cluster, backup_json
from lab.features.restore import restore
from lab.host import Host
from lab.processes import wait_for
from lab.sql import query
from lab.story import step


class HostOfShop(Host):
    def dsn(self, **more):
        return super().dsn(**{"dbname": "shop", **more})


def test_neither_template1_nor_postgres(make_cluster):
    original = backed_up_cluster(make_cluster, size=1)
    (old,) = original.nodes
    old.sql("CREATE DATABASE shop")
    shop = old.dsn(dbname="shop")
    query(shop, "CREATE TABLE t AS SELECT 1 AS n; ALTER DATABASE template1 IS_TEMPLATE false")
    query(shop, "DROP DATABASE template1 WITH (FORCE)")
    archive(original)

    with step("a proof"):
        assert backup_json(original, "verify")["result"]["amcheck"] is True

    with step("a copy of one database"):
        query(shop, "SELECT pg_create_restore_point('before'); DROP TABLE t")
        restore(original, "table", "t", "--dbname=shop", "--to-point=before", "--force")

    with step("a new cluster finds a database for its agent"):
        query(shop, "CREATE TABLE last AS SELECT 2")
        query(shop, "UPDATE pg_database SET datname = 'unused' WHERE datname = 'postgres'")
        ((segment,),) = query(shop, "SELECT pg_walfile_name(pg_switch_wal())")
        wait_for(lambda: list(original.repository.glob(f"archive/*/*/*/{segment}-*")), "the archive")
        host = HostOfShop(make_cluster(size=0), "spare")
        host.complete(*INIT, original.repository)
        assert host.file()["postgresql"]["database"] == "shop" and host.sql("TABLE last") == [(2,)]
