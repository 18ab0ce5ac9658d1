"""Members of the previous release get all that they read from this one."""

from lab.features import releases
from lab.features.configuration import state
from lab.features.slots import slots
from lab.processes import wait_for
from lab.story import step

SLOTS_MAX = 128


def test_mixed_founders(make_cluster):
    cluster = make_cluster(ttl=30, dcs={"postgresql": {"parameters": {"max_replication_slots": SLOTS_MAX + 10}}})
    older, *newer = cluster.nodes
    older.binary = releases.install(cluster, releases.LAST)

    with step("they form one cluster"):
        cluster.start()
        cluster.settle()
        assert len({state(node)["cluster"]["id"] for node in cluster.nodes}) == 1

    with step("each may stop"):
        for node in cluster.nodes:
            wait_for(lambda node=node: node.status("/may-stop") == 200, f"may-stop on {node}")

    with step("requests are relayed in both directions"):
        for sender, target in ((older, newer[0]), (newer[0], older)):
            assert sender.rest(f"/samples?member={target.name}")[0] == 200

    with step("a primary of either release publishes more than SLOTS_MAX slots"):
        names = {f"slot_{number:03}" for number in range(SLOTS_MAX)}
        cluster.patch({"slots": {name: {"type": "physical"} for name in names}})
        for primary in (older, newer[0]):
            if cluster.settle() is not primary:
                cluster.switchover(to=primary)
            wait_for(lambda primary=primary: len(slots(primary)) == SLOTS_MAX + 2, "the slots, and two of members")
            for node in cluster.nodes:
                wait_for(lambda node=node, primary=primary: published(node, primary) == set(slots(primary)),
                         f"{node} to know all slots of {primary}")


def published(node, primary):
    return {slot["name"] for slot in node.cluster.members(node)[primary.name]["pgquorum"]["slots"]}
