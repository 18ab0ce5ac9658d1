"""The agents of a new cluster have a role of their own, whose password a removed host keeps."""

import os
import signal

import psycopg2
import pytest

from lab.features.findings import in_api
from lab.host import Host, init_cluster, token
from lab.processes import wait_for


def test_failover_rewind_and_join_after_a_new_password_for_postgres(make_cluster):
    cluster = init_cluster(make_cluster)
    old = cluster.wait_primary()
    old.sql("alter user postgres password 'changed'")
    old.sql("create table kept as select 42 as answer")
    cluster.wait_caught_up()
    for pid, in old.sql("select pid from pg_stat_replication where state <> 'startup'"):
        os.kill(pid, signal.SIGSTOP)
    old.sql("set synchronous_commit = local; create table only_here ()")
    old.kill_all()
    new = cluster.wait_primary(other_than=old)
    old.start()
    wait_for(lambda: old.status("/replica") == 200, "the former primary to follow")
    assert cluster.settle() is new
    assert "pg_rewind" in old.log() and "pg_basebackup" not in old.log()

    fourth = Host(cluster, "n4")
    fourth.join(token(new, "create")["token"])
    for node in cluster.nodes:
        with node.connect(user="postgres", password="changed") as connection:
            cursor = connection.cursor()
            cursor.execute("select answer from kept")
            assert cursor.fetchall() == [(42,)]
        assert "authentication failed" not in node.whole_log()
    assert "login_refused" not in {code for code, _, _ in in_api(new)}
    first_password = cluster.nodes[0].file()["bootstrap"]["superuser"]["password"]
    assert first_password not in str(fourth.file())


def test_a_removed_host_is_locked_out_by_hand(make_cluster):
    cluster = init_cluster(make_cluster)
    primary = cluster.wait_primary()
    standby, gone = cluster.standbys()
    warning = cluster.cli("remove", gone.name, "--force", node=primary).stderr
    for words in ("PostgreSQL passwords", "key of the CA", "go on streaming", "After removing a member"):
        assert words in warning
    old_login = primary.dsn(password=gone.password())
    psycopg2.connect(old_login).close()

    cluster.cli("pause", node=primary)
    primary.sql("alter role pgquorum password 'new of the agent'; alter role replicator password 'new of a standby'")
    for node in (primary, standby):
        node.edit({"postgresql": {"authentication": {"superuser": {"password": "new of the agent"},
                                                     "replication": {"password": "new of a standby"}}}}, reload=False)
    cluster.cli("reload", "main", "--force", node=primary)
    cluster.cli("resume", node=primary)
    ended = {pid for pid, in primary.sql("select pid from pg_stat_replication")}
    primary.sql("select pg_terminate_backend(pid) from pg_stat_replication")  # here all hosts have one address
    wait_for(lambda: [name for pid, name in primary.sql("select pid, application_name from pg_stat_replication")
                      if pid not in ended] == [standby.name], "only the member to stream again")
    with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
        psycopg2.connect(old_login)
    assert primary.status("/primary") == 200
