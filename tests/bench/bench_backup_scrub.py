"""What a slow scrub costs a backup, and what an interruption costs the scrub."""

import time

from lab.features.configuration import configure
from lab.features.long_work import newest, scrub_percent, wait_scrub_at
from lab.features.procedures import terminal
from lab.processes import wait_for

SCRUB_S = 40  # for one member
LIMIT_S = 20 * SCRUB_S


def seconds_until_backup_begins(node):
    before, begun = newest(node, "backup").get("id"), time.monotonic()
    with terminal(node, "backup", "now") as command:
        wait_for(lambda: newest(node, "backup").get("id") != before, "the backup's start", LIMIT_S)
        waited = time.monotonic() - begun
        said = command.stdout.read()
        assert command.wait() == 0, said
    return waited


def percent_read_again(node):
    """Of the member's data, if its agent is killed halfway."""
    wait_scrub_at(node, 50, LIMIT_S)
    before = scrub_percent(node)
    node.kill_agent()
    node.start()
    (after,) = wait_for(lambda: (now := scrub_percent(node)) is not None and [now], "the scrub to go on", LIMIT_S)
    return max(before - after, 0)


def rows(cluster):
    """The cluster has backups. The scrub's rate is set so that each member takes SCRUB_S at any size."""
    primary, node = cluster.settle(), cluster.databases()[0]  # the scrub begins there
    size = int(primary.value("select sum(pg_database_size(oid)) from pg_database"))
    rate = primary.rest("/config")[1].get("scrub_rate", "32MB")
    configure(cluster, "-s", f"scrub_rate={size // SCRUB_S // 1024}kB")
    with terminal(node, "scrub"):
        again = percent_read_again(node)
        waited = seconds_until_backup_begins(node)
    if newest(node, "scrub")["state"] == "running":
        cluster.cli("procedure", "cancel")
    configure(cluster, "-s", f"scrub_rate={rate}")
    cluster.settle()
    return {f"a backup waits for a scrub of {SCRUB_S} s a member, s": waited,
            "data that a scrub reads again after a restart halfway, %": float(again)}
