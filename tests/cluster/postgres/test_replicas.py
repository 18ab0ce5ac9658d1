"""Where standbys come from and whom they follow: clonefrom, replicatefrom, nostream, methods of the operator's own
(acceptance 2, 3 and 6)."""

import os
import shutil
from glob import glob

import pytest

from lab import processes
from lab.features.configuration import configure
from lab.features.major_upgrade import lose_data_in_upgrade
from lab.features.replicas import NO_VOTE, archiving, arrives, follows
from lab.features.scripts import script
from lab.features.synchronous import wait_standbys
from lab.plain_postgres import bin_dir
from lab.processes import run_user, wait_for


def copy_if_there(source, target):
    """A running server and its agent remove and rename files meanwhile."""
    try:
        shutil.copy2(source, target)
    except FileNotFoundError:
        pass


def test_cascade(make_cluster):
    """Acceptance 2.1: copied from the member tagged clonefrom, streaming from the one that is named; from the leader while
    that one is away."""
    cluster = make_cluster(size=1).start()
    leader = cluster.wait_healthy()
    middle = cluster.add_node("n2", tags={"clonefrom": True}, **NO_VOTE)
    middle.start()
    cluster.wait_healthy()
    marker = os.path.join(middle.data, "marker of n2")
    open(marker, "w", encoding="utf-8").close()
    cluster.give(marker)

    last = cluster.add_node("n3", tags={"replicatefrom": "n2"}, **NO_VOTE)
    last.start()
    follows(last, middle)
    assert os.path.exists(os.path.join(last.data, "marker of n2")), last.log()
    arrives(leader, last, "through n2")
    wait_for(lambda: "n2" in cluster.cli("topology").stdout, "the topology")

    assert middle.stop() == 0
    follows(last, leader)
    arrives(leader, last, "past n2")
    middle.start()
    follows(last, middle)
    wait_for(
        lambda: leader.sql("select application_name from pg_stat_replication") == [("n2",)], "the leader to serve n2 only"
    )


def test_cascade_from_one_that_may_not_lead(make_cluster):
    """It makes the slot of its follower, too."""
    cluster = make_cluster(size=1).start()
    cluster.wait_healthy()
    middle = cluster.add_node("n2", tags={"nofailover": True}, **NO_VOTE)
    last = cluster.add_node("n3", tags={"replicatefrom": "n2"}, **NO_VOTE)
    middle.start()
    last.start()
    wait_for(lambda: middle.value("SELECT active FROM pg_replication_slots WHERE slot_name = 'n3'"), "n3 to follow n2", 120)


def test_limits_raised_on_the_primary_first(make_cluster):
    """PostgreSQL stops replaying where they are lower; a restart raises them."""
    cluster = make_cluster().start()
    leader = cluster.wait_healthy()
    standby = cluster.standbys()[0]
    cluster.patch({"postgresql": {"parameters": {"max_connections": 150}}})
    wait_for(lambda: leader.rest("/patroni")[1].get("pending_restart"), "the restart to be asked for")
    assert leader.rest("/restart", "POST", {}, timeout=60)[0] == 200
    wait_for(lambda: standby.value("SHOW max_connections") == "150", "the standby to be restarted")
    assert cluster.wait_healthy() is leader
    assert not standby.value("SELECT pg_is_wal_replay_paused()")

    # Lowered, it is the other way round: a standby keeps the old value until the primary has restarted.
    def pending():
        return standby.rest("/patroni")[1].get("pending_restart_reason")

    cluster.patch({"postgresql": {"parameters": {"max_connections": 120}}})
    wait_for(lambda: pending() == {"max_connections": {"old_value": "150", "new_value": "120"}}, "what is held back")
    assert standby.rest("/restart", "POST", {}, timeout=60)[0] == 200
    wait_for(pending, "it to be held back still")
    assert standby.value("SHOW max_connections") == "150"
    assert leader.rest("/restart", "POST", {}, timeout=60)[0] == 200
    cluster.wait_healthy()
    cluster.wait_caught_up()
    assert standby.rest("/restart", "POST", {}, timeout=60)[0] == 200
    wait_for(lambda: pending() is None, "nothing to be held back")
    assert standby.value("SHOW max_connections") == "120"


def test_archive_only(make_cluster):
    """Acceptance 6.1: nostream."""
    cluster = make_cluster(size=1)
    leader = cluster.nodes[0]
    leader.extra = {"postgresql": {"parameters": archiving(cluster)}}
    leader.write_config()
    cluster.start()
    cluster.wait_healthy()
    node = cluster.add_node("n2", tags={"nostream": True}, postgresql={"parameters": archiving(cluster)}, **NO_VOTE)
    node.start()
    wait_for(lambda: cluster.members()["n2"]["state"] == "in archive recovery", "n2 to restore from the archive")
    arrives(leader, node, "from the archive")
    assert node.sql("select 1 from pg_stat_wal_receiver") == []
    assert leader.sql("select 1 from pg_stat_replication where state <> 'startup'") == []


def test_rewind_with_archived_wal(make_cluster):
    """The WAL around the divergence is only in the archive, and the agent has never asked the server that had it."""
    cluster = make_cluster()
    parameters = archiving(cluster)
    for node in cluster.nodes:
        node.extra = {"postgresql": {"parameters": parameters}}
        node.write_config()
    cluster.start()
    leader = cluster.wait_healthy()
    cluster.wait_caught_up()
    processes.freeze(lambda: leader.backends("walsender"))
    leader.sql("create table filler (i int)")
    for _ in range(3):
        leader.sql("insert into filler values (1)")
        last = leader.value("select pg_walfile_name(pg_switch_wal())")
    leader.sql("create table diverged as select generate_series(1, 1000) as a")  # not archived: nobody has heard of it
    leader.sql("checkpoint")
    archive = os.path.join(cluster.directory, "archive")
    wait_for(lambda: os.path.exists(os.path.join(archive, last)), f"{last} in the archive")
    same_data = leader.watch_data()
    leader.kill_all()
    for name in os.listdir(archive):
        if name <= last and os.path.exists(os.path.join(leader.data, "pg_wal", name)):
            os.unlink(os.path.join(leader.data, "pg_wal", name))
    cluster.wait_primary(other_than=leader)
    leader.start()
    cluster.wait_healthy()
    assert leader.value("select to_regclass('diverged') is null"), "the diverged table is gone"
    assert same_data(), "rewound, not cloned"


def test_rewind_without_the_former_archive(make_cluster):
    """restore_command was removed while the server that had it was down: pg_rewind is not told to use it."""
    cluster = make_cluster(size=2)
    for node in cluster.nodes:
        node.extra = {"postgresql": {"parameters": {"restore_command": "false"}}}
        node.write_config()
    cluster.start()
    leader = cluster.wait_healthy()
    (other,) = cluster.standbys()
    cluster.wait_caught_up()
    cluster.cli("pause", "--wait")
    processes.freeze(lambda: leader.backends("walsender"))
    leader.sql("create table diverged as select 1 as a")
    processes.kill(leader.postgres_pids)
    wait_for(lambda: leader.rest("/state")[1]["lock"]["phase"] == "free", "the lock to be free")
    cluster.cli("failover", "--candidate", other.name, "--force")
    cluster.wait_primary(other_than=leader)
    leader.extra = {}
    leader.write_config()
    assert leader.rest("/reload", "POST", {})[0] == 202
    cluster.cli("resume", "--wait")
    cluster.wait_healthy()
    assert leader.value("select to_regclass('diverged') is null")
    assert f"running pg_rewind from {other}" in leader.log()


@pytest.mark.parametrize("released", [True, False])
def test_synchronous_standby_is_not_restored_from_an_older_backup(cluster, released):
    """In strict mode the last synchronous standby stays listed, and would be promoted with whatever it has."""
    primary, standby, other = cluster.nodes
    backup, used = (os.path.join(cluster.directory, name) for name in ("backup", "used"))
    login = primary.settings()["postgresql"]["authentication"]["replication"]
    source = f"host={primary.address} port={primary.pg_port} user={login['username']} password='{login['password']}'"
    processes.run([f"{bin_dir()}/pg_basebackup", "-cfast", "-D", backup, "-d", source])
    command = script(cluster, "restore", f"touch {used}\ncp -a {backup}/. {standby.data}\n")
    standby.edit({"postgresql": {"create_replica_methods": ["old"], "old": {"command": command}}})
    configure(cluster, "-s", "synchronous_mode_strict=true", "-s", "loop_wait=2")
    if not released:
        other.edit({"tags": {"nosync": True}})
        wait_standbys(cluster, 1)
    cluster.cli("reinit", standby.name, "--force", "--wait", node=primary)
    arrives(primary, standby, "after the copy")
    assert os.path.exists(used) == released


def test_methods_in_order(make_cluster):
    """The first one fails, the second makes the copy, the third is not needed."""
    cluster = make_cluster(size=1).start()
    leader = cluster.wait_healthy()
    seen = os.path.join(cluster.directory, "seen")
    copy = script(
        cluster,
        "copy",
        f'for word; do echo "$word" >> {seen}; case $word in --datadir=*) d=${{word#*=}};; --connstring=*) c=${{word#*=}};; esac; done\n'
        f'exec {bin_dir()}/pg_basebackup -D "$d" -d "$c" -X stream -c fast\n',
    )
    methods = {
        "create_replica_methods": ["torn", "mine", "basebackup"],
        "torn": {"command": "/bin/false"},
        "mine": {"command": copy, "level": 3, "quick": True},
        "basebackup": ["no-such-option"],
    }
    node = cluster.add_node("n2", postgresql=methods, **NO_VOTE)
    node.start()
    cluster.wait_healthy()
    arrives(leader, node, "copied by hand")
    with open(seen, encoding="utf-8") as file:
        words = file.read().splitlines()
    assert {"--level=3", "--quick=true", "--scope=demo", "--role=replica", f"--datadir={node.data}"} <= set(words)
    assert "clone failed" in node.log() and "password" not in "".join(words)
    source = next(word for word in words if word.startswith("--connstring="))
    assert "keepalives_idle=5 " in source and "tcp_user_timeout=20000" in source  # its host may vanish

    # keep_data: it finds what was there.
    again = script(cluster, "again", f'test -e {node.data}/PG_VERSION\nrm -r {node.data}/*\necho kept >> {seen}\nexec {copy} "$@"\n')
    node.extra["postgresql"]["mine"] = {"command": again, "keep_data": True}
    node.extra["postgresql"]["create_replica_methods"] = ["mine"]
    node.write_config()
    assert node.rest("/reload", "POST", {})[0] == 202
    wait_for(lambda: "reloaded the configuration" in node.log(), "the reload")
    assert cluster.cli("reinit", "demo", "n2", "--force", "--wait").returncode == 0
    cluster.wait_healthy()
    with open(seen, encoding="utf-8") as file:
        assert "kept" in file.read().splitlines()


def test_failed_methods_leave_the_old_data(make_cluster):
    """It is put aside after the method with keep_data. What the next method leaves must not take its place."""
    cluster = make_cluster(size=1).start()
    cluster.wait_healthy()
    node = cluster.add_node("n2", **NO_VOTE)
    node.start()
    cluster.wait_healthy()
    torn = script(cluster, "torn", f"touch {node.data}/torn\nexit 1\n")
    node.extra["postgresql"] = {"create_replica_methods": ["delta", "torn", "torn"], "torn": {"command": torn},
                                "delta": {"command": "/bin/false", "keep_data": True}}
    node.write_config()
    assert node.rest("/reload", "POST", {})[0] == 202
    wait_for(lambda: "reloaded the configuration" in node.log(), "the reload")
    cluster.cli("reinit", "demo", "n2", "--force")
    wait_for(lambda: node.log().count("clone failed") >= 3, "all three methods to fail")
    assert os.path.exists(f"{node.data}.pgquorum-old/global/pg_control")


@pytest.mark.parametrize("in_upgrade", [False, True], ids=["alone", "beside-an-upgrade"])
def test_restore_without_leader(make_cluster, in_upgrade):
    """All data is lost, a backup and the archive are left: a method with no_leader brings the cluster back."""
    cluster = make_cluster(size=1)
    node = cluster.nodes[0]
    backup = os.path.join(cluster.directory, "backup")
    restore = script(cluster, "restore", f"test $# = 0 || exit 1\nrmdir {node.data}\ncp -a {backup} {node.data}\n")
    node.extra = {
        "postgresql": {
            "parameters": archiving(cluster),
            "create_replica_methods": ["basebackup", "backup"],
            "backup": {"command": restore, "no_leader": True, "no_params": True},
        }
    }
    node.write_config()
    cluster.start()
    cluster.wait_healthy()
    node.sql("create table kept as select 'before the backup' as a")
    # As a tool would do it that reads files: not through pg_basebackup of the agent.
    connection = node.connect()
    with connection.cursor() as cursor:
        cursor.execute("select pg_backup_start('test', true)")
        unwanted = shutil.ignore_patterns("postmaster.*", "pg_wal")
        shutil.copytree(node.data, backup, symlinks=True, ignore=unwanted, copy_function=copy_if_there)
        os.makedirs(os.path.join(backup, "pg_wal", "archive_status"))
        cursor.execute("select labelfile from pg_backup_stop(false)")
        with open(os.path.join(backup, "backup_label"), "w", encoding="utf-8") as file:
            file.write(cursor.fetchone()[0])
    connection.close()
    if run_user():
        for path, _, files in os.walk(backup):
            for name in ["", *files]:
                shutil.chown(os.path.join(path, name), run_user(), run_user())
    node.sql("insert into kept values ('after it')")
    assert node.stop() == 0  # archives everything
    if in_upgrade:
        lose_data_in_upgrade(cluster, node)
    else:
        shutil.rmtree(node.data)

    node.start()
    wait_for(lambda: "trying to bootstrap (without leader)" in node.log(), "the restore to begin")
    cluster.wait_healthy()
    assert node.sql("select a from kept order by a") == [("after it",), ("before the backup",)]
    assert bool(glob(f"{node.data}.salvage-upgrade-*/data/base")) == in_upgrade
    assert not os.path.exists(f"{node.data}.upgrade/unresolved"), "the next start would take the new data for lent"
