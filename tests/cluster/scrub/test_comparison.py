"""Members that differ in collations, libraries, PostgreSQL's minor version or their clocks."""

import json
import os
import shutil
import signal
import struct
from pathlib import Path

import psycopg2
import pytest

from lab import isolation, plain_postgres
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.locales import HostWithLocale
from lab.host import CHECK_FAILED, Host, init_cluster, token
from lab.processes import preload, run, wait_for

TIMED_OUT = 4
OTHER_GLIBC = 'const char *gnu_get_libc_version(void) { return "2.99"; }'
AN_HOUR_AHEAD = """
#include <dlfcn.h>
#include <time.h>
int clock_gettime(clockid_t id, struct timespec *t) {
    int rv = ((int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime"))(id, t);
    t->tv_sec += id == CLOCK_REALTIME ? 3600 : 0;
    return rv;
}"""


def restart_with(node, **environ):
    assert node.stop() == 0
    node.environ.update(environ)
    node.start()


def try_again(*nodes):
    """A reload repeats the trials."""
    nodes[0].cluster.wait_caught_up()
    for node in nodes:
        node.process.send_signal(signal.SIGHUP)


def in_database(node, database, *statements):
    connection = psycopg2.connect(node.dsn(dbname=database))
    connection.autocommit = True
    for statement in statements:
        connection.cursor().execute(statement)
    connection.close()


def compile_library(path, source, *flags):
    run(["cc", "-shared", "-fPIC", "-o", path, "-x", "c", "-", *flags], input=source)


def test_standby_with_another_glibc_ranks_last(make_cluster):
    """From PostgreSQL 15 the catalog has the version. Before, the leader's counts."""
    cluster = init_cluster(make_cluster, host_type=HostWithLocale)
    leader, odd, good = cluster.nodes
    odd.edit({"tags": {"failover_priority": 9}})
    restart_with(odd, **preload(cluster.directory, "glibc", OTHER_GLIBC))
    seen_everywhere(leader, "members_differ", "note", odd, "glibc is 2.99 here")
    assert "cannot_serve" not in cluster.members(leader)[odd.name]  # nothing depends on it yet

    leader.sql("create database shop template template0 lc_collate 'xx_XX.utf8'")
    try_again(odd)
    assert "2.99" in seen_everywhere(leader, "cannot_serve", "risk", odd, "collation")

    assert cluster.switchover() is good
    cluster.wait_caught_up()
    good.kill_all()
    assert cluster.wait_primary(other_than=good) is leader
    good.start()
    cluster.settle()
    assert f"Warning: {odd} cannot serve" in cluster.cli("switchover", "--candidate", odd.name, "--force").stdout
    assert cluster.settle() is odd

    shutil.rmtree(Path(good.environ["LOCPATH"], "xx_XX.utf8"))
    restart_with(good)
    seen_everywhere(odd, "cannot_serve", "risk", good, "the locale of database shop is missing")


def test_collation_of_an_index_in_one_of_many_databases(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    node = cluster.nodes[0]
    node.sql("create database shop")
    for number in range(25):
        node.sql(f"create database other{number} template shop")
    in_database(node, "shop", "create collation unused (provider = icu, locale = 'de', version = '1')",
                "create collation old (provider = icu, locale = 'en', version = '1')",
                "create table names (name text collate old primary key)")
    try_again(node)
    seen_everywhere(node, "cannot_serve", "wrong", node, "collation old of database shop")
    in_database(node, "shop", "reindex table names", "alter collation old refresh version")
    try_again(node)
    gone_everywhere(node, "cannot_serve")
    node.sql("drop database other0")


def test_library_that_lacks_a_dependency(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    node = cluster.nodes[0]
    needed, extension = Path(node.directory, "libneeded.so"), Path(node.directory, "extension.so")
    compile_library(needed, "int needed;")
    compile_library(extension, "int f;", "-Wl,--no-as-needed", f"-L{node.directory}", "-lneeded",
                    f"-Wl,-rpath,{node.directory}")
    node.sql("create function f() returns language_handler language c as 'plpgsql', 'plpgsql_call_handler'")
    node.sql("update pg_proc set probin = %s where proname = 'f'", str(extension.with_suffix("")))
    needed.rename(needed.with_suffix(".away"))
    try_again(node)
    seen_everywhere(node, "cannot_serve", "wrong", node, "libneeded.so => not found")
    result = Host(cluster, "n2").setup("join", cluster.token)
    assert result["code"] == 0 and "libneeded.so" in result["warnings"][0], result
    needed.with_suffix(".away").rename(needed)
    try_again(node)
    gone_everywhere(node, "cannot_serve")


def test_a_slots_plugin_is_a_library_that_a_member_needs(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    node = cluster.nodes[0]
    libraries = Path(node.value("select setting from pg_config where name = 'PKGLIBDIR'"))
    plugin = Path(shutil.copy(libraries / "test_decoding.so", Path(node.directory, "own_plugin.so")))
    cluster.cli("edit-config", "--force", "-p", "wal_level=logical", "-p", "output_plugin_libraries=own_plugin",
                "-p", f"dynamic_library_path=$libdir:{node.directory}")
    cluster.cli("restart", node.name, "--force")
    cluster.settle().sql("select pg_create_logical_replication_slot('cdc', 'own_plugin')")
    plugin.unlink()
    try_again(node)
    seen_everywhere(node, "cannot_serve", "wrong", node, "the library own_plugin is missing")


def test_join_without_a_preloaded_library(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    first, second = cluster.nodes[0], Host(cluster, "n2")
    library = Path(first.directory, "extension.so")
    shutil.copy(Path(first.value("select setting from pg_config where name = 'PKGLIBDIR'"), "auto_explain.so"), library)
    cluster.cli("edit-config", "--force", "-p", f"shared_preload_libraries=pg_stat_statements, {library}")
    cluster.cli("restart", first.name, "--force")
    library.unlink()  # the running server has loaded it
    try_again(first)
    seen_everywhere(first, "cannot_serve", "wrong", first, "extension.so is missing")
    text = token(first, "create")["token"]
    result = second.setup("join", text)
    assert result["code"] == CHECK_FAILED and "extension.so is missing" in result["error"], result

    assert second.setup("join", text, "--ignore-programs")["code"] == 0
    cluster.nodes.append(second)
    second.start()
    wait_for(lambda: "did not start" in second.log(), "a failed start")
    result = second.setup("join", text, "--timeout", 12)  # longer than the pause between two starts
    assert result["code"] == TIMED_OUT and "did not start" in result["error"], result


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_minor_update_is_a_pending_restart(make_cluster):
    programs = Path(plain_postgres.bin_dir())
    cluster = init_cluster(make_cluster, size=2, witness=True)
    leader, standby, _ = cluster.nodes
    version = int(leader.value("show server_version_num"))
    newer = version - 1 if version % 100 == 9 else version + 1
    old, new = (f"{number // 10000}.{number % 10000}" for number in (version, newer))
    copy = shutil.copytree(programs, Path(cluster.directory, "bin"), symlinks=True)
    run(["mount", "--bind", copy, programs], as_root=True)
    try:
        cluster.cli("restart", leader.name, standby.name, "--force")
        cluster.settle()
        program = (programs / "postgres").read_bytes().replace(old.encode(), new.encode())
        (programs / "next").write_bytes(program.replace(struct.pack("<i", version), struct.pack("<i", newer)))
        (programs / "next").chmod(0o755)
        (programs / "next").rename(programs / "postgres")
        for node in (leader, standby):
            seen_everywhere(leader, "update_pending", "risk", node, f"the installed {new}")
        assert f"server_version: {old}->{new}" in cluster.cli("list").stdout
        assert "Rolling restart complete" in cluster.cli("restart", "--rolling", "--pending", "--force").stdout
        assert [int(node.value("show server_version_num")) for node in (leader, standby)] == [newer, newer]
        for code in ("update_pending", "members_differ"):
            gone_everywhere(leader, code)
    finally:
        run(["umount", "--lazy", programs], as_root=True)


def test_clock_checksums_and_a_snapshot(make_cluster):
    cluster = init_cluster(make_cluster)
    leader, odd, _ = cluster.nodes
    codes = {key[0] for key in in_api(leader)}
    assert not codes & {"clocks_differ", "members_differ", "cannot_serve", "comparison_failed"}
    assert odd.stop() == 0
    run(["cp", "-a", odd.raft, f"{odd.raft}.snapshot"])
    run([Path(plain_postgres.bin_dir(), "pg_checksums"), "--disable", "-D", odd.data])
    odd.environ = preload(cluster.directory, "clock", AN_HOUR_AHEAD)
    odd.start()
    seen_everywhere(leader, "members_differ", "risk", odd, "data_checksums is off here, but on on n1")
    seen_everywhere(leader, "clocks_differ", "risk", odd, "s ahead of that of n1")
    cluster.settle()
    assert "cannot_serve" not in cluster.members(leader)[odd.name]

    assert odd.stop() == 0
    shutil.rmtree(odd.raft)
    os.rename(f"{odd.raft}.snapshot", odd.raft)
    odd.start()
    seen_everywhere(leader, "member_refused", "wrong", odd, "restored from a snapshot")
    listed = cluster.cli("list").stdout
    assert "| refused " in listed and "restored from a snapshot" in listed and "has stopped" not in listed, listed
    assert "refused" not in {row["State"] for row in json.loads(cluster.cli("list", "-f", "json").stdout)}
