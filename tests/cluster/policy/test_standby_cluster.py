"""A cluster that follows another one, becomes independent, and follows again (acceptance 9)."""

import os
import shutil
import subprocess
from contextlib import closing
from itertools import accumulate
from pathlib import Path
from urllib.parse import quote

import pytest

from lab.cluster import PASSWORD
from lab.features.procedures import terminal
from lab.features.replicas import CALLER, ROLES, archiving, arrives, follows, leads, receivers_frozen
from lab.features.scripts import sql
from lab.features.slots import LOGICAL, slots
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.ports import free_ports
from lab.processes import kill, run, wait_for


@pytest.fixture
def remote(make_cluster):
    """Three nodes, not started, that are to follow a PostgreSQL elsewhere."""
    port = free_ports(1)[0]
    section = {"host": "127.0.0.1", "port": port, "primary_slot_name": "pm_1"}
    kept = {
        "archive": {"type": "physical"},
        "here": {"type": "physical", "cluster_type": "standby"},
        "there": {"type": "physical", "cluster_type": "primary"},
        "cdc": {"type": "logical", "database": "postgres", "plugin": "test_decoding"},
    }
    dcs = {"standby_cluster": section, "synchronous_mode": True, "slots": kept, "postgresql": LOGICAL["postgresql"]}
    cluster = make_cluster(scope="second", dcs=dcs)
    plain = PlainPostgres(os.path.join(cluster.directory, "remote"), port)
    plain.create()
    plain.start("wal_log_hints=on")
    sql(
        plain,
        "select pg_create_physical_replication_slot('pm_1')",
        *ROLES,
        "create table words (a text)",
    )
    plain.pg_port = port
    yield cluster, plain
    plain.close()


def declared(node, names):
    """Of the declared slots the node has exactly these."""
    wait_for(lambda: set(slots(node)) & {"archive", "here", "there", "cdc"} == names, f"{names} on {node}")


def word(plain, node, text):
    sql(plain, f"insert into words values ('{text}')")
    wait_for(lambda: node.sql("select 1 from words where a = %s", text), f"{text!r} on {node}")


def read(server):
    with closing(server.connect()) as connection, connection.cursor() as cursor:
        cursor.execute("select a from words")
        return [a for (a,) in cursor.fetchall()]


def test_standby_cluster(remote):
    cluster, plain = remote
    log = os.path.join(cluster.directory, "callbacks")
    for node in cluster.nodes:
        callbacks = {name: f"sh -c 'echo {node} $0 $1 $2 >> {log}'" for name in ("on_start", "on_role_change")}
        node.extra = {"restapi": CALLER, "postgresql": {"callbacks": callbacks}}
        node.write_config()
    cluster.start()
    leader = leads(cluster)
    others = [node for node in cluster.nodes if node is not leader]
    follows(leader, plain)
    for node in others:
        follows(node, leader)
        word(plain, node, f"one on {node}")
    assert leader.status("/primary") == 503 and others[0].status("/replica") == 200
    assert leader.rest("/patroni")[1]["role"] == "standby_leader"
    assert cluster.members()[leader.name]["role"] == "standby_leader"
    assert "Standby Leader" in cluster.cli("list").stdout
    uri = cluster.cli("dsn", "-f", "uri", "--username", "postgres").stdout.strip()
    assert run(["psql", "-XAtc", "select pg_is_in_recovery()", f"{uri}&password={quote(PASSWORD)}"]).stdout == "t\n"
    with plain.connect() as connection, connection.cursor() as cursor:
        cursor.execute("select active from pg_replication_slots where slot_name = 'pm_1'")
        assert cursor.fetchone() == (True,)
    assert leader.value("show synchronous_standby_names") == "", "nothing is acknowledged here"

    # Nobody reads from the others' copies of a slot: they must not keep WAL for ever.
    for node in cluster.nodes:
        declared(node, {"archive", "here"})
    word(plain, leader, "behind the slots")
    leader.sql("select pg_replication_slot_advance('archive', pg_last_wal_replay_lsn())")
    position = slots(leader, "restart_lsn::text")["archive"]
    for node in others:
        wait_for(lambda: slots(node, "restart_lsn::text")["archive"] == position, f"{position} on {node}")

    # Within it: nothing is stopped, two members change places.
    cluster.cli("switchover", "--force")
    second = leads(cluster, other_than=leader)
    follows(second, plain)
    follows(leader, second)
    word(plain, leader, "two")
    with open(log, encoding="utf-8") as file:
        assert f"{second} on_role_change standby_leader second" in file.read()

    # Its host is lost.
    second.kill_all()
    third = leads(cluster, other_than=second)
    follows(third, plain)
    second.start()
    follows(second, third)

    # Independent.
    cluster.cli("promote-cluster", "--force")
    cluster.wait_primary()
    primary = cluster.wait_healthy()
    assert primary.timeline() >= 2 and primary.value("show pgquorum.epoch")
    for node in cluster.standbys():
        arrives(primary, node, f"own on {node}")
    for node in cluster.nodes:
        declared(node, {"archive", "there", "cdc"})

    # And following again: what was written in between is not the other cluster's and goes, when that one answers. Of its
    # three hosts one is dead, and one a standby.
    with closing(PlainPostgres(os.path.join(cluster.directory, "mirror"), free_ports(1)[0])) as mirror:
        mirror.clone(plain)
        mirror.start()
        plain.stop()
        ports = f"{free_ports(1)[0]},{mirror.port},{plain.port}"
        where = ("--host", "127.0.0.1,127.0.0.1,localhost", "--port", ports, "--primary-slot-name", "pm_1")
        cluster.cli("demote-cluster", "--force", "--accept-data-loss", *where)
        fourth = leads(cluster)
        for node in cluster.nodes:
            wait_for(lambda: node.sql("select 1 from words where a like 'own%%'"), f"{node} to be read")
        assert fourth.value("select pg_is_in_recovery()")
        plain.start("wal_log_hints=on")
        for node in cluster.nodes:
            word(plain, node, f"four on {node}")
            assert not node.sql("select 1 from words where a like 'own%%'")
            declared(node, {"archive", "here"})


def test_moving_to_the_other_site_loses_no_commit(make_cluster):
    """The WAL stops arriving before the check, and between the check and the stop."""

    def start(**options):
        cluster = make_cluster(size=1, ttl=30, **options)
        cluster.nodes[0].extra = {"restapi": CALLER}
        cluster.nodes[0].write_config()
        return cluster.start()

    def refused(cluster, *words):
        result = cluster.cli(*words, "--force", check=False)
        assert result.returncode == 1, result.stdout
        return result.stderr

    first = start()
    old = first.wait_primary()
    second = start(scope="second", dcs={"standby_cluster": {"host": "127.0.0.1", "port": old.pg_port}})
    new = leads(second)
    arrives(old, new, "both")
    demote = ("demote-cluster", "--host", "127.0.0.1", "--port", str(new.pg_port))
    assert "cannot be compared" in refused(first, *demote[:-1], free_ports(1)[0])
    with receivers_frozen([new]):
        old.sql("insert into words values ('before the check')")
        assert "has not received all WAL. Nothing was changed" in refused(first, *demote)
    assert not old.value("select pg_is_in_recovery()")

    with terminal(old, *demote, stdin=subprocess.PIPE) as command:
        assert any("Are you sure" in said for said in accumulate(iter(lambda: command.stdout.read(1), "")))
        with receivers_frozen([new]):
            old.sql("select pg_terminate_backend(pid) from pg_stat_replication")
            old.sql("insert into words values ('after the check')")
            said = command.communicate("y\n", timeout=120)[0]
            assert command.returncode == 1 and "its last commits could be lost" in said, said
            assert "has not received all WAL" in refused(second, "promote-cluster")
    follows(new, old)
    assert "Warning" not in second.cli("promote-cluster", "--force").stderr
    arrives(second.wait_primary(), old, "moved")
    assert read(new) == read(old) == ["both", "before the check", "after the check", "moved"]

    second.cli("demote-cluster", "--force", "--host", "127.0.0.1", "--port", old.pg_port,
               "--application-name", "it's far")
    assert "Warning" not in first.cli("promote-cluster", "--force").stderr
    arrives(first.wait_primary(), new, "moved back")
    wait_for(lambda: old.sql("select application_name from pg_stat_replication") == [("it's far",)], "the given name")

    first.cli("edit-config", "--force", "--pg=default_transaction_read_only=on")
    wait_for(lambda: old.value("select true from pg_file_settings where name = 'default_transaction_read_only'"
                               " and applied and pg_conf_load_time() >= (pg_stat_file(sourcefile)).modification"),
             "the setting")
    assert "the other cluster accepts writes" in second.cli("promote-cluster", "--force").stderr


# What pg_rewind needs beside the login.
GRANTS = (
    "alter role rewind_user nosuperuser",
    "grant execute on function pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean), pg_read_binary_file(text),"
    " pg_read_binary_file(text, bigint, bigint, boolean) to rewind_user",
)


@pytest.mark.parametrize("grants", [(), GRANTS], ids=["superuser", "grants"])
def test_failover_of_the_remote_cluster(make_cluster, grants):
    """Behind this cluster, which is rewound then. Up to PostgreSQL 15 pg_rewind sees the new timeline only after a checkpoint
    there, which takes minutes if nobody asks for it."""
    ports = free_ports(2)
    section = {"host": "127.0.0.1,127.0.0.1", "port": ",".join(map(str, ports))}
    cluster = make_cluster(size=1, scope="second", dcs={"standby_cluster": section})
    node = cluster.nodes[0]
    first, second = (PlainPostgres(os.path.join(cluster.directory, f"remote{port}"), port) for port in ports)
    with closing(first), closing(second):
        first.create()
        first.start("wal_log_hints=on")
        sql(first, *ROLES, *grants, "create table words (a text)")
        second.clone(first)
        slowly = ("wal_log_hints=on", "checkpoint_timeout=1h", "bgwriter_lru_maxpages=0")
        second.start(*slowly)
        cluster.start()
        leads(cluster)
        word(first, node, "both")
        sql(first, "create table pages as select repeat('x', 1000) from generate_series(1, 10000)", "insert into words values ('all')")
        wait_for(lambda: len(read(second)) == 2, "the other one to have it")
        kill(second.pids)
        second.process.wait()
        word(first, node, "lost")
        kill(first.pids)
        second.start(*slowly)
        sql(second, "select pg_promote()")
        if grants:
            wait_for(lambda: "written no checkpoint since its promotion" in node.log(), "why it waits")
            assert read(node) == read(second) + ["lost"], "it can be read meanwhile"
            sql(second, "checkpoint")
        word(second, node, "after the failover")
        assert read(node) == read(second) == ["both", "all", "after the failover"]


def test_synchronous_set_of_before(make_cluster):
    """It is given up by whoever leads the standby cluster first, also when no primary was there any more: else only its
    members could lead after that one."""
    cluster = make_cluster(dcs={"synchronous_mode": True})
    for node in cluster.nodes:
        node.extra = {"restapi": CALLER}
        node.write_config()
    cluster.start()
    leader = cluster.wait_healthy()
    wait_for(lambda: leader.rest("/state")[1]["sync"]["sync_standby"], "the set")
    cluster.cli("pause", "--wait")
    leader.kill_postmaster()
    wait_for(lambda: leader.rest("/state")[1]["lock"]["phase"] == "free", "the lock to be free")
    where = ("-s", "standby_cluster.host=127.0.0.1", "-s", f"standby_cluster.port={free_ports(1)[0]}")  # nobody
    cluster.cli("edit-config", *where, "--force")
    assert leader.rest("/state")[1]["sync"]["sync_standby"]
    cluster.cli("resume", "--wait")
    leads(cluster)
    wait_for(lambda: not leader.rest("/state")[1].get("sync", {}).get("sync_standby"), "the set to be given up")


def test_founded_from_a_backup(make_cluster):
    """Nobody can be copied: the first node restores a backup, and the archive brings the rest."""
    cluster = make_cluster(size=2, scope="second")
    archive, backup = (os.path.join(cluster.directory, name) for name in ("archive", "backup"))
    cluster.make_directory(archive)
    plain = PlainPostgres(os.path.join(cluster.directory, "remote"), free_ports(1)[0])
    plain.create()
    try:
        plain.start("archive_mode=on", f"archive_command=cp %p {archive}/%f")
        sql(plain, *ROLES, "create table words (a text)")
        run([f"{bin_dir()}/pg_basebackup", "--no-sync", "-c", "fast", "-X", "none", "-D", backup, "-d", plain.dsn()])
        sql(plain, "insert into words values ('after the backup')")
        sql(plain, "select pg_switch_wal()")
        cluster.dcs["standby_cluster"] = {
            "restore_command": f"cp {archive}/%f %p",
            "create_replica_methods": ["backup"],
        }
        for node in cluster.nodes:
            command = f"sh -c 'rmdir {node.data} && cp -a {backup} {node.data}'"
            node.extra = {"postgresql": {"backup": {"command": command, "no_leader": True, "no_params": True}}}
            node.write_config()
        cluster.start()
        leader = leads(cluster)
        wait_for(lambda: leader.sql("select a from words") == [("after the backup",)], "what the archive has")
        (other,) = [node for node in cluster.nodes if node is not leader]
        wait_for(lambda: other.sql("select a from words") == [("after the backup",)], "the same on the other node")
    finally:
        plain.close()


def test_from_an_archive_only(make_cluster):
    """Acceptance 9.8 and 9.9: a running cluster becomes a standby that only restores, and is promoted again."""
    cluster = make_cluster(size=1)
    node = cluster.nodes[0]
    node.extra = {"restapi": CALLER, "postgresql": {"parameters": archiving(cluster)}}
    node.write_config()
    cluster.start()
    cluster.wait_healthy()
    node.sql("create table kept as select 1 as a")
    archive = os.path.join(cluster.directory, "archive")
    cluster.cli("demote-cluster", "--force", "--restore-command", f"cp {archive}/%f %p")
    assert node.status("/standby_leader") == 200 and node.status("/primary") == 503
    assert node.value("select pg_is_in_recovery()") and node.value("select a from kept") == 1
    wait_for(lambda: cluster.members()[node.name]["state"] == "in archive recovery", "the state")
    cluster.cli("promote-cluster", "--force")
    cluster.wait_primary()
    node.sql("insert into kept values (2)")
    wait_for(lambda: node.timeline() == 2, "a timeline of its own")


def test_switchover_after_two_failovers_of_the_remote_primary(remote):
    """The first one gives up WAL that this cluster's leader had at its grant, more than maximum_lag_on_failover."""
    cluster, plain = remote
    for node in cluster.nodes:
        node.extra = {"restapi": CALLER}
        node.write_config()
    cluster.start()

    def all_stream(timeline):
        wait_for(lambda: {(m.get("timeline"), m["state"]) for m in cluster.members().values()} == {
            (timeline, "streaming")}, f"all members to stream on timeline {timeline}")

    def switch_over(leader):
        cluster.cli("switchover", "--force")
        return leads(cluster, other_than=leader)

    leader = leads(cluster)
    all_stream(1)
    plain.stop()
    lagging = f"{plain.data}.lagging"
    run(["cp", "-a", plain.data, lagging])
    plain.start("wal_log_hints=on")
    sql(plain, "create table pages as select repeat('x', 1000) from generate_series(1, 3000)")
    for node in cluster.nodes:
        word(plain, node, f"lost on {node}")
    leader = switch_over(leader)
    all_stream(1)
    for timeline in (2, 3):
        plain.stop()
        if timeline == 2:
            shutil.rmtree(plain.data)
            os.rename(lagging, plain.data)
        Path(plain.data, "standby.signal").touch()
        plain.start("wal_log_hints=on")
        sql(plain, "select pg_promote()", "checkpoint")
        word(plain, leader, f"on {timeline}")
        all_stream(timeline)
    word(plain, switch_over(leader), "after")
