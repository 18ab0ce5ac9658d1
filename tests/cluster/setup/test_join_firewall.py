"""The firewall commands that `join` prints name their sources. Scripts stand in for ufw and firewalld."""

import contextlib
import os
import re
import subprocess
from pathlib import Path

import pytest

from lab import isolation
from lab.host import CHECK_FAILED, Host, token

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")

STATUS = {"ufw": "Status: active", "firewall-cmd": "running"}
RULE = {"ufw": r"ufw allow proto tcp from (?P<source>\S+) to any port (?P<ports>[\d,]+)",
        "firewall-cmd": r"firewall-cmd --permanent --add-rich-rule=rule "
                        r"family=(ipv4(?= \S+ \S+\.)|ipv6(?= \S+ \S+:)) source address=(?P<source>\S+) "
                        r"port port=(?P<ports>\d+) protocol=tcp accept"}


@contextlib.contextmanager
def mounted(source, target):
    subprocess.run(["mount", "--bind", source, target], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", target], check=True)


@contextlib.contextmanager
def rejected(port):
    rules = f"table inet join_test {{ chain input {{ type filter hook input priority 0; " \
            f"tcp dport {port} tcp flags syn reject with tcp reset; }}; }}"
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete", "table", "inet", "join_test"], check=True)


def admitted(host, program, *words):
    """Runs the commands of a failed `join`, and returns the pairs of a source and a port that they admit."""
    directory = Path(host.cluster.directory, f"with-{program}")
    directory.mkdir(mode=0o755, exist_ok=True)
    (directory / program).write_text(f"#!/bin/sh\necho {STATUS[program]}\n")
    (directory / program).chmod(0o755)
    with mounted(directory, "/usr/local/sbin"):
        result = host.setup("join", *words)
    assert result["code"] == CHECK_FAILED, result
    script = "\n".join(['sudo() { echo "$@"; }', *re.findall(r"(?m)^    (.*)", result["error"])])
    commands = subprocess.run(["sh", "-ec", script], check=True, capture_output=True, text=True).stdout.splitlines()
    if program == "firewall-cmd":
        assert commands.pop() == "firewall-cmd --reload"
    rules = [re.fullmatch(RULE[program], command) for command in commands]
    assert all(rules), commands
    return {(rule["source"], int(port)) for rule in rules for port in rule["ports"].split(",")}


@pytest.mark.parametrize("member, own, by_name", [("192.0.2.1", "192.0.2.2", False), ("fd00::1", "fd00::2", False),
                                                  ("192.0.2.1", "192.0.2.2", True)])
def test_only_the_members_are_admitted(make_cluster, member, own, by_name):
    cluster = make_cluster(size=0)
    first, second = Host(cluster, "n1"), Host(cluster, "n2")
    first.address = member
    hosts = Path(cluster.directory, "hosts")
    hosts.write_text(f"127.0.0.1 localhost\n{member} first.example\n{own} second.example\n")
    subprocess.run(["ip", "link", "add", "members", "up", "type", "bridge"], check=True)
    for address in (member, own):
        subprocess.run(["ip", "address", "add", address, "dev", "members", *["nodad"] * (":" in address)], check=True)
    with mounted(hosts, "/etc/hosts"):
        first.complete("init", "--address", "first.example" if by_name else member, "--ignore-callers")
        words = (token(first, "create")["token"], "--address", "second.example" if by_name else own)
        for closed in (first.peer_port, second.pg_port):  # before and after a member has answered
            for program in STATUS:
                with rejected(closed):
                    pairs = admitted(second, program, *words)
                ports = {port for _, port in pairs}
                assert pairs == {(source, port) for source in (member, own) for port in ports}
                assert len(ports) == 4 and ports > {second.peer_port, second.rest_port, second.pg_port}
