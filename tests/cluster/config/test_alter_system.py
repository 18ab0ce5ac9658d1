"""A setting that only one member has would end at a switchover. So ALTER SYSTEM SET is refused, and an existing value
is a finding. So is a setting that ends crash safety, wherever it comes from."""

import re
from pathlib import Path

import psycopg2.errors
import pytest

from lab.features.canceled_commits import MAJORS
from lab.features.configuration import configure, set_in_auto_conf
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import wait_for
from lab.story import step, with_long_lease


def auto_conf(node):
    return Path(node.data, "postgresql.auto.conf").read_text()


def hint(node, statement):
    with pytest.raises(psycopg2.errors.FeatureNotSupported) as refusal:
        node.sql(statement)
    return refusal.value.diag.message_hint


def advice(node, code):
    (text,) = [row["advice"] for row in node.rest("/findings")[1]["findings"] if row["code"] == code]
    return text


def run_edit_config(cluster, text):
    configure(cluster, *re.search(r"pgquorum edit-config((?: -p \S+[^\s.])+)", text)[1].split())


@pytest.mark.parametrize("major", MAJORS)
def test_set_is_refused_with_the_command_that_works(make_cluster, major):
    cluster = with_long_lease(init_cluster(make_cluster, size=1, bin_dir=programs_of(major)))
    node = cluster.settle()

    with step("the hint is the command"):
        run_edit_config(cluster, hint(node, "/* a comment */ ALTER SYSTEM SET IntervalStyle TO 'iso_8601'"))
        assert node.value("show intervalstyle") == "iso_8601" and "iso" not in auto_conf(node)

    with step("a value that may be a secret reaches no log"):
        assert hint(node, "alter system set pgrst.jwt_secret = 'hunter2'").endswith(" -p pgrst.jwt_secret=VALUE")
        assert hint(node, "alter system set archive_command = 'put -p hunter2'").endswith(" -p archive_command=VALUE")
        assert hint(node, "alter system set search_path = ''").endswith(" -p search_path=VALUE")
        assert "hunter2" not in node.whole_log() and "archive_command=VALUE" in node.whole_log()

    with step("a value can be removed, and other ways to set one stay"):
        for removal in ("reset work_mem", "set work_mem to default", "reset all"):
            set_in_auto_conf(node, "work_mem", "7MB")
            node.sql(f"alter system {removal}")
            assert "work_mem" not in auto_conf(node)
        node.sql("set work_mem = '7MB'; alter database postgres set work_mem = '7MB'; alter role all set jit = off")

    with step("the key allows it, without a restart"):
        configure(cluster, "-s", "postgresql.allow_alter_system=true")
        node.sql("alter system set temp_buffers = '9MB'")
        node.sql("select pg_reload_conf()")
        seen_everywhere(node, "altered_settings", "note", node, "temp_buffers")
        configure(cluster, "-s", "postgresql.allow_alter_system=null")
        assert hint(node, "alter system set temp_buffers = '10MB'").endswith(" -p temp_buffers=10MB")


def test_a_members_own_values_are_findings(make_cluster):
    cluster = with_long_lease(init_cluster(make_cluster, size=2))
    primary = cluster.settle()
    (standby,) = cluster.standbys()

    def alter(**settings):
        for name, value in settings.items():
            set_in_auto_conf(standby, name, value)
        standby.sql("select pg_reload_conf()")

    def reset(*names):
        for name in names:
            standby.sql(f"alter system reset {name}")
        standby.sql("select pg_reload_conf()")

    with step("a new cluster has none"):
        wait_for(lambda: cluster.cli("doctor", check=False).stdout.count("settings") >= 2, "both members' checks")
        assert not {"altered_settings", "crash_unsafe"} & {code for code, _, _ in in_api(primary)}

    with step("the advice moves the values to all members, but shows no secret and spreads no danger"):
        alter(timezone="Asia/Tokyo", work_mem="7MB", fsync="off", **{"pgrst.jwt_secret": "hunter2"})
        seen_everywhere(primary, "altered_settings", "risk", standby, ": pgrst.jwt_secret, timezone, work_mem")
        text = advice(primary, "altered_settings")
        assert "edit-config -p pgrst.jwt_secret=VALUE -p timezone=Asia/Tokyo -p work_mem=7MB." in text
        run_edit_config(cluster, text)
        reset("pgrst.jwt_secret", "timezone", "work_mem")
        gone_everywhere(primary, "altered_settings")
        assert [node.value("show timezone") for node in cluster.nodes] == ["Asia/Tokyo"] * 2

    with step("fsync is off by ALTER SYSTEM"):
        seen_everywhere(primary, "crash_unsafe", "wrong", standby, "fsync = off")
        assert "ALTER SYSTEM RESET fsync" in advice(primary, "crash_unsafe")
        reset("fsync")
        gone_everywhere(primary, "crash_unsafe")

    with step("full_page_writes is off in an included file"):
        with open(Path(standby.data, "postgresql.base.conf"), "a", encoding="utf-8") as file:
            file.write("full_page_writes = off\n")
        standby.sql("select pg_reload_conf()")
        seen_everywhere(primary, "crash_unsafe", "wrong", standby, "full_page_writes = off")
        run_edit_config(cluster, advice(primary, "crash_unsafe"))
        gone_everywhere(primary, "crash_unsafe")

    with step("more settings than one command can name hide nothing"):
        alter(fsync="off", **{f"app.{'x' * 60}{n}": n for n in range(100)})
        seen_everywhere(primary, "altered_settings", "risk", standby, ", and more")
        assert advice(primary, "altered_settings").endswith("pg_reload_conf()")
        seen_everywhere(primary, "crash_unsafe", "wrong", standby)
