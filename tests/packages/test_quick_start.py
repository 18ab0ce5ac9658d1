"""The README's quick start, and the adoption of Debian's cluster, under systemd."""

import json
import re

from lab.backends.systemd import ROOT, reboot, wait_streaming
from lab.features.appliance import at_a_terminal, install, join_command
from lab.processes import wait_for


def test_quick_start(site, deb):
    """Runs the lines as printed, and answers each question with yes."""
    block = re.search(r"## Quick start\n.*?```console\n(.*?)```", (ROOT / "README.md").read_text(), re.S)[1]
    hosts, said = site.add(3), {}
    for host in hosts:
        host.put(deb)
    for line in block.splitlines():
        where, command = re.fullmatch(r"(\w+)\$ +(.*?) *(?:#.*)?", line).groups()
        if "TOKEN" in command:
            command = command.replace("TOKEN", join_command(said["init"]).split()[-1])
        for host in hosts:
            if where in ("all", host.name.replace("host", "node")):
                said[command.split()[2]] = at_a_terminal(host, command)
    listed = re.sub(r"\x1b\[[0-9;]*m", "", said["list"])
    assert (listed.count("| Leader "), listed.count("| streaming ")) == (1, 2)
    assert "Successfully switched over" in said["switchover"]
    assert wait_streaming(hosts) is not hosts[0]


def test_adopted_cluster_starts_only_through_pgquorum_after_a_reboot(site, deb):
    (host,) = site.add(1)
    install(deb, [host])
    host.sql("create table kept as select 42 as answer")
    result = json.loads(host.text("pgquorum init --adopt /var/lib/postgresql/*/main --stop-existing -f json 2>log"))
    assert result["running"] and result["warnings"] == []
    reboot([host])
    wait_streaming([host])
    wait_for(lambda: host.succeeds("pg_isready"), "PostgreSQL")
    assert host.sql("insert into kept values (1); select sum(answer) from kept") == "43"
    assert "pgquorum.service" in host.text(f"cat /proc/$(head -n 1 {result['data_dir']}/postmaster.pid)/cgroup")
    assert host.text("systemctl list-units --all --no-legend --state=active,failed 'postgresql@*'") == ""
