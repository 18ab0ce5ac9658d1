"""The choice of the keeper, and the checks before a rollback and its cancel."""

import os
import shutil

import pytest

from lab.features.backups import new_directory
from lab.features.findings import in_api, seen_everywhere
from lab.features.major_upgrade import assert_version, keeper_of, major_running, old_cluster, refused, to, upgrade
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import wait_for


def test_the_way_back_is_checked(make_cluster):
    """The old programs are behind a link, which the test removes."""
    link = new_directory(make_cluster(size=0), "programs") / "old"
    link.symlink_to(os.path.dirname(programs_of(13)))
    cluster = init_cluster(make_cluster, 2, True, bin_dir=f"{link}/bin")
    primary, keeper = cluster.databases()
    (witness,) = (node for node in cluster.nodes if node not in (primary, keeper))
    upgrade(cluster, *to(15), "--keeper", keeper.name, "--yes")
    rules = primary.rest("/config")[1]["postgresql"]["pg_hba"]
    new_rule = "hostssl all nobody ::1/128 cert clientname=DN"
    settings = {"idle_session_timeout": "1h", "session_preload_libraries": "pg_surgery"}
    cluster.cli("edit-config", "--force", "--set", f"postgresql.pg_hba={[*rules, new_rule]}",
                *(f"--pg={name}={value}" for name, value in settings.items()))
    said = refused(cluster, "rollback", "--yes")
    for words in ("rejects idle_session_timeout", "pg_surgery", "clientname", "repeat the command"):
        assert words in said
    link.unlink()
    assert "apt install postgresql-13" in refused(cluster, "rollback", "--yes")
    link.symlink_to(os.path.dirname(programs_of(13)))

    primary.kill_all()
    wait_for(lambda: "no_primary" in {key[0] for key in in_api(keeper)}, "the loss of the primary", 120)
    said = upgrade(cluster, "rollback", "--yes", node=keeper).stdout
    assert "rejects idle_session_timeout" in said and "because there is no primary" in said
    assert major_running(keeper) == 13

    cluster.cli("edit-config", "--force", "--set", f"postgresql.pg_hba={rules}", "--pg=operator_precedence_warning=on",
                *(f"--pg={name}=" for name in settings), node=keeper)
    primary.start()
    wait_for(lambda: "keeps PostgreSQL 15" in str(primary.rest("/explain")[1]), "the former primary")
    keeper.kill_all()
    wait_for(lambda: witness.rest("/state")[1]["lock"]["phase"] == "free", "the end of the lease", 120)
    assert "rejects operator_precedence_warning" in upgrade(cluster, "cancel", "--yes", node=primary).stdout
    assert major_running(primary) == 15


@pytest.mark.parametrize("lost", [("",), ("", ".upgrade")], ids=["directory", "volume"])
def test_a_delayed_standby_and_a_keeper_without_data(make_cluster, lost):
    cluster = old_cluster(make_cluster, 13)
    primary, standby, delayed = cluster.nodes
    delayed.edit({"postgresql": {"recovery_conf": {"recovery_min_apply_delay": "1h"}}, "tags": {"nosync": True}})
    wait_for(lambda: cluster.members(primary)[delayed.name].get("replay_held"), "the delay")
    cause = "is delayed by recovery_min_apply_delay"
    said = refused(cluster, *to(15), "--keeper", delayed.name, "--yes")
    assert f"{delayed.name}, which is to keep the old version, {cause}" in said
    assert f"{standby.name} is the only standby" in refused(cluster, *to(15), "--yes")
    said = upgrade(cluster, *to(15), "--keeper", standby.name, "--yes").stdout
    assert f"{delayed.name} {cause}: it stays behind" in said

    keeper = keeper_of(cluster)
    keeper.kill_all()
    for suffix in lost:
        shutil.rmtree(keeper.data + suffix)
    keeper.start()
    seen_everywhere(primary, "upgrade_keeper_lost", "risk", keeper, "empty data directory")
    assert "upgrade_unfinished" not in {key[0] for key in in_api(primary)}
    assert "is gone" in str(keeper.rest("/explain")[1])
    said = upgrade(cluster, "status").stdout
    assert "impossible" in said and "keeps" not in said
    assert "has lost it" in refused(cluster, "rollback", "--yes")
    delayed.edit({"postgresql": {"recovery_conf": {"recovery_min_apply_delay": "0"}}})
    upgrade(cluster, "finish", "--yes")
    assert_version(cluster, 15)
