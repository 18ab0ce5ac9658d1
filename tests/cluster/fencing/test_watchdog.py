"""The watchdog device (acceptance 4), and PostgreSQL that crashes again and again."""

from lab.features.watchdog import Fifo, watchdog_of
from lab.processes import wait_for


def test_required_watchdog(make_cluster):
    cluster = make_cluster(size=1, ttl=21)
    node = cluster.nodes[0]
    device = watchdog_of(node)
    try:
        node.extra = {"watchdog": {"mode": "required", "driver": device.driver, "device": device.path, "safety_margin": 5}}
        node.write_config()
        cluster.start()
        cluster.wait_healthy()
        device.hears("Ctimeout=16\n1")
        assert node.stop() == 0
        device.hears("V")

        # Required and not there: no primary.
        device.close()
        node.start()
        wait_for(lambda: "watchdog" in node.rest("/patroni")[1]["pgquorum"]["reason"], "the reason")
        assert node.postmaster() is None or node.value("select pg_is_in_recovery()")
        device = watchdog_of(node)
        cluster.wait_healthy()
        device.hears("1")
    finally:
        device.close()


def test_ttl_below_the_safety_margin(make_cluster):
    """Patroni's usual margin and our default ttl."""
    cluster = make_cluster(size=1, ttl=8)
    node = cluster.nodes[0]
    device = Fifo(node)
    node.extra = {"watchdog": {"mode": "required", "driver": "testing", "device": device.path, "safety_margin": 5}}
    node.write_config()
    cluster.start().wait_healthy()
    cluster.patch({"ttl": 3})
    device.hears("Ctimeout=2\n1")
    cluster.cli("restart", "--force")
    cluster.wait_healthy()
    status, answer = node.rest("/config", "PATCH", {"ttl": 1})
    assert status == 400 and "watchdog.mode" in answer
    assert node.rest("/check-config", "POST", {"ttl": 1}) == (status, answer)
    for change, words in (("ttl=1", "watchdog.mode"), ("slots.Bad-Name.type=physical", "Bad-Name")):
        result = cluster.cli("edit-config", "--dry-run", "-q", "-s", change, check=False)
        assert result.returncode == 1 and words in result.stdout, result
    assert node.rest("/config?consistent=true")[1]["ttl"] == 3


def test_crash_loop(make_cluster):
    """Restarted here each time, until somebody healthy is there to take over; nothing is lost by that."""
    cluster = make_cluster(dcs={"crash_handover": False}).start()
    leader = cluster.wait_healthy()
    with cluster.writers(each=False) as writers:
        for number in range(3):
            writers.wait_writes(20)
            pid = leader.kill_postmaster()
            wait_for(lambda: leader.postmaster() not in (None, pid), f"restart {number + 1} of PostgreSQL on {leader}")
        assert cluster.wait_primary(other_than=leader)
        writers.wait_writes(20)
    cluster.verify(writers)
    assert "keeps crashing" in leader.log()
