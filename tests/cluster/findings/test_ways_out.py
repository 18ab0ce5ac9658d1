"""When no member can start, the steps that `explain` prints lead to a primary with the rows (L29). They are those of
the last sections of docs/runbooks/recovery.md, and of docs/upgrade/major.md#upgrading-by-hand."""

import os
import shlex
import shutil
from pathlib import Path

from lab.features.backups import archive, backed_up_cluster
from lab.features.findings import seen_everywhere
from lab.features.major_upgrade import assert_version, keeper_of, old_cluster, to, upgrade
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for

PAGE = 8192


def advised(node, *codes):
    """The steps by code, once `explain` has exactly these."""
    def steps():
        rows = {row["code"]: row for row in node.rest("/explain")[1]["remedies"]}
        return rows if tuple(rows) == codes else None

    return wait_for(steps, f"{node} to advise {codes}")


def fill(primary):
    primary.sql("create table t as select generate_series(1, 1000) as n")


def assert_rows_everywhere(cluster):
    cluster.settle()
    for node in cluster.nodes:
        assert node.value("select count(*) from t") == 1000


def empty(directory, keep=()):
    for path in Path(directory).iterdir():
        if path.name in keep:
            continue
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()


def lose_last_checkpoint(node):
    node.sql("checkpoint")
    (name, offset), = node.sql("select file_name, file_offset from pg_control_checkpoint(),"
                               " pg_walfile_name_offset(checkpoint_lsn)")
    node.kill_all()
    with open(f"{node.data}/pg_wal/{name}", "r+b") as file:
        file.seek(offset // PAGE * PAGE)
        file.write(bytes(PAGE))
    node.start()


def restore_as_printed(node, step):
    assert "not archived" in step["loses"]
    seen_everywhere(node, "no_primary", "wrong")
    assert step["command"] in node.cluster.cli("doctor", node=node, check=False).stdout
    node.cluster.cli(*shlex.split(step["command"])[1:], "--force", node=node)
    node.cluster.cli("restore", "finish", "--force", node=node)


def build_again(cluster, primary):
    """recovery.md#without-one. All agents are stopped."""
    for node in cluster.nodes:
        empty(node.raft, keep=["secrets"])
        partners = [other.file()["raft"]["self_addr"] for other in cluster.nodes if other is not node]
        node.edit({"raft": {"initial_primary": primary.name, "partner_addrs": partners}})
    for node in cluster.nodes:
        node.start()
    assert cluster.wait_primary() is primary


def test_a_lone_bad_checkpoint_without_backups(make_cluster):
    cluster = init_cluster(make_cluster, 1)
    (node,) = cluster.nodes
    fill(node)
    lose_last_checkpoint(node)
    assert "recovery.md#without-a-backup" in advised(node, "repair", "reset_wal")["reset_wal"]["command"]
    node.stop()
    run([f"{bin_dir()}/pg_resetwal", "-f", node.data])
    Path(node.data, "standby.signal").unlink(missing_ok=True)
    run([f"{bin_dir()}/postgres", "--single", "-D", node.data, "postgres"], input="")
    node.start()
    assert_rows_everywhere(cluster)


def test_a_lone_member_with_backups(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    fill(node)
    archive(cluster)
    node.prevent_start()
    node.kill_postmaster()
    step = advised(node, "repair", "start_over")["repair"]  # its data is intact, so no restore is advised
    assert step["command"] == "systemctl restart pgquorum"
    os.remove(f"{node.data}/pg_notify")
    cluster.make_directory(f"{node.data}/pg_notify")
    node.stop()
    node.start()
    assert_rows_everywhere(cluster)

    lose_last_checkpoint(node)
    restore_as_printed(node, advised(node, "repair", "restore", "reset_wal")["restore"])
    assert_rows_everywhere(cluster)


def test_every_data_directory_is_empty(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    fill(cluster.primary())
    archive(cluster)
    first, second, last = cluster.nodes
    for node in cluster.nodes:
        node.kill_all()
    for node in cluster.nodes:
        empty(node.data)
    first.start()
    second.start()
    advised(first, "start", "mount_data", "start_over")  # the last one may still have data
    last.start()
    restore_as_printed(first, advised(first, "mount_data", "restore")["restore"])
    assert_rows_everywhere(cluster)


def test_every_raft_directory_is_lost_and_then_an_upgrade_by_hand(make_cluster):
    """pg_upgrade gives the data another system identifier also within one version."""
    cluster = backed_up_cluster(make_cluster)
    primary, standbys = cluster.primary(), cluster.standbys()
    fill(primary)
    for node in (primary, *standbys):
        node.kill_all()
        empty(node.raft)
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        assert "recovery.md#every-raft-directory-is-lost" in advised(node, "rebuild")["rebuild"]["command"]
    assert [node for node in cluster.nodes if not os.path.exists(f"{node.data}/standby.signal")] == [primary]
    for node in cluster.nodes:
        node.stop()
    build_again(cluster, primary)
    assert_rows_everywhere(cluster)

    for node in (*standbys, primary):
        node.stop()
    new, old = f"{primary.data}.new", f"{primary.data}.old"
    run([f"{bin_dir()}/initdb", "-D", new, "-U", "postgres", "--data-checksums", "--encoding=UTF8", "--locale=C.UTF-8"])
    run([f"{bin_dir()}/pg_upgrade", "-b", bin_dir(), "-B", bin_dir(), "-d", primary.data, "-D", new, "-U", "postgres"],
        cwd=primary.directory)
    os.rename(primary.data, old)
    os.rename(new, primary.data)
    for node in cluster.nodes:
        node.start()
    steps = advised(primary, "mount_data", "keep_upgrade", "failover")
    assert "upgrade/major.md" in steps["keep_upgrade"]["command"]
    assert f"pg_upgrade on {primary}: the cluster stays on PostgreSQL" in steps["failover"]["loses"]
    seen_everywhere(primary, "data_foreign", "wrong", primary, "upgraded by hand")
    for node in cluster.nodes:
        node.stop()
    run(["cp", f"{old}/patroni.dynamic.json", primary.data])
    for node in standbys:
        os.rename(node.data, f"{node.data}.old")
    build_again(cluster, primary)
    assert_rows_everywhere(cluster)


def test_the_upgraded_data_is_lost_before_the_finish(make_cluster):
    cluster = old_cluster(make_cluster, 15)
    fill(cluster.primary())
    upgrade(cluster, *to(17), "--yes")
    keeper = keeper_of(cluster)
    upgraded = [node for node in cluster.nodes if node is not keeper]
    for node in upgraded:
        node.kill_all()
    for node in upgraded:
        empty(node.data)
        node.start()
    assert advised(keeper, "mount_data", "end_upgrade")["end_upgrade"]["command"] == "pgquorum upgrade status"
    assert "upgrade rollback" in upgrade(cluster, "status").stdout
    assert upgrade(cluster, "finish", "--yes", check=False).returncode != 0  # it would delete the last copy
    upgrade(cluster, "rollback", "--yes")
    assert assert_version(cluster, 15) is keeper
    assert_rows_everywhere(cluster)
