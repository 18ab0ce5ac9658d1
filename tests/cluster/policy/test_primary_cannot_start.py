"""In quorum mode, a crashed primary that cannot start again is replaced without the loss of a commit."""

import os
import shutil
import signal
from pathlib import Path

import pytest

from lab.features.findings import seen_everywhere
from lab.host import init_cluster
from lab.plain_postgres import bin_dir
from lab.processes import wait_for


def wipe(data):
    for path in data.iterdir():
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()


def damage_control(data):
    with open(data / "global/pg_control", "r+b") as file:
        file.write(b"\xff" * 128)


def remove_wal(data):
    for path in data.glob("pg_wal/0*"):
        path.unlink()


def remove_control_in_the_start(data):
    (data.parent / "remove_control").touch()


def wrap_postgres(node):
    """A server program that removes pg_control first, once remove_control_in_the_start() has asked for it."""
    directory = Path(node.directory, "bin")
    directory.mkdir()
    for program in Path(bin_dir()).iterdir():
        if program.name != "postgres":
            (directory / program.name).symlink_to(program)
    (directory / "postgres").write_text(
        "#!/bin/sh\n"
        'case "$*" in *--listen_addresses*)\n'
        f"  test -e {node.data}/../remove_control && rm {node.data}/global/pg_control;; esac\n"
        f'exec {bin_dir()}/postgres "$@"\n'
    )
    (directory / "postgres").chmod(0o755)
    node.edit({"postgresql": {"bin_dir": str(directory)}})


@pytest.mark.parametrize("fault", [wipe, damage_control, remove_wal, remove_control_in_the_start])
def test_replaced(make_cluster, fault):
    cluster = init_cluster(make_cluster)
    old = cluster.primary()
    if fault is remove_control_in_the_start:
        wrap_postgres(old)
    cluster.cli("edit-config", "-s", "crash_handover=false", "--force", node=old)
    old.sql("create table t as select generate_series(1, 200) id")
    old.freeze_postgres()
    postmaster = old.postmaster()
    fault(Path(old.data))
    os.kill(postmaster, signal.SIGKILL)

    new = cluster.wait_primary(other_than=old)
    new.sql("insert into t values (0)")
    assert new.value("select count(*) from t") == 201
    if fault is wipe:
        seen_everywhere(new, "data_unusable", "wrong", old)
        cluster.cli("reinit", old.name, "--force", node=new)
        cluster.settle()
        wait_for(lambda: old.value("select count(*) from t") == 201, "the rows on the former primary")
