"""What the file of one node changes on its server, and what belongs to its host."""

import os

from lab.processes import wait_for


def test_own_settings(make_cluster):
    cluster = make_cluster(size=1)
    (old,) = cluster.nodes
    custom = os.path.join(cluster.directory, "custom.conf")
    with open(custom, "w", encoding="utf-8") as file:
        file.write("work_mem = '7MB'\n")
    common = {
        "custom_conf": custom,
        "pg_ident": ["somebody from_outside postgres"],
        "parameters_primary": {"maintenance_work_mem": "20MB"},
        "parameters_replica": {"maintenance_work_mem": "30MB"},
    }
    old.extra = {"postgresql": common}
    old.write_config()
    cluster.start()
    cluster.wait_healthy()
    space = os.path.join(old.directory, "space")
    cluster.make_directory(space)
    old.sql(f"create tablespace elsewhere location '{space}'")
    old.sql("create table kept tablespace elsewhere as select 1 as a")

    new = cluster.add_node("n2", tags={"noloadbalance": True}, postgresql=dict(common))
    own = new.extra["postgresql"]
    own["basebackup"] = [{"tablespace-mapping": f"{space}={new.directory}/space"}]  # on another host it would be the same path
    own["parameters"] = {"recovery_min_apply_delay": "1h"}
    new.write_config()
    new.start()
    assert cluster.wait_healthy() is old
    assert new.status("/replica") == 503 and new.status("/health") == 200
    old.sql("insert into kept values (2)")
    waiting = "select 1 from pg_stat_activity where backend_type = 'startup' and wait_event = 'RecoveryApplyDelay'"
    wait_for(lambda: new.sql(waiting), "the standby to hold the row back")
    assert new.value("select count(*) from kept") == 1 and old.sql(waiting) == []
    own["parameters"] = {}
    new.write_config()
    assert new.rest("/reload", "POST", {})[0] == 202
    wait_for(lambda: new.value("select count(*) from kept") == 2, "the row")

    same_data = new.watch_data()
    cluster.cli("reinit", cluster.scope, new.name, "--force", "--wait")
    cluster.wait_healthy()
    assert not same_data(), "copied anew"

    def settings(node):
        names = ("work_mem", "maintenance_work_mem")
        return [node.value(f"show {name}") for name in names] + [node.value("select pg_read_file(current_setting('ident_file'))")]

    for primary, standby in ((old, new), (new, old)):
        if primary is new:
            cluster.cli("switchover", "--candidate", new.name, "--force")
            assert cluster.wait_healthy() is new
        for node, memory in ((primary, "20MB"), (standby, "30MB")):
            wait_for(lambda: settings(node)[:2] == ["7MB", memory], f"{node} to have the settings of its role")
            assert common["pg_ident"][0] in settings(node)[2]
            assert node.value("select count(*) from kept") == 2
