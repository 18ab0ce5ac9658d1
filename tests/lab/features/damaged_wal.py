"""WAL that a member has written or received, and the damage that its disk does to it."""

import os
import threading

import psycopg2
import pytest

from lab.features.configuration import configure
from lab.processes import wait_for

ROWS = 200


def flip(file, offset):
    byte = os.pread(file.fileno(), 1, offset)[0]
    os.pwrite(file.fileno(), bytes([byte ^ 1]), offset)


DAMAGE = {
    "bit": lambda file, offset: flip(file, offset + 20),
    "page_header": lambda file, offset: flip(file, offset // 8192 * 8192 + 8192),
    "zeroes": lambda file, offset: os.pwrite(file.fileno(), bytes(1 << 16), offset),
    "truncated": lambda file, offset: file.truncate(offset // 8192 * 8192 + 8192),
}


def damage(node, place, kind="bit"):
    with open(os.path.join(node.data, "pg_wal", place[0]), "r+b") as file:
        DAMAGE[kind](file, place[1])


def commit_rows(primary):
    """Returns the file and offset of a WAL record that most of the commits follow."""
    primary.sql("select pg_switch_wal()")  # so that they fit into one file
    primary.sql("create table t (id int primary key)")
    place, = primary.sql("select * from pg_walfile_name_offset(pg_current_wal_insert_lsn())")
    connection = primary.connect()
    connection.autocommit = True
    for n in range(ROWS):
        connection.cursor().execute("insert into t values (%s)", (n,))
    connection.close()
    return place


def block_replay(cluster, primary, standbys):
    """With a report on each of those standbys, which holds a lock that replay needs."""
    def report(standby):
        with pytest.raises(psycopg2.Error):
            standby.sql("begin; select from report; select pg_sleep(600)")

    configure(cluster, "-p", "max_standby_streaming_delay=-1")
    primary.sql("create table report ()")
    cluster.wait_caught_up()
    for standby in standbys:
        wait_for(lambda: standby.value("show max_standby_streaming_delay") == "-1", "the setting")
        threading.Thread(target=report, args=(standby,), daemon=True).start()
        wait_for(lambda: standby.sql("select pid from pg_stat_activity where wait_event = 'PgSleep'"), "a reader")
    primary.sql("truncate report")
