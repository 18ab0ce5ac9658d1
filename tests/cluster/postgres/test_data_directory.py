"""What must not happen to a data directory: replaced without permission, removed with somebody else's name, run twice."""

import os
import signal
import subprocess

from lab.features.scripts import own_binaries
from lab.plain_postgres import bin_dir
from lab.processes import environment, freeze, kill, popen_user, run, thaw, wait_for


def test_crash_before_pg_control_is_read_is_no_damage(make_cluster):
    cluster = make_cluster(size=2, ttl=20, dcs={"crash_handover": False})
    for node in cluster.nodes:
        own_binaries(node, pg_controldata=f'sleep 1; exec {bin_dir()}/pg_controldata "$@"\n')
    primary = cluster.start().wait_healthy()
    pid = primary.postmaster()
    lingering = freeze(lambda: primary.backends("checkpointer"))  # meanwhile the server refuses the agent
    kill(lambda: primary.backends("walwriter"))
    wait_for(lambda: primary.rest("/patroni")[1]["state"] != "running" or primary.postmaster() != pid, "the crash")
    thaw(lingering)
    wait_for(lambda: primary.postmaster() not in (None, pid), "the restart")
    assert cluster.wait_healthy() is primary and "is damaged" not in primary.log()


def test_rewind_that_broke_off_waits_for_permission(make_cluster):
    """The agent itself saw it fail half-way: the node says what to do, and its files stay."""
    cluster = make_cluster()
    for node in cluster.nodes:
        own_binaries(node, pg_rewind='echo "pg_rewind: need to copy 1 MB" >&2; sleep 0.2; exit 1\n')
    cluster.start()
    old = cluster.wait_healthy()
    cluster.wait_caught_up()
    freeze(lambda: old.backends("walsender"))  # what comes now reaches nobody
    old.sql("create table only_here (id int)")
    old.kill_all()
    cluster.wait_primary(other_than=old).sql("create table elsewhere (id int)")
    proof = os.path.join(old.data, "proof")
    open(proof, "w", encoding="utf-8").close()
    old.start()
    wait_for(lambda: "pgquorum reinit" in old.log() and "rewind" in old.log(), "the words of the node")
    assert os.path.exists(proof), "its data directory was replaced"
    cluster.cli("reinit", cluster.scope, old.name, "--force")
    cluster.wait_healthy()
    assert not os.path.exists(proof)


def test_what_an_operator_put_aside_stays(make_cluster):
    """`mv data data.old`, then a fresh copy: the old data is the operator's."""
    cluster = make_cluster().start()
    cluster.wait_healthy()
    node = cluster.standbys()[0]
    assert node.stop() == 0
    os.rename(node.data, node.data + ".old")
    node.start()
    cluster.wait_healthy()
    assert os.path.exists(os.path.join(node.data + ".old", "PG_VERSION"))


def test_lock_file_with_a_number_of_somebody_else(shared):
    """After a power cut the number in postmaster.pid may belong to any other process."""
    primary = shared.wait_healthy()
    node = shared.standbys()[0]
    node.kill_all()
    with subprocess.Popen(["sleep", "600"], env=environment(), cwd="/", **popen_user()) as other:
        try:
            path = os.path.join(node.data, "postmaster.pid")
            with open(path, encoding="utf-8") as file:
                lines = file.read().splitlines()
            with open(path, "w", encoding="utf-8") as file:
                file.write("\n".join([str(other.pid)] + lines[1:]) + "\n")
            node.start()
            assert shared.wait_healthy() is primary
            assert other.poll() is None
        finally:
            other.send_signal(signal.SIGKILL)


def test_primary_restarted_by_hand(make_cluster):
    """`pg_ctl restart`, as a package's script does it: the agent hands over, finds the server that came back, and ends it."""
    cluster = make_cluster().start()
    old = cluster.wait_healthy()
    command = f"exec {bin_dir()}/pg_ctl -D {old.data} -w -m fast -l /dev/null -o '-c config_file={old.data}/postgresql.conf' restart"
    run(["sh", "-c", command], check=False)
    signs = "adopted the running PostgreSQL", 'lock file "postmaster.pid" already exists'  # before or at its own start
    wait_for(lambda: any(sign in old.log() for sign in signs) or cluster.primary() is old, "the agent to see it")
    leader = cluster.wait_healthy()
    assert [node for node in cluster.nodes if not node.value("select pg_is_in_recovery()")] == [leader]


def test_password_of_a_key_is_on_no_command_line(make_cluster):
    """Everybody on the host can read the arguments of pg_basebackup."""
    cluster = make_cluster(size=2)
    for node in cluster.nodes:
        seen = os.path.join(node.directory, "arguments")
        own_binaries(node, pg_basebackup=f'echo "$@" >> {seen}\nexec {bin_dir()}/pg_basebackup "$@"\n')
        node.extra["postgresql"]["authentication"] = {"replication": {"sslpassword": "of the key"}}
        node.write_config()
    cluster.start()
    cluster.wait_healthy()
    (standby,) = cluster.standbys()
    with open(os.path.join(standby.directory, "arguments"), encoding="utf-8") as file:
        arguments = file.read()
    assert "--dbname" in arguments and "of the key" not in arguments


def test_no_room_beside_the_old_data(make_cluster):
    """The copy fails while the old data is kept beside it, and fits without."""
    cluster = make_cluster(size=2)
    for node in cluster.nodes:
        error = f'pg_basebackup: error: could not write to file "{node.data}/x": No space left on device'
        program = f"if test -e {node.data}.pgquorum-old; then echo '{error}' >&2; exit 1; fi\n"
        own_binaries(node, pg_basebackup=program + f'exec {bin_dir()}/pg_basebackup "$@"\n')
    cluster.start()
    cluster.wait_healthy()
    (standby,) = cluster.standbys()
    cluster.cli("reinit", cluster.scope, standby.name, "--force")
    wait_for(lambda: "removing the old data now" in standby.log(), "the word about the old data")
    cluster.wait_healthy()


def test_program_that_fails_is_quoted(make_cluster):
    """The line that says why, not the last one, which tells what was cleaned up."""
    cluster = make_cluster(size=1)
    (node,) = cluster.nodes
    node.extra["bootstrap"] = {"initdb": [{"lc-collate": "xx_XX"}]}
    node.write_config()
    node.start()
    wait_for(lambda: 'initdb ended with status 1: error: invalid locale name "xx_XX"' in node.log(), "the words of initdb")


def test_volume_that_vanishes(make_cluster):
    """The directory below the mount point is no reason to copy everything."""
    cluster = make_cluster(size=2).start()
    cluster.wait_healthy()
    (standby,) = cluster.standbys()
    postmaster = standby.postmaster()
    os.rename(standby.data, standby.data + ".volume")
    cluster.make_directory(standby.data)
    os.kill(postmaster, signal.SIGKILL)
    wait_for(lambda: "mount its volume again" in standby.log(), "the words of the node")
    assert os.listdir(standby.data) == []
    os.rmdir(standby.data)
    os.rename(standby.data + ".volume", standby.data)
    cluster.wait_healthy()


def test_unreadable(make_cluster):
    """Nobody takes it for an empty one."""
    cluster = make_cluster(size=1)
    cluster.start()
    node = cluster.wait_healthy()
    system_id = node.system_id()
    node.stop()
    os.chmod(node.data, 0)
    try:
        node.start()
        wait_for(lambda: "Permission denied" in node.log(), "the reason")
        assert node.postmaster() is None
    finally:
        os.chmod(node.data, 0o700)
    assert cluster.wait_healthy().system_id() == system_id
