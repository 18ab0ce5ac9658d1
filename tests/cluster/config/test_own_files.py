"""Another program overwrites the generated files and has PostgreSQL load them. The agent puts its own back."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from lab.features.backups import archive, backed_up_cluster, backup, backup_json
from lab.features.configuration import configure, set_in_auto_conf
from lab.features.findings import in_api, seen_everywhere
from lab.features.replicas import receivers_frozen
from lab.features.synchronous import BLOCK, names, record, wait_standbys
from lab.host import init_cluster
from lab.processes import freeze, thawing, wait_for

FOREIGN = "include 'postgresql.base.conf'\narchive_command = '/bin/true'\nssl = on\n"


def overwrite(node, name, change):
    """Returns the former text."""
    path = Path(node.data, name)
    before = path.read_text()
    with closing(node.connect()) as session:  # the new text may admit nobody
        draft = path.with_name("draft")
        draft.write_text(change(before))
        shutil.chown(draft, path.owner())
        draft.rename(path)
        session.cursor().execute("select pg_reload_conf()")
    return before


def appending(line):
    return lambda text: f"{text}{line}\n"


def wait_restored(node, name, text):
    wait_for(lambda: Path(node.data, name).read_text() == text, f"the agent's {name}")


def test_each_overwriting_is_undone_and_reported(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    node, = cluster.nodes
    set_in_auto_conf(node, "work_mem", "7MB")
    base = Path(node.data, "postgresql.base.conf")
    base.write_text(own := base.read_text() + "temp_buffers = '9MB'\n")
    node.sql("select pg_reload_conf()")

    rules = overwrite(node, "pg_hba.conf", lambda _: "host all all all reject\n")
    wait_restored(node, "pg_hba.conf", rules)
    seen_everywhere(node, "config_overwritten", "note", node, "pg_hba.conf, 1 time(s)")
    copy = Path(node.raft, "foreign-pg_hba.conf")
    assert copy.read_text() == "host all all all reject\n" and copy.stat().st_mode & 0o077 == 0

    for _ in range(3):
        wait_restored(node, "postgresql.conf", overwrite(node, "postgresql.conf", appending("geqo = off")))
    seen_everywhere(node, "config_overwritten", "risk", node, "postgresql.conf, 4 time(s)")
    wait_for(lambda: node.value("show geqo") == "on", "the reload")
    assert (node.value("show work_mem"), node.value("show temp_buffers"), base.read_text()) == ("7MB", "9MB", own)

    # A list that PostgreSQL refuses leaves the last good rules in force, not the foreign ones.
    undo = node.edit({"postgresql": {"pg_hba": ["host all all all no-such-method"]}})
    seen_everywhere(node, "config_refused", "wrong", node, "pg_hba")
    wait_restored(node, "pg_hba.conf", overwrite(node, "pg_hba.conf", appending("# foreign")))
    undo()

    # Without a list, the file is the owner's.
    configure(cluster, "-s", "postgresql.pg_hba=null")
    overwrite(node, "pg_hba.conf", appending("# mine"))
    wait_restored(node, "postgresql.conf", overwrite(node, "postgresql.conf", appending("geqo = off")))
    assert Path(node.data, "pg_hba.conf").read_text().endswith("# mine\n")


def test_rules_are_put_back_although_postgresql_refuses_the_other_file(make_cluster):
    """PostgreSQL then loads pg_hba.conf, but does not show that it has reloaded."""
    cluster = init_cluster(make_cluster, size=1)
    node, = cluster.nodes
    rules = Path(node.data, "pg_hba.conf").read_text()
    with thawing(freeze(lambda: [node.process.pid])):
        overwrite(node, "postgresql.conf", appending("no_such_parameter = 1"))
        overwrite(node, "pg_hba.conf", lambda text: f"host shop all all reject\n{text}")
    wait_for(lambda: Path(node.data, "pg_hba.conf").read_text() == rules, "the agent's rules", 90)
    seen_everywhere(node, "config_overwritten", "note", node, "pg_hba.conf, postgresql.conf")


def test_a_standby_streams_and_is_blocked_again(make_cluster):
    cluster = init_cluster(make_cluster, size=2)
    standby, = cluster.standbys()
    overwrite(standby, "postgresql.conf", lambda _: FOREIGN)
    seen_everywhere(standby, "config_overwritten", "note", standby, "postgresql.conf")
    wait_for(lambda: names(standby) == BLOCK and standby.value("show primary_conninfo"), "the agent's settings")
    cluster.settle()


def test_a_standby_that_lacks_an_unconfirmed_commit_leaves_the_set(make_cluster):
    cluster = init_cluster(make_cluster, size=2, options=("--ttl", "30"))
    primary = cluster.primary()
    standby, = wait_standbys(cluster, 1)
    configure(cluster, "-s", "synchronous_mode_strict=true")  # so that its silence alone never removes the standby
    value = names(primary)
    with receivers_frozen([standby]):
        with thawing(freeze(lambda: [primary.process.pid])):
            overwrite(primary, "postgresql.conf", appending("synchronous_standby_names = ''"))
            primary.sql("create table unconfirmed as select generate_series(1, 1000)")
        wait_for(lambda: record(cluster)[1] == [], "an empty synchronous set")
        wait_for(lambda: names(primary) not in ("", BLOCK), "commits to wait again")
        assert record(cluster)[1] == []
    wait_standbys(cluster, 1)
    wait_for(lambda: names(primary) == value, "the former value")


@pytest.mark.skipif(shutil.which("pgbackrest") is None, reason="needs Debian's pgbackrest")
def test_wal_that_was_discarded_in_a_pause_is_a_gap(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    node, = cluster.nodes
    configure(cluster, "-s", "backup.check_every=1d")
    cluster.cli("pause", "--wait")
    wait_for(lambda: node.value("show restart_after_crash") == "on", "the settings of a pause")
    overwrite(node, "postgresql.conf", appending("archive_command = '/bin/true'"))
    seen_everywhere(node, "repository_unusable", "wrong", node, "something else has set archive_command")
    node.sql("create table discarded ()")
    segment = archive(cluster)
    assert node.value("show archive_command") == "/bin/true"

    cluster.cli("resume", "--wait")
    wait_for(lambda: "pgbackrest" in node.value("show archive_command"), "the agent's command")
    wait_for(lambda: segment in backup_json(cluster, "list", check=False).get("unprotected", ""), "the gap")
    backup(cluster, "now")
    wait_for(lambda: {code for code, level, _ in in_api(node) if level == "wrong"} == set(), "the end of the gap")
