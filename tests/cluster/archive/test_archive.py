"""Who has only a base backup and the archive reaches the newest state, whatever became of the primaries in between."""

import os

import pytest

from lab.cluster import PASSWORD
from lab.features.archive import TAKE
from lab.features.scripts import script
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.ports import free_ports
from lab.processes import run, wait_for


@pytest.fixture
def archived(make_cluster):
    """A cluster with an archive, and a base backup from its beginning."""
    cluster = make_cluster()
    cluster.archive = os.path.join(cluster.directory, "archive")
    cluster.make_directory(cluster.archive)
    take = script(cluster, "take", TAKE)
    parameters = {"archive_mode": "on", "archive_command": f"{take} {cluster.archive} %p %f"}
    for node in cluster.nodes:
        node.extra = {"postgresql": {"parameters": parameters, "pre_promote": f"test ! -e {cluster.directory}/refuse"}}
        node.write_config()
    leader = cluster.start().wait_healthy()
    leader.sql("create table t (a text)")
    backup = os.path.join(cluster.directory, "backup")
    dsn = leader.dsn(user="replicator", password=f"'replication {PASSWORD}'")
    run([f"{bin_dir()}/pg_basebackup", "-D", backup, "-c", "fast", "-X", "none", "-d", dsn])
    return cluster


def note(cluster, text):
    """The newest state has these words."""
    cluster.wait_primary().sql("insert into t values (%s)", text)


def recover(cluster):
    """What a recovery to `latest` finds."""
    leader = cluster.wait_healthy()
    last = leader.value("select pg_walfile_name(pg_switch_wal())")
    wait_for(lambda: os.path.exists(os.path.join(cluster.archive, last)), f"{last} in the archive")
    plain = PlainPostgres(os.path.join(cluster.directory, "recovered"), free_ports(1)[0])
    cluster.make_directory(plain.directory)
    run(["cp", "-a", os.path.join(cluster.directory, "backup"), plain.data])
    run(["touch", os.path.join(plain.data, "recovery.signal")])
    run(["sh", "-c", f"echo 'host all all 127.0.0.1/32 trust' > {plain.data}/hba"])
    try:
        plain.start(
            f"config_file={plain.data}/postgresql.base.conf",
            f"hba_file={plain.data}/hba",
            f"restore_command=cp {cluster.archive}/%f %p",
            "recovery_target_timeline=latest",
        )
        with plain.connect() as connection, connection.cursor() as cursor:
            wait_for(lambda: cursor.execute("select pg_is_in_recovery()") or cursor.fetchone() == (False,), "the end of recovery")
            cursor.execute("select a from t order by a")
            return [row[0] for row in cursor.fetchall()]
    finally:
        plain.close()


def missing_numbers(cluster):
    """Timelines without a history file, which is where PostgreSQL would stop to count."""
    found = {int(name[:8], 16) for name in os.listdir(cluster.archive) if name.endswith(".history")}
    return sorted(set(range(2, max(found) + 1)) - found)


def refuse_promotions(cluster, leader):
    """Each of the others takes the lock, fails, and gives it back."""
    refuse = os.path.join(cluster.directory, "refuse")
    others = cluster.standbys()
    before = {node: node.log().count("the promotion or pre_promote failed") for node in others}
    open(refuse, "w", encoding="utf-8").close()
    leader.kill_all()
    for node in others:
        wait_for(lambda: node.log().count("the promotion or pre_promote failed") > before[node], f"a failure of {node}")
    os.unlink(refuse)
    cluster.wait_primary(other_than=leader)
    leader.start()


def test_after_failovers_of_every_kind(archived):
    """Switchovers, killed servers, lost hosts, promotions that fail, a stop of all."""
    kinds = []
    for turn in range(2):
        for kind in ("switchover", "server killed", "host lost", "two hosts lost", "promotion fails", "all stopped"):
            leader = archived.wait_healthy()
            kinds.append(f"{turn} {kind}")
            note(archived, kinds[-1])
            archived.wait_caught_up()
            if kind == "switchover":
                archived.cli("switchover", "--force")
            elif kind == "server killed":
                leader.kill_postmaster()
            elif kind == "host lost":
                leader.kill_all()
                archived.wait_primary(other_than=leader)
                leader.start()
            elif kind == "two hosts lost":
                leader.kill_all()
                second = archived.wait_primary(other_than=leader)
                second.kill_all()
                leader.start()
                archived.wait_primary(other_than=second)
                second.start()
            elif kind == "promotion fails":
                refuse_promotions(archived, leader)
            else:
                for node in [*archived.standbys(), leader]:
                    assert node.stop() == 0
                archived.start()
            archived.wait_healthy()
    note(archived, "the end")
    assert recover(archived) == sorted([*kinds, "the end"])
    assert not missing_numbers(archived)


@pytest.mark.parametrize("rewound", [False, True])
def test_left_by_a_lost_primary(archived, rewound):
    """The archive did not answer while the primary lived, and a standby archives nothing: the agent does."""
    closed = os.path.join(archived.archive, "closed")
    leader = archived.wait_primary()
    open(closed, "w", encoding="utf-8").close()
    segments = []
    for i in range(3):
        note(archived, f"closed {i}")
        segments.append(leader.value("select pg_walfile_name(pg_switch_wal())"))
    archived.wait_caught_up()
    others = archived.standbys() if rewound else []
    for node in others:
        node.kill_all()
    if rewound:  # its lease runs for a while
        leader.sql("insert into t values ('only here')")
    leader.kill_all()
    for node in others:
        node.start()
    os.unlink(closed)
    archived.wait_primary(other_than=leader)
    note(archived, "the end")
    assert not set(segments) & set(os.listdir(archived.archive))
    leader.start()
    archived.wait_healthy()
    assert ("running pg_rewind" in leader.log()) == rewound
    wait_for(lambda: set(segments) <= set(os.listdir(archived.archive)), f"{segments} in the archive")
    assert recover(archived) == ["closed 0", "closed 1", "closed 2", "the end"]
