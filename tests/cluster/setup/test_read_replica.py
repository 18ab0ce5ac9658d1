"""`pgquorum join --read-replica`."""

from pathlib import Path
from typing import Any

import yaml

from lab.features.findings import in_doctor
from lab.host import Host, init_cluster, token, voters
from lab.processes import wait_for
from lab.sql import query
from lab.story import with_long_lease


def test_a_read_replica_only_serves_reads(make_cluster: Any) -> None:
    cluster = with_long_lease(init_cluster(make_cluster, size=2, witness=True))
    primary, standby, _ = cluster.nodes
    before, voting = set(in_doctor(primary)), voters(primary)
    replica = Host(cluster, "reports")
    refused = replica.setup("join", token(primary, "create", "--witness")["token"], "--read-replica")
    assert "for a witness" in refused["error"] and replica.files() == []
    replica.join(token(primary, "create")["token"], "--read-replica")

    def reader_port() -> int:
        uri = cluster.cli("dsn", "-f", "uri", "--role", "replica").stdout.strip()
        return int(query(uri, "SHOW port", user=primary.superuser()["username"], password=primary.password())[0][0])

    assert reader_port() == replica.pg_port and voters(primary) == voting
    wait_for(lambda: not {key for key in in_doctor(primary) if key[1] != "note" or key[2] == replica.name} - before,
             "a doctor that has nothing new")
    assert cluster.cli("switchover", "--force", "--candidate", replica.name, check=False).returncode != 0
    assert replica.name not in primary.value("SHOW synchronous_standby_names")
    replica.stop()
    assert reader_port() == standby.pg_port


def test_a_read_replica_becomes_a_full_member(make_cluster: Any) -> None:
    """As docs/operate/membership.md#read-replicas says."""
    cluster = with_long_lease(init_cluster(make_cluster, size=2))
    primary = cluster.nodes[0]
    replica = Host(cluster, "reports")
    replica.join(token(primary, "create")["token"], "--read-replica")
    file = Path(replica.config_path)
    configuration = yaml.safe_load(file.read_text())
    del configuration["raft"]["voter"], configuration["tags"]["nofailover"], configuration["tags"]["nosync"]
    file.write_text(yaml.safe_dump(configuration))
    replica.stop()
    replica.start()
    wait_for(lambda: replica.name in voters(primary), "its vote")
    wait_for(lambda: cluster.members(primary)[replica.name]["role"] == "quorum_standby", "a quorum standby")
