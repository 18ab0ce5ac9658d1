"""The API password can run programs on every host, so it must not cross the network in clear."""

import base64
import contextlib
import os
import signal
import socket
import threading

import pytest

import isolation
from findings import InitHost, wait_settled
from processes import wait_for
from test_join_token import token, voters
from test_releases import install

ETH_P_ALL = 3
COMMANDS = (["list"], ["doctor"], ["show-config"], ["history"], ["explain"], ["token", "list"], ["pause"], ["resume"],
            ["edit-config", "--force", "-p", "archive_cleanup_command=/bin/true"], ["reload", "main", "--force"])


def basic(host):
    return base64.b64encode("{username}:{password}".format(**host.file()["restapi"]["authentication"]).encode())


@contextlib.contextmanager
def packets_with(secret):
    """Collects the packets of this test's own network namespace that hold `secret`."""
    if os.geteuid() != 0 or isolation.obstacle():
        pytest.skip("needs root and a network namespace")
    found, end = [], b"the last packet of this recording"

    def record():
        while end not in (packet := tap.recv(1 << 17)):
            found.extend([packet] * (secret in packet))

    def ended():
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            sender.sendto(end, ("127.0.0.1", 9))
        return not recorder.is_alive()

    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL)) as tap:
        tap.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 24)
        recorder = threading.Thread(target=record, daemon=True)
        recorder.start()
        try:
            yield found
        finally:
            wait_for(ended, "the end of the recording")


def run_commands(host):
    for words in COMMANDS:
        result = host.cluster.cli(*words, node=host, check=words != ["doctor"])
        assert "does not answer" not in result.stdout and "Failed" not in result.stdout


def test_cluster_of_the_last_release(make_cluster):
    """It stays with plain HTTP, also on the hosts that join it now."""
    cluster = make_cluster(size=0)
    first, second, third = (InitHost(cluster, name) for name in ("n1", "n2", "n3"))
    first.binary = install(cluster, "0.2.0")
    second.join(first.complete("init", "--address", "127.0.0.1")["token"])
    third.join(token(second, "create")["token"])
    wait_for(lambda: voters(first) == ["n1", "n2", "n3"], "three voters")
    assert not any("certfile" in host.file()["restapi"] for host in cluster.nodes)
    with packets_with(basic(first)) as found:
        run_commands(second)
    assert not found
    assert third.rest("/reload", "POST", {}, headers={"Authorization": b"Basic " + basic(first)})[0] == 202

    # Without its agent, a member needs the password.
    third.process.send_signal(signal.SIGSTOP)
    with packets_with(basic(first)) as found:
        cluster.cli("-d", f"127.0.0.1:{second.rest_port}", "pause", node=third)
    third.process.send_signal(signal.SIGCONT)
    assert found and all(b"PATCH /config" in packet for packet in found)
