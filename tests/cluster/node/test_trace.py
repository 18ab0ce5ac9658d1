"""The events of `log.trace` that checkers rely on, from a cluster that lives through all of them."""

import json
import os
import shutil

from lab.processes import wait_for


def events(node):
    """What the node has traced so far: event -> list of its lines."""
    found = {}
    with open(os.path.join(node.directory, "trace"), encoding="utf-8") as file:
        for text in file.read().splitlines():
            line = json.loads(text)
            found.setdefault(line["ev"], []).append(line)
    return found


def test_events(make_cluster):
    cluster = make_cluster(dcs={"synchronous_mode": True, "slots": {"archive": {"type": "physical"}}})
    cluster.start()
    former = cluster.wait_healthy()
    wait_for(lambda: "Sync Standby" in cluster.cli("list").stdout, "a synchronous standby")
    cluster.wait_applied()
    cluster.cli("switchover", "--force")
    primary = cluster.wait_healthy()
    assert primary is not former
    cluster.cli("reinit", cluster.scope, former.name, "--force", "--wait")
    cluster.wait_healthy()
    other = next(node for node in cluster.standbys() if node is not former)
    cluster.cli("remove", other.name, "--force", node=primary)
    other.kill_all()
    shutil.rmtree(other.raft)
    other.start()
    cluster.wait_healthy()
    wait_for(lambda: len(primary.rest("/cluster")[1]["voters"]) == 3, "its vote")
    primary.sql("select pg_switch_wal()")
    primary.sql("select pg_replication_slot_advance('archive', pg_current_wal_lsn())")
    wait_for(lambda: "slot.advance" in events(former), "its copy of the slot to follow")

    old, new, every = events(former), events(primary), {}
    for node in cluster.nodes:
        for event, lines in events(node).items():
            every.setdefault(event, []).extend(lines)
    assert not {"pg.start", "pg.open", "demote.begin", "pg.stop", "pg.close", "demote.end", "lock.acquire", "lock.renew",
                "lock.lost", "data.clone", "data.move"} - set(old)
    assert not {"promote.begin", "promote.end", "pg.open", "sync.publish", "sync.effective", "slot.create", "cfg.apply",
                "cmd.start", "cmd.end", "lock.acquire"} - set(new)
    assert not {"member.add", "member.promote", "member.remove", "data.discard"} - set(every)
    assert [other.name] in [line["set"] for line in new["sync.publish"]]
    assert old["cmd.start"][-1]["id"] == new["cmd.end"][-1]["id"] != 0
