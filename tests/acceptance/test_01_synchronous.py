"""Basic replication and synchronous mode."""

from lab.cluster import merge
from lab.processes import wait_for
from lab.features.synchronous import names
from reference import replicates, within


def nodes(cluster):
    return [cluster.node(f"postgres-{number}") for number in range(3)]


def test_1_1_first_node(batman):
    n0 = batman.join("postgres-0")
    within(10, lambda: batman.leads(n0), "n0 leads")
    within(15, lambda: batman.key("initialize"), "the cluster has its system identifier")


def test_1_2_sync_mode(batman):
    (n0,) = batman.nodes
    batman.change({"ttl": 20, "synchronous_mode": True}, n0)
    within(20, lambda: batman.sync("leader") == n0.name, "sync names n0")
    within(2, lambda: names(n0) == "", "commits wait for nobody")


def test_1_3_strict_without_standby(batman):
    (n0,) = batman.nodes
    batman.change({"synchronous_mode_strict": True}, n0)
    within(10, lambda: names(n0) == "__patroni_strict_sync_replica_placeholder__", "commits wait for a standby to come")


def test_1_4_replicas_join(batman):
    (n0,) = batman.nodes
    joined = [batman.join("postgres-1"), batman.join("postgres-2", tags={"replicatefrom": "postgres-0"})]
    n0.add_table("t1_4")
    for node in joined:
        within(20, lambda: node.has("t1_4"), f"the table is on {node}")


def test_1_5_clean_stop_of_a_sync_standby(batman):
    n0, n1, n2 = nodes(batman)
    assert n2.stop() == 0
    within(5, lambda: batman.sync() == n1.name, "n1 is the standby")
    within(10, lambda: names(n0) == '"postgres-1"', "commits wait for n1")
    n2.start()
    wait_for(lambda: batman.member(n2)["replication_state"] == "streaming", "n2 to stream")
    assert n1.stop() == 0
    within(10, lambda: batman.sync() == n2.name, "n2 is the standby")
    within(10, lambda: names(n0) == '"postgres-2"', "commits wait for n2")
    n1.start()
    within(10, lambda: batman.member(n1)["state"] == "running", "n1 runs")
    within(3, lambda: n2.status("/sync") == 200, "n2 is still the synchronous one")
    within(3, lambda: n1.status("/async") == 200, "n1 is not")


def test_1_6_stuck_sync_standby_in_pause(batman):
    n0, n1, n2 = nodes(batman)
    n0.add_table("t1_6")
    for node in (n1, n2):
        wait_for(lambda: node.has("t1_6"), f"the table on {node}")
    setting = {"postgresql": {"parameters": {"synchronous_commit": "remote_apply"}}}
    batman.change(merge({"pause": True, "maximum_lag_on_syncnode": 15000000}, setting), n0)
    wait_for(lambda: n0.value("show synchronous_commit") == "remote_apply", "the setting")
    n2.sql("select pg_wal_replay_pause()")
    n0.sql("set synchronous_commit = local; insert into t1_6 select generate_series(1, 1000000)")
    within(15, lambda: batman.sync() == n1.name, "n1 takes the place of the stuck one")
    n2.sql("select pg_wal_replay_resume()")
    within(3, lambda: n1.status("/sync") == 200, "n1 is the synchronous one")
    within(3, lambda: n2.status("/async") == 200, "n2 is not")
    setting["postgresql"]["parameters"]["synchronous_commit"] = "on"
    batman.change({"pause": None, "maximum_lag_on_syncnode": -1, **setting}, n0)


def test_1_7_several_sync_standbys(batman):
    n0, n1, n2 = nodes(batman)
    batman.change({"synchronous_node_count": 2, "synchronous_mode_strict": None}, n0)
    within(10, lambda: batman.sync() == "postgres-1,postgres-2", "two standbys")
    for node in (n1, n2):
        within(3, lambda: node.status("/sync") == 200, f"{node} is synchronous")
    batman.change({"synchronous_node_count": 1}, n0)
    assert n1.stop() == 0
    within(10, lambda: batman.sync() == n2.name, "n2 is the standby")
    n1.start()
    within(10, lambda: batman.member(n1)["state"] == "running", "n1 runs")
    within(3, lambda: n2.status("/sync") == 200, "n2 is still the synchronous one")
    within(3, lambda: n1.status("/async") == 200, "n1 is not")


def test_1_8_failover_after_pause(batman):
    n0, n1, n2 = nodes(batman)
    batman.order("pause", "batman", node=n0)
    wait_for(lambda: batman.key("lock")["unenforced"], "the pause is in force")
    assert n0.stop() == 0
    wait_for(lambda: batman.key("lock")["abandoned"], "the others know that it may still run")
    assert batman.ctl("resume", "batman", node=n1)[0] == 1, "Patroni would promote n2 beside it"
    code, text = batman.ctl("failover", "batman", "--candidate", n2.name, "--unfenced", n0.name, "--force", node=n1)
    assert code == 0 or "may still be in progress" in text, text  # the lease can outlast the command's wait of 20 s
    within(24, n2.writable, "n2 is primary")
    batman.order("resume", "batman", node=n1)
    assert n0.writable(), "the old one is open, without an agent"
    within(10, lambda: "recovery" in str(n2.rest("/history")[1]), "the history says why")
    within(10, lambda: "on_role_change primary batman" in n2.told(), "the callback of n2")
    batman.change({"synchronous_mode": False, "master_start_timeout": 0}, n2)
    within(10, lambda: n2.rest("/config")[1].get("master_start_timeout") == 0, "the setting is seen")
    replicates(n2, n1, 20, "t1_8")


def test_1_9_rejoin_with_rewind(batman):
    n0, _, n2 = nodes(batman)
    n0.add_table("diverged")
    n0.start()
    within(20, n0.secondary, "n0 is a standby")
    replicates(n2, n0, 20, "t1_9")
    assert not n0.has("diverged")


def test_1_10_duplicate_name(batman):
    second = batman.add_node("second", name="postgres-0", raft={"voter": False})
    second.start()
    words = "Can't start; there is already a node named 'postgres-0' running"
    within(5, lambda: second.says("CRITICAL", words), "it says why it ends")
    assert second.wait_exit() == 1
    batman.drop_node(second)


def test_1_11_strict_keeps_the_last_known(batman):
    n0, n1, n2 = nodes(batman)
    n0.set(tags={"nosync": True})
    batman.change({"synchronous_mode": True, "synchronous_mode_strict": True}, n2)
    within(5, lambda: batman.sync() == n1.name, "n1 is the standby")
    within(10, lambda: names(n2) == '"postgres-1"', "commits wait for n1")
    assert n2.stop() == 0
    within(10, n1.writable, "n1 is primary")
    words = "No active replication connections from Patroni members and synchronous_mode_strict is requested"
    within(5, lambda: n1.says("WARNING", words), "n1 says that nobody is there")
    within(10, lambda: (batman.sync("leader"), batman.sync()) == (n1.name, n2.name), "n2 is waited for")
    within(10, lambda: names(n1) == '"postgres-2"', "commits wait for n2")
