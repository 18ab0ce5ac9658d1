"""Cascading replication."""

import os

from lab.processes import wait_for
from reference import Scoped, within


def mark(node):
    path = os.path.join(node.data, f"marker of {node}")
    open(path, "w", encoding="utf-8").close()
    node.cluster.give(path)


def test_2_1_cascade(place):
    batman = Scoped(place)
    n0 = batman.join("postgres-0")
    wait_for(n0.writable, "n0 to be primary")
    mark(n0)
    n1 = batman.join("postgres-1", tags={"clonefrom": True})
    n0.add_table("t2_1")
    within(20, lambda: n1.has("t2_1"), "n1 replicates")
    within(12, lambda: batman.member(n1)["state"] == "running", "n1 runs")
    mark(n1)
    n2 = batman.join("postgres-2", tags={"replicatefrom": "postgres-1"})
    within(30, lambda: n2.has("t2_1"), "n2 replicates")
    assert os.path.exists(os.path.join(n2.data, "marker of postgres-1")), "copied from n1"
