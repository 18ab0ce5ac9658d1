"""Restarts of several members go one at a time, and stop at the first failure."""

import shutil
from pathlib import Path

from lab.features.configuration import cli, configure, edit, started
from lab.features.procedures import everywhere, postmasters, raise_and_lower_limits
from lab.processes import wait_for


def test_restart_stops_at_the_first_failure(make_cluster):
    cluster, primary = started(make_cluster, size=3)
    first, second = cluster.standbys()
    edit(cluster, parameters={"shared_preload_libraries": "pg_stat_statement"})
    wait_for(lambda: all(member.get("pending_restart") for member in cluster.members().values()), "pending restarts")
    before = postmasters(cluster)
    for options in (["--pending"], ["--rolling"]):
        status, text = cli(cluster, "restart", cluster.scope, "--force", *options)
        assert status == 1 and 'FATAL: could not access file "pg_stat_statement"' in text, text
        assert cluster.wait_healthy() is primary
        assert [node for node, pid in postmasters(cluster).items() if pid != before[node]] == [first]

    edit(cluster, parameters={"shared_preload_libraries": "pg_stat_statements"})
    status, text = cli(cluster, "restart", cluster.scope, "--force")
    assert status == 0, text
    assert [line.split()[-1] for line in text.splitlines() if line.startswith("Success")] == [
        first.name, second.name, primary.name]
    assert everywhere(cluster, "shared_preload_libraries") == {"pg_stat_statements"}


def test_rolling_restart(make_cluster):
    cluster, primary = started(make_cluster, size=3)
    with cluster.writers() as writers:
        writers.wait_writes()
        raise_and_lower_limits(cluster, primary)
        cluster.verify(writers)


def test_rolling_restart_needs_a_successor(make_cluster):
    cluster, node = started(make_cluster)
    before = node.postmaster()
    status, text = cli(cluster, "restart", cluster.scope, "--rolling", "--force")
    assert status == 1 and "no standby can take over from n1" in text
    assert node.postmaster() == before
    status, text = cli(cluster, "restart", "--rolling", "--pg-version", "12.0", "--force")
    assert status == 0 and "None of these members needs a restart" in text
    status, text = cli(cluster, "restart", "--rolling", "--pg-version", "99.1", "--force")
    assert status == 1 and "no standby can take over from n1" in text


def test_a_standby_that_has_much_to_replay(make_cluster):
    """Its restart may take longer than pg_ctl_timeout, as long as it gets on. A slow archive makes it long."""
    cluster, primary = started(make_cluster, size=2, wal_keep_size="1GB")
    (standby,) = cluster.standbys()
    archive = Path(cluster.directory, "archive")
    cluster.make_directory(archive)
    for _ in range(10):
        name = primary.value("select pg_walfile_name(pg_logical_emit_message(false, '', ''))")
        primary.sql("select pg_switch_wal()")
        cluster.give(shutil.copy(Path(primary.data, "pg_wal", name), archive))
    cluster.wait_caught_up()
    slow = f"cp {archive}/%f %p && sleep 1 && touch {archive}/%f.fetched"
    configure(cluster, "-s", "postgresql.pg_ctl_timeout=6", "-s", f"postgresql.recovery_conf.restore_command={slow}")
    status, text = cli(cluster, "restart", cluster.scope, standby.name, "--force")
    assert status == 0, text
    assert Path(archive, f"{name}.fetched").exists()
