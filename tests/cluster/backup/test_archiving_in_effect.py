"""The alarm about archiving lasts until the running server archives again, whatever its files say."""

from lab.features.backups import archive, assert_restorable, backed_up_cluster, backup
from lab.features.configuration import configure, set_in_auto_conf
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.restore import insert
from lab.story import step


def test_the_alarm_follows_the_running_server(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=1)
    node = cluster.primary()
    configure(cluster, "-s", "backup.check_every=1s")

    def expect_alarm(text):
        seen_everywhere(node, "repository_unusable", "wrong", node, text)

    def restart():
        cluster.cli("restart", node.name, "--force")
        cluster.settle()

    with step("a command that was reset stays in effect until a reload"):
        set_in_auto_conf(node, "archive_command", "false")
        node.sql("SELECT pg_reload_conf()")
        expect_alarm("ALTER SYSTEM RESET archive_command")
        node.sql("ALTER SYSTEM RESET archive_command")
        expect_alarm("still runs with another archive_command")
        node.sql("SELECT pg_reload_conf()")
        gone_everywhere(node, "repository_unusable")
        archive(cluster)

    with step("archive_mode stays off until a restart, which the owner's own reload shows as pending"):
        set_in_auto_conf(node, "archive_mode", "off")
        restart()
        expect_alarm("ALTER SYSTEM RESET archive_mode")
        insert(cluster, 1)
        node.sql("ALTER SYSTEM RESET archive_mode")
        expect_alarm(f"archive_mode off, and archives no WAL; run `pgquorum restart {node}`")
        node.sql("SELECT pg_reload_conf()")
        seen_everywhere(node, "pending_restart", "risk", node)

    with step("the advice brings the backups back"):
        restart()
        gone_everywhere(node, "repository_unusable")
        backup(cluster, "now")
        assert_restorable(make_cluster, cluster, cluster.repository)
