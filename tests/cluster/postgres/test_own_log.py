"""A member's log in the data directory survives a rewind and a base backup."""

from pathlib import Path

from lab.features.divergence import diverge
from lab.processes import wait_for


def start(make_cluster, log_directory="log"):
    cluster = make_cluster()
    for node in cluster.nodes:
        node.extra.setdefault("postgresql", {})["parameters"] = {"log_directory": log_directory}
        node.write_config()
    cluster.start().settle()
    return cluster


def log_of(node):
    return Path(node.data, "log/postgresql.log").read_text()


def write_to_log(node, words):
    node.sql(f"do $$ begin raise log '{words}'; end $$")
    wait_for(lambda: words in log_of(node), "the line in the log")


def aside(node):
    return Path(f"{node.data}.pgquorum-log")


def assert_own_log(node):
    assert "words of the old primary" in log_of(node) and "words of its successor" not in log_of(node)
    assert not aside(node).exists()


def test_a_rewind_and_a_base_backup(make_cluster):
    cluster = start(make_cluster)
    write_to_log(cluster.settle(), "words of the old primary")
    old, new = diverge(cluster)
    write_to_log(new, "words of its successor")
    old.start()
    cluster.settle()
    assert "running pg_rewind" in old.log()
    assert_own_log(old)

    cluster.cli("reinit", old.name, "--force", "--wait")
    cluster.settle()
    assert old.log().count("PostgreSQL's log is kept in") == 2
    assert_own_log(old)

    # Without a copy in between, the log in the data directory is the member's own too.
    old.stop()
    cluster.make_directory(aside(old))
    cluster.make_directory(aside(old) / "log")
    (aside(old) / "log/postgresql.log").write_text("earlier words")
    old.start()
    cluster.settle()
    assert "words of the old primary" in log_of(old) and "stays beside the data directory" in old.log()
    assert (aside(old) / "log/postgresql.log").read_text() == "earlier words"


def test_a_log_among_the_database_files_is_not_moved(make_cluster):
    cluster = start(make_cluster, "pg_commit_ts")
    old, _ = diverge(cluster)
    old.start()
    cluster.settle()
    assert "cannot keep PostgreSQL's log through the rejoin: it has no directory of its own" in old.log()
    assert old.value("select to_regclass('diverged') is null") and not aside(old).exists()
