"""How far a copy is can be seen while it goes on."""

import json
import re

from lab.processes import wait_for


def test_progress_of_a_clone(make_cluster):
    cluster = make_cluster()
    for node in cluster.nodes:
        # An empty database of some 23 MB takes seconds like that; pg_basebackup reports each second.
        node.extra = {"postgresql": {"basebackup": [{"max-rate": "3M"}]}}
        node.write_config()
    cluster.start()

    def in_table():
        found = re.search(r"creating replica \((\d+)%\)", cluster.cli("list", check=False).stdout)
        return found and 0 < int(found.group(1)) < 100

    def in_json():
        for row in json.loads(cluster.cli("list", "-f", "json").stdout):
            progress = row.get("Progress")
            if progress and 0 < progress["percent"] < 100:
                assert row["State"] == "creating replica"
                assert 0 < progress["bytes"] < progress["total_bytes"]
                return True
        return False

    def in_api():
        for node in cluster.nodes:
            ours = node.rest("/patroni")[1]["pgquorum"]
            if 0 < ours.get("task_percent", 0) < 100:
                return 0 < ours["task_bytes"] < ours["task_total_bytes"]
        return False

    wait_for(in_table, "the progress in the table")
    wait_for(in_json, "the progress in JSON")
    wait_for(in_api, "the progress in a node's own status")
    cluster.wait_healthy()
    assert "%" not in cluster.cli("list").stdout
    assert "Progress" not in cluster.cli("list", "-f", "json").stdout
