"""Clusters made by the operator's own commands."""

import os

from lab.features.scripts import script
from lab.plain_postgres import bin_dir
from lab.processes import run, wait_for
from reference import Scoped, within


def passwords(node):
    """Others than those of the source."""
    node.password = "quite another"
    roles = ("superuser", "replication", "rewind")
    return {"authentication": {role: {"password": f"{node.password}{number or ''}"} for number, role in enumerate(roles)}}


def found(place, scope, name, method, **section):
    """The first node of another cluster."""
    cluster = Scoped(place, scope=scope, dcs={"postgresql": {"parameters": {"max_connections": 101}}})
    node = cluster.add_node(name)
    own = os.path.join(node.directory, "archive")
    cluster.make_directory(own)
    node.extra = {
        "raft": {"voter": False},
        "bootstrap": {"method": method, method: section},
        "postgresql": {**passwords(node), "parameters": {"archive_command": f"cp %p {own}/%f"}},
    }
    node.write_config()
    node.start()
    return cluster, node


def test_3_1_clone_of_a_running_cluster(place):
    batman = Scoped(place)
    n0 = batman.join("postgres-0")
    wait_for(n0.writable, "n0 to be primary")
    n0.add_table("t3_1")
    clone = script(
        batman,
        "clone",
        "for word; do case $word in --datadir=*) d=${word#*=};; --dbname=*) c=${word#*=};; --walmethod=*) w=${word#*=};; esac; done\n"
        f'exec {bin_dir()}/pg_basebackup -D "$d" -d "$c" -X "$w" -c fast\n',
    )
    source = f"host={n0.directory} port={n0.pg_port} user=postgres"
    second, n1 = found(place, "batman1", "postgres-1", "pg_basebackup", command=clone, dbname=source, walmethod="stream")
    within(10, lambda: second.leads(n1), "n1 leads the new cluster")
    within(10, lambda: n1.has("t3_1"), "the table is there")
    wait_for(n1.writable, "n1 to be primary")
    assert n1.value("show max_connections") == "101"


def test_3_2_restore_from_a_backup(place):
    n1 = place.clusters[1].nodes[0]
    backup = os.path.join(place.directory, "backup")
    run([f"{bin_dir()}/pg_basebackup", "-D", backup, "-X", "none", "-c", "fast", "-h", n1.directory, "-p", n1.pg_port, "-U", "postgres"])
    n1.add_table("t3_2")
    seen = os.path.join(n1.directory, "seen")
    restore = script(
        n1.cluster,
        "restore",
        f'echo "$@" >> {seen}\nfor word; do case $word in --datadir=*) d=${{word#*=}};; esac; done\ncp -a {backup} "$d"\n',
    )
    recovery = {
        "recovery_target_action": "promote",
        "recovery_target_timeline": "latest",
        "restore_command": f"cp {n1.directory}/archive/%f %p",
    }
    words = {"command": restore, "test-argument": "test-value", "recovery_conf": recovery}
    third, n2 = found(place, "batman2", "postgres-2", "backup_restore", **words)
    within(30, lambda: third.leads(n2), "n2 leads the restored cluster")
    within(10, lambda: n2.has("t3_2"), "what came after the backup is there")
    with open(seen, encoding="utf-8") as file:
        assert "--test-argument=test-value" in file.read().split()
