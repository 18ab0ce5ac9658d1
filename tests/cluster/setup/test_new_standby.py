"""How a new cluster takes its base backups, and how long `join` waits for a new standby."""

from pathlib import Path

import pytest

from lab import plain_postgres
from lab.features import slow_replay
from lab.features.configuration import configure
from lab.host import init_cluster
from lab.processes import wait_for

WRAPPER = """#!/bin/sh
case "$*" in *--pgdata=*) echo "$*" | grep -o -e '--compress=[^ ]*' | paste -s >> {calls} ;; esac
case "$*" in *zstd*)
    if [ -e {lacks_zstd} ]; then
        echo 'pg_basebackup: error: this build does not support compression with ZSTD' >&2
        exit 1
    fi ;;
esac
exec {program} "$@"
"""
OURS = "--compress=server-zstd:1"


def test_base_backups_are_compressed_where_that_works(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    (standby,) = cluster.standbys()
    if int(standby.value("show server_version_num")) < 150000:
        pytest.skip("the source compresses from PostgreSQL 15")
    programs, calls, lacks_zstd = (Path(standby.directory, name) for name in ("bin", "calls", "lacks-zstd"))
    programs.mkdir()
    for program in Path(plain_postgres.bin_dir()).iterdir():
        (programs / program.name).symlink_to(program)
    wrapper = programs / "pg_basebackup"
    text = WRAPPER.format(calls=calls, lacks_zstd=lacks_zstd, program=wrapper.readlink())
    wrapper.unlink()
    wrapper.write_text(text)
    wrapper.chmod(0o755)
    standby.stop()
    standby.edit({"postgresql": {"bin_dir": str(programs)}})
    standby.start()

    def recreate():
        cluster.settle()
        calls.unlink(missing_ok=True)
        cluster.cli("reinit", standby.name, "--force", "--wait")
        wait_for(calls.exists, "pg_basebackup")
        cluster.settle()
        return calls.read_text().splitlines()

    assert recreate() == [OURS]
    lacks_zstd.touch()
    assert recreate() == [OURS, ""]
    configure(cluster, "-s", "postgresql.gentle_basebackup=false")
    assert recreate() == [""]
    configure(cluster, "-s", "postgresql.gentle_basebackup=true", "-s", "postgresql.basebackup.compress=server-gzip")
    assert recreate() == ["--compress=server-gzip"]


def test_join_waits_for_a_replay_that_advances(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    primary, (standby,) = cluster.primary(), cluster.standbys()
    if int(primary.value("show server_version_num")) < 130000:
        pytest.skip("the replay can be slowed from PostgreSQL 13")
    # After the drop, the standby cannot open before it has replayed all of this again.
    primary.sql("create table t as select sha512(n::text::bytea) from generate_series(1, 450000) n")
    primary.sql("drop table t")
    cluster.wait_caught_up()
    standby.kill_all()
    standby.environ.update(slow_replay.variables(standby))
    switch = Path(standby.environ["SLOW_REPLAY"])
    switch.touch()
    cluster.give(switch)
    standby.start()
    wait_for(lambda: switch.stat().st_size, "the slow replay")
    answer = standby.setup("join", cluster.token, "--timeout=25")  # a segment takes 13 s
    assert answer["code"] == 0 and "replaying WAL segment" in answer["stderr"], answer["stderr"]
