"""A channel works on every member from the moment at which `pgquorum notify` returns."""

from lab.features.notifications import Receiver
from lab.processes import wait_for


def test_a_failover_right_after_the_setup_is_notified(cluster):
    """The Raft leader sends it, and the command runs on each member in turn."""
    for node in 2 * cluster.nodes:
        cluster.settle()
        candidate = cluster.standbys()[0]
        with Receiver() as receiver:
            cluster.cli("notify", "url", input=receiver.url, node=node)
            cluster.cli("failover", "--candidate", candidate.name, "--force")
            wait_for(lambda: any(event == "failover" for event, _, _ in receiver.events()), "its message", 20)
            cluster.cli("notify", "off", "url")
