"""A database that was copied file by file survives a standby's crash (S145). If one member has more than two that
agree, nobody is blamed (S146), and `reinit` keeps the files that differ (S147)."""

import contextlib
import os
import shutil
from pathlib import Path

import pytest

from lab.features.configuration import add_tablespace, configure
from lab.features.damaged_pages import (PAGE, codes, compare_files, file_of, fill, scrub, shorten, standbys,
                                        wait_replayed, zero)
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.major_upgrade import old_cluster
from lab.host import init_cluster
from lab.processes import Timeout, wait_for
from lab.sql import query

ROWS = 5000
REDO = "select redo_lsn from pg_control_checkpoint()"
RIGHT = "select count(*) from orders where price = 100"


def create_shop(cluster):
    """A database that no member's crash recovery would touch."""
    primary = cluster.primary()
    primary.sql("create database shop")
    query(primary.dsn(dbname="shop"), f"create table orders as select generate_series(1, {ROWS}) id, 100 price",
          "vacuum (freeze, analyze)", "checkpoint")
    cluster.new_table()
    cluster.wait_caught_up()
    for standby in standbys(cluster):
        query(standby.dsn(), "checkpoint")


def copy_shop(primary, name="copy"):
    strategy = "strategy file_copy" if int(primary.value("show server_version_num")) >= 150000 else ""
    query(primary.dsn(), f"create database {name} template shop {strategy}")


def change_shop(primary):
    """The replay of a further copy writes the changed pages to a standby's disk, as a small cache would."""
    query(primary.dsn(dbname="shop"), "update orders set price = 0")
    copy_shop(primary, "later")


def right_rows(node, database="copy"):
    return wait_for(lambda: query(node.dsn(dbname=database), RIGHT), f"an answer of {node}")[0][0]


def crash(cluster, standby):
    wait_replayed(cluster, standby)
    standby.kill_all()
    standby.start()
    cluster.settle()
    cluster.wait_caught_up()


def wait_restartpoint(primary, standby):
    redo = primary.value(REDO)
    with contextlib.suppress(Timeout):  # a mutant must fail an assertion
        wait_for(lambda: standby.value(REDO) == redo, f"a restartpoint of {standby}")
    assert standby.value(REDO) == redo


def kept(node):
    tops = Path(node.data).parent.glob(f"{Path(node.data).name}.pgquorum-files-*")
    return {str(path.relative_to(top)): path.read_bytes() for top in tops for path in top.glob("base/*/*")}


def contents(node, path):
    return {str(path.relative_to(node.data)): path.read_bytes()}


def advice(node, code):
    return " ".join(row["advice"] for row in node.rest("/findings")[1]["findings"] if row["code"] == code)


@pytest.mark.parametrize("version", [12, 15])
def test_a_copied_database_survives_a_standbys_crash(make_cluster, version):
    cluster = old_cluster(make_cluster, version, size=2, witness=True)
    primary, (standby,) = cluster.primary(), standbys(cluster)
    create_shop(cluster)
    copy_shop(primary)
    wait_restartpoint(primary, standby)
    change_shop(primary)
    crash(cluster, standby)
    assert right_rows(standby) == ROWS


def test_a_database_that_was_moved_while_the_agent_was_down_survives_a_crash(make_cluster):
    cluster = old_cluster(make_cluster, 18, size=2, witness=True)
    add_tablespace(cluster, "second")
    primary, (standby,) = cluster.primary(), standbys(cluster)
    create_shop(cluster)
    standby.kill_agent()
    query(primary.dsn(), "alter database shop set tablespace second")
    wait_replayed(cluster, standby)
    standby.start()
    wait_restartpoint(primary, standby)
    crash(cluster, standby)
    assert right_rows(standby, "shop") == ROWS


def test_no_restartpoint_without_a_new_database(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    primary, (standby,) = cluster.primary(), standbys(cluster)
    create_shop(cluster)
    redo = standby.value(REDO)
    standby.kill_agent()
    query(primary.dsn(), "checkpoint")
    wait_replayed(cluster, standby)
    standby.start()
    cluster.settle()
    for _ in range(3):  # each is a further status query of the new agent
        cluster.new_table()
        lsn = primary.value("select pg_current_wal_lsn() - '0/0'")
        wait_for(lambda lsn=lsn: standby.rest("/patroni")[1]["xlog"]["replayed_location"] >= lsn, "its next status")
    assert standby.value(REDO) == redo != primary.value(REDO)


def test_a_wrong_copy_that_is_longer_blames_nobody(make_cluster):
    cluster = init_cluster(make_cluster)
    primary, (wrong, other) = cluster.primary(), standbys(cluster)
    create_shop(cluster)
    wrong.kill_agent()
    copy_shop(primary)
    change_shop(primary)
    crash(cluster, wrong)
    assert right_rows(wrong) < ROWS
    compare_files(primary)
    seen_everywhere(other, "members_disagree", "wrong", wrong, "table public.orders in database copy")
    assert advice(other, "members_disagree").startswith("compare the rows")
    said = scrub(cluster, succeeds=False)
    assert "the members disagree" in said and "is clean" not in said and "lacks" not in said, said
    assert not {code for code, _ in codes(other)} & {"pages_missing", "no_clean_member", "files_uncompared"}

    file = query(wrong.dsn(dbname="copy"), "select pg_relation_filepath('orders')")[0][0]
    assert "first keeps its files" in cluster.cli("reinit", wrong.name, "--wait", input="y\n").stdout
    assert file in kept(wrong)
    cluster.settle()
    scrub(cluster)
    gone_everywhere(other, "members_disagree")
    assert [right_rows(node) for node in cluster.nodes] == [ROWS] * 3


def test_the_member_that_has_more_is_not_preferred_and_keeps_its_data(make_cluster):
    """Here the primary and one standby are wrong. That stays open when one of the two is away."""
    cluster = init_cluster(make_cluster, options=("--ttl", "10"))
    configure(cluster, "-s", "scrub_every=0")
    fill(cluster)
    primary, (agreeing, longer) = cluster.primary(), sorted(standbys(cluster), key=lambda node: node.name)
    same_data, pages = longer.watch_data(), file_of(longer).read_bytes()
    shorten(agreeing)
    shorten(primary)
    compare_files(primary)
    seen_everywhere(longer, "members_disagree", "wrong", longer, "table public.cold")
    wait_for(lambda: "disputes" in Path(agreeing.raft, "page-damage.json").read_text(), "the second member's record")
    cluster.cli("switchover", "--force")
    assert cluster.settle() is agreeing  # by its name
    primary.stop()
    said = scrub(cluster, succeeds=False, node=agreeing)
    assert "the members disagree" in said and "lacks" not in said, said
    assert same_data() and file_of(longer).read_bytes() == pages


def test_a_member_that_lacks_what_two_others_have_keeps_its_files(make_cluster):
    cluster = init_cluster(make_cluster)
    primary, (lacking, other) = cluster.primary(), standbys(cluster)
    tables = [f"more_than_a_finding_names_{number}" for number in range(5)]
    for table in tables:
        primary.sql(f"create table {table} with (autovacuum_enabled = off) as select generate_series(1, 2000)")
    fill(cluster)
    differing = {}
    for table in tables:
        shorten(lacking, table)
        differing.update(contents(lacking, file_of(lacking, table)))
    compare_files(lacking)
    seen_everywhere(primary, "pages_missing", "wrong", lacking)
    assert f"member {lacking} lacks part of the data" in scrub(cluster, succeeds=False)
    assert "pgquorum reinit" in advice(primary, "pages_missing") and not advice(primary, "members_disagree")
    cluster.cli("reinit", lacking.name, "--force", "--wait")
    assert kept(lacking) == differing
    seen_everywhere(primary, "files_kept", "note", lacking, "5 file(s) that differed")

    cluster.settle()
    zero(primary, "cold_pkey")
    assert f"member {primary} lacks part of the data" in scrub(cluster, succeeds=False)
    whole = contents(other, file_of(other, "cold_pkey"))
    cluster.cli("reinit", other.name, "--force", "--wait")
    assert kept(other) == whole


def test_reinit_without_room_asks(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    fill(cluster)
    primary, (standby,) = cluster.primary(), standbys(cluster)
    shorten(primary)
    compare_files(primary)
    seen_everywhere(standby, "pages_missing", "wrong", primary)
    own, same_data = file_of(standby), standby.watch_data()
    os.truncate(own, 2 * shutil.disk_usage(own).total // PAGE * PAGE)  # a hole, which a copy would fill
    declined = cluster.cli("reinit", standby.name, input="y\nn\n", check=False)
    assert declined.returncode == 1 and "No space left on device" in declined.stdout, declined
    assert "reinitialize anyway?" in declined.stdout + declined.stderr
    cluster.settle()
    assert same_data()
    cluster.cli("reinit", standby.name, "--force", "--wait")
    assert not same_data() and not kept(standby)
