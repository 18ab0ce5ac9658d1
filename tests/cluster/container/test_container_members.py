"""`pgquorum container`: a cluster from variables alone."""

import os
import signal
import subprocess
from pathlib import Path

import psycopg2
import pytest

from lab.backends.containers import (NSS_WRAPPER, PROGRAM, SHARED, UID, Containers, needs_namespaces, settled_three,
                                     wait_logged)
from lab.plain_postgres import bin_dir, cluster_state, major
from lab.postgres_versions import programs_of
from lab.processes import wait_for

pytestmark = needs_namespaces


def agent_of(node):
    """The process that has locked the Raft directory."""
    lock = os.stat(f"{node.raft}/lock").st_ino
    holders = [line.split() for line in Path("/proc/locks").read_text().splitlines()]
    return next(int(words[4]) for words in holders if words[5].endswith(f":{lock}"))


def test_what_was_mounted_for_the_postgres_image(make_cluster):
    cluster = make_cluster(kind=Containers, size=1)
    (node,) = cluster.nodes
    home, other = "/var/lib/postgresql", Path(node.directory, "other")
    other.mkdir()
    other.chmod(0o770)

    def refused(words, **variables):
        node.environ, before = variables, sorted([*node.volume.rglob("*"), *other.rglob("*")])
        node.start()
        assert node.wait_exit() in (1, 2) and words in node.log(), node.log()
        assert sorted([*node.volume.rglob("*"), *other.rglob("*")]) == before

    refused("/srv/data would not be used", PGDATA="/srv/data")
    refused(f"{home}/data would not be used", OTHER_MOUNT=f"{home}/data")
    refused(f"{home} would not be used", OTHER_MOUNT=home)
    for mount in (f"{home}/18/docker", f"{home}/any path/at/all"):
        refused(f"{mount} would not be used", OTHER_MOUNT=mount)
    refused(f"{home}/data would not be used", OTHER_MOUNT=f"{home}/data", PGQUORUM_POSTGRESQL_DATA_DIR=f"{home}/data2")
    refused(f"{home}/data would not be used", OTHER_MOUNT=f"{home}/data", PGQUORUM_VOLUME="/on/no/mount")
    for top, folder, variables in ((other, "", {"OTHER_MOUNT": f"{home}/data", "PGQUORUM_VOLUME": f"{home}/data"}),
                                   (other, "18/docker", {"OTHER_MOUNT": home, "PGQUORUM_VOLUME": "/var/lib/pgquorum"}),
                                   (other, "", {"OTHER_MOUNT": f"{home}/18/docker"}),
                                   (node.volume, "pgdata", {})):
        (top / folder).mkdir(parents=True, exist_ok=True)
        (top / folder / "PG_VERSION").write_text("15\n")
        refused("shows that a database is mounted", **variables)
        (top / folder / "PG_VERSION").unlink()

    node.environ = {"OTHER_MOUNT": f"{home}/data", "PGDATA": f"{home}/data", "PGQUORUM_VOLUME": f"{home}/data"}
    node.start()
    wait_for(node.healthy, "the primary in the named volume")
    assert node.stop() == 0 and (other / "data/PG_VERSION").exists() and not Path(node.data).exists()

    node.environ = {"OTHER_MOUNT": f"{home}-backups"}
    node.start()
    wait_for(node.healthy, "a primary in the usual volume")
    assert node.stop() == 0
    node.environ = {"OTHER_MOUNT": f"{home}/data", "PGDATA": f"{home}/data"}
    node.start()
    wait_for(node.healthy, "the existing member")
    assert f"{home}/data is not used: this member's data is in /var/lib/pgquorum" in node.log()
    assert node.stop() == 0
    node.environ = {"OTHER_MOUNT": f"{home}/18/docker"}
    node.start()
    wait_for(node.healthy, "the existing member")
    assert f"{home}/18/docker is not used" in node.log()


@pytest.mark.skipif(not NSS_WRAPPER, reason="libnss-wrapper is not installed")
def test_bad_variables_and_a_user_without_a_name(make_cluster):
    cluster = make_cluster(kind=Containers, size=1, POSTGRES_USER="owner")
    (node,) = cluster.nodes

    def refused(words, **variables):
        node.environ = variables
        node.start()
        assert node.wait_exit() in (1, 2) and words in node.log(), node.log()

    refused("does not list this member", PGQUORUM_NAME="other")
    refused("names n1 twice", PGQUORUM_MEMBERS="n1.a,n1.b")
    refused("without a port", PGQUORUM_MEMBERS="n1:7008")
    refused("at least 32", PGQUORUM_SECRET="too short for this")
    refused("at least 32", PGQUORUM_SECRET="abc123" * 6)
    refused("at least 32", PGQUORUM_SECRET="change-me-to-a-long-and-random-text")
    refused("cannot read", PGQUORUM_SECRET_FILE="/missing")
    refused("set POSTGRES_PASSWORD", POSTGRES_PASSWORD="")
    refused("PGQUORUM_SECRET has a byte order mark", PGQUORUM_SECRET="\ufeffand is too short")
    refused("reserved", POSTGRES_USER="replicator")
    refused("POSTGRES_INITDB_ARGS", POSTGRES_INITDB_ARGS="-E LATIN1")
    refused("PGQUORUM_SETTINGS", PGQUORUM_SETTINGS="[")
    refused("PG_MAJOR: expected", PG_MAJOR="v15")
    refused("raft.voter", PGQUORUM_RAFT_VOTER="perhaps")

    node.environ = {"PGQUORUM_SECRET": "corrected before there is a database"}
    node.start()
    wait_for(node.healthy, "the primary")
    assert node.execute("id", "-un", check=False).stdout.strip() == str(UID)
    assert node.execute("psql", "-AtU", "owner", "-c", "select current_database()").stdout == "owner\n"
    for role in ("pgquorum", "replicator"):
        node.execute("psql", "-U", "owner", "-c", f"alter role {role} password 'a new one for {role}'")
    assert node.stop() == 0

    refused("put the former value back")
    Path(node.data).chmod(0o2770)  # as fsGroup leaves it
    node.environ = {
        "POSTGRES_PASSWORD": None,
        "PGQUORUM_SUPERUSER_PASSWORD": "a new one for pgquorum",
        "PGQUORUM_REPLICATION_PASSWORD": "a new one for replicator",
    }
    node.start()
    wait_for(node.healthy, "the primary, with another secret")
    node.connect(user="owner").close()


@pytest.mark.parametrize("fault", ["false", "exit 0", "power"])
def test_unfinished_scripts_are_discarded(make_cluster, fault):
    cluster = make_cluster(kind=Containers, size=1)
    (node,) = cluster.nodes
    (cluster.scripts / "1.sql").write_text("create table once (id int); insert into once values (1)")
    (cluster.scripts / "2.sh").write_text("echo reached; " + ("sleep 1000" if fault == "power" else fault) + "; true")
    (cluster.scripts / "3.sql").write_text("insert into once values (3)")
    node.start()
    wait_logged(node, "reached" if fault == "power" else "the new database is discarded")
    with pytest.raises(psycopg2.OperationalError):
        node.connect()
    assert not node.healthy()
    if fault == "power":
        node.kill_all()
    (cluster.scripts / "2.sh").unlink()
    if fault == "power":
        node.start()
    assert cluster.wait_primary().sql("select id from once order by id") == [(1,), (3,)]


def test_emptied_first_member_starts_first(make_cluster):
    three = settled_three(make_cluster)
    first, *others = three.nodes
    system_id = first.system_id()
    for node in three.nodes:
        assert node.stop() == 0
    first.empty()
    first.start()
    wait_logged(first, "waiting to connect to all initial members")
    for node in others:
        node.start()
    three.settle()
    assert first.system_id() == system_id and first.value("select id from kept") == 1


def test_pause_and_a_killed_agent(make_cluster):
    three = settled_three(make_cluster)
    leader, standby = three.wait_primary(), three.standbys()[0]
    started = standby.value("select pg_postmaster_start_time()")
    agent = agent_of(standby)
    os.kill(agent, signal.SIGKILL)
    wait_logged(standby, "adopted the running PostgreSQL")
    three.settle()
    assert standby.value("select pg_postmaster_start_time()") == started

    leader.cli("pause", "--wait")
    for node, state in ((standby, "shut down in recovery"), (leader, "shut down")):
        assert node.stop() == 0
        assert cluster_state(node) == state
        node.start()
        assert three.wait_healthy() is leader
    for node in three.nodes:
        node.kill_all()
    assert three.start().wait_healthy() is leader
    leader.sql("insert into kept values (2)")

    standby.execute(f"{bin_dir()}/pg_ctl", "stop", "-D", "/var/lib/pgquorum/data")  # the operator's own stop holds
    wait_for(lambda: standby.rest("/patroni")[1]["pgquorum"]["reason_code"] == "paused_not_running", "it to stay down")
    os.kill(agent_of(standby), signal.SIGKILL)
    wait_for(lambda: standby.log().count("REST API on") == 2, "another agent")
    wait_for(lambda: standby.rest("/patroni")[1]["pgquorum"]["reason_code"] == "paused_not_running", "it to stay down")

    first = leader.first()  # the stop arrives between two agents
    agent = agent_of(leader)
    with open(leader.volume / "config/pgquorum.yml", "a", encoding="utf-8") as file:
        file.write("[broken")
    os.kill(agent, signal.SIGKILL)
    wait_for(lambda: "pgquorum.yml:" in leader.log(), "the next agent to fail")
    os.kill(first, signal.SIGTERM)
    leader.wait_exit()
    assert cluster_state(leader) == "shut down"


def test_recover_leaves_a_paused_primary_running(make_cluster):
    three = settled_three(make_cluster)
    leader = three.wait_primary()
    leader.cli("pause", "--wait")
    started = leader.value("select pg_postmaster_start_time()")
    for node in three.standbys():
        node.kill_all()
    wait_for(lambda: not leader.rest("/cluster")[1]["quorum"], "no majority")
    assert "accepts writes" in leader.cli("recover", check=False).stderr
    assert leader.value("select pg_postmaster_start_time()") == started


def test_recover_beside_emptied_volumes(make_cluster):
    three = settled_three(make_cluster)
    survivor, emptied, stale = three.nodes
    for node in (emptied, stale):
        node.kill_all()
    emptied.empty()
    emptied.start()
    wait_for(lambda: emptied.status("/liveness") == 200 and not survivor.rest("/cluster")[1]["quorum"], "no majority")

    agent = agent_of(survivor)
    os.kill(agent, signal.SIGSTOP)
    assert "does not answer" in survivor.cli("raft", "reseed", check=False).stderr
    os.kill(agent, signal.SIGCONT)

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(survivor.command(PROGRAM, "recover"), env=survivor.variables(), **pipes) as asking:
        assert any("continues alone" in line for line in asking.stdout)
        assert survivor.status("/liveness") is None and survivor.healthy("alive")
        asking.communicate("no\n")
    wait_for(lambda: survivor.status("/liveness"), "the agent to start again")

    survivor.cli("recover", "--lost", emptied.name, "--lost", stale.name)
    assert three.wait_healthy([survivor, emptied]) is survivor
    stale.start()
    wait_for(lambda: stale.status("/liveness"), "the agent")
    stale.cli("raft", "reseed")
    assert three.settle() is survivor
    assert [node.value("select id from kept") for node in three.nodes] == [1, 1, 1]


def test_backup_and_restore(make_cluster):
    cluster = make_cluster(kind=Containers)
    repository = Path(cluster.directory, "repository")
    repository.mkdir()
    os.chown(repository, UID, 0)
    cluster.start().settle()
    node = cluster.nodes[0]
    node.cli("backup", "setup", "--force", "--repository", f"{SHARED}/repository", "--verify-every=0")
    leader = cluster.settle()
    leader.sql("create table kept as select 1 as id")
    leader.sql("select pg_create_restore_point('before')")
    leader.sql("drop table kept")
    node.cli("restore", "--to-point", "before", "--switch", "--force")
    assert cluster.wait_primary().value("select id from kept") == 1
    node.cli("restore", "finish", "--force")
    cluster.settle()


@pytest.mark.postgresql("upgrade_to_17")
def test_major_upgrade(make_cluster):
    """PG_MAJOR goes on naming the former version."""
    versions = f"{major()}={programs_of(major())} 17={programs_of(17)}"
    cluster = make_cluster(kind=Containers, VERSIONS=versions, PG_MAJOR=str(major()), PGQUORUM_POSTGRESQL_BIN_DIR=None)
    cluster.start().settle().sql("create table kept as select 1 as id")
    cluster.nodes[0].cli("upgrade", "--to", "17", "--force")
    cluster.nodes[0].cli("upgrade", "finish", "--force")
    cluster.settle()

    replaced, emptied = cluster.standbys()
    replaced.environ = {"VERSIONS": f"17={programs_of(17)}"}  # an image without the former version
    for standby in (replaced, emptied):
        assert standby.stop() == 0
        if standby is emptied:
            standby.empty()
        standby.start()
        cluster.settle()
    version = "select current_setting('server_version_num')::int / 10000 from kept"
    assert [node.value(version) for node in cluster.nodes] == [17] * 3
