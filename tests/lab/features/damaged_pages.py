"""Damages the pages of tables on one member's disk, and checks what a scrub has made of it."""

import contextlib
import os
import random
import subprocess
from pathlib import Path

from lab.features.findings import in_api
from lab.plain_postgres import bin_dir
from lab.processes import environment, popen_user, run, wait_for

PAGE = 8192
# Each has a page 1 that nothing reads or writes later. The catalog is one that no session needs.
RELATIONS = {"heap": "cold", "index": "cold_pkey", "toast": None, "catalog": "pg_description"}
CONTENTS = "select md5(string_agg(md5(c::text), '' order by id)) from cold c"


def standbys(cluster):
    return [node for node in cluster.standbys() if node in cluster.databases()]


def fill(cluster):
    """Makes the table `cold`, which every member has on its disk afterwards. Returns a hash of its rows."""
    primary = cluster.wait_primary()
    primary.sql("create table cold (id int primary key, text text); alter table cold alter text set storage external;"
                "insert into cold select g, repeat(md5(g::text), case when g < 20 then 200 else 1 end)"
                " from generate_series(1, 2000) g")
    primary.sql("vacuum (freeze, analyze) cold")
    primary.sql("checkpoint")
    cluster.wait_caught_up()
    for standby in standbys(cluster):
        standby.sql("checkpoint")
    return primary.value(CONTENTS)


def wait_replayed(cluster, standby):
    """Unlike cluster.wait_caught_up(), this also waits for a standby without an agent."""
    cluster.new_table()
    position = cluster.primary().value("select pg_current_wal_flush_lsn()::text")
    wait_for(lambda: standby.value("select pg_last_wal_replay_lsn() >= %s::pg_lsn", position), f"{standby} to replay")


def damage(node, kind="heap", how="flip", block=1):
    """`flip` changes one bit; `garbage` overwrites the page with its header; `sector` zeroes its first 512 bytes."""
    relation = RELATIONS[kind] or node.value("select reltoastrelid::regclass from pg_class where relname = 'cold'")
    with open(Path(node.data, node.value("select pg_relation_filepath(%s)", relation)), "r+b") as file:
        file.seek(block * PAGE)
        page = bytearray(file.read(PAGE))
        assert len(page) == PAGE
        if how == "flip":
            page[PAGE - 100] ^= 1
        else:
            new = {"garbage": b"\x7f" * 8 + random.Random(1).randbytes(PAGE - 8), "sector": bytes(512)}[how]
            page[:len(new)] = new
        file.seek(block * PAGE)
        file.write(page)
        file.flush()
        os.fsync(file.fileno())


def file_of(node, relation="cold"):
    return Path(node.data, node.value("select pg_relation_filepath(%s)", relation))


def shorten(node, relation="cold", blocks=3):
    os.truncate(file_of(node, relation), blocks * PAGE)


def zero(node, relation="cold", block=3):
    with open(file_of(node, relation), "r+b") as file:
        file.seek(block * PAGE)
        file.write(bytes(PAGE))


def compare_files(*nodes):
    """A reload starts the comparison that is otherwise minutes away."""
    for node in nodes:
        node.sql("select pg_reload_conf()")


def scrub(cluster, succeeds=True, node=None):
    result = cluster.cli("scrub", "--fast", check=False, node=node, limit=400)
    assert (result.returncode == 0) == succeeds, result.stdout + result.stderr
    return result.stdout


def kept_data(node):
    return Path(f"{node.data}.pgquorum-kept")


def codes(node):
    return {(code, member) for code, _, member in in_api(node)}


def assert_clean(cluster, contents):
    """Stops the cluster, so that PostgreSQL's own program can judge its files."""
    for node in cluster.databases():
        assert wait_for(lambda: node.value(CONTENTS), f"the rows of {node}") == contents
        assert not kept_data(node).exists()
    for node in [*standbys(cluster), cluster.primary()]:
        node.stop()
    for node in cluster.databases():
        run([f"{cluster.bin_dir or bin_dir()}/pg_checksums", "--check", "-D", node.data])


@contextlib.contextmanager
def pgbench(cluster):
    """A light load that starts again after each change of primary."""
    dsn, program = cluster.multi_dsn(), f"{cluster.bin_dir or bin_dir()}/pgbench"
    run([program, "-i", "-q", dsn])
    loop = 'while :; do "$0" -n -R 50 -T 3600 "$1"; sleep 0.2; done'
    with subprocess.Popen(["sh", "-c", loop, program, dsn], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                          env=environment(), start_new_session=True, **popen_user()) as process:
        try:
            yield
        finally:
            os.killpg(process.pid, 9)
    assert cluster.wait_primary().value("select count(*) from pgbench_history") > 0
