"""What systemd sees of the program: readiness, the reason as status, the watchdog, reloads, levels in the journal."""

import os
import signal
import socket
import subprocess

import pytest
import yaml

from lab.cluster import BINARY
from lab.ports import free_ports
from lab.processes import environment, wait_for

pytestmark = pytest.mark.gate


class Service:
    """A witness that is alone, which is enough for this, with a socket for its notifications."""

    def __init__(self, directory):
        self.messages = []
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.setblocking(False)
        self.socket.bind(os.path.join(directory, "notify"))
        rest, peer = free_ports(2)
        config = {
            "scope": "service",
            "name": "w",
            "restapi": {"listen": f"127.0.0.1:{rest}"},
            "raft": {"self_addr": f"127.0.0.1:{peer}", "data_dir": os.path.join(directory, "raft")},
        }
        self.config_path = os.path.join(directory, "w.yml")
        with open(self.config_path, "w", encoding="utf-8") as file:
            yaml.safe_dump(config, file)
        self.log_path = os.path.join(directory, "log")
        with open(self.log_path, "wb") as log:
            stream = os.fstat(log.fileno())
            self.process = subprocess.Popen(
                [BINARY, "witness", self.config_path],
                stderr=log,
                env=environment(
                    NOTIFY_SOCKET=os.path.join(directory, "notify"),
                    WATCHDOG_USEC="200000",
                    JOURNAL_STREAM=f"{stream.st_dev}:{stream.st_ino}",
                ),
            )

    def heard(self, start, after=0):
        """Number of messages up to the first with this start behind `after`; 0: not yet."""
        try:
            while True:
                self.messages += self.socket.recv(4096).decode().split("\n")
        except BlockingIOError:
            pass
        for number, message in enumerate(self.messages[after:], after + 1):
            if message.startswith(start):
                return number
        return 0

    def stop(self):
        self.process.terminate()
        code = self.process.wait(60)
        self.heard("STOPPING=1")
        self.socket.close()
        return code


def test_systemd(tmp_path):
    service = Service(str(tmp_path))
    try:
        ready = wait_for(lambda: service.heard("READY=1"), "READY=1")
        wait_for(lambda: service.heard("STATUS="), "a status")
        wait_for(lambda: service.heard("WATCHDOG=1", service.heard("WATCHDOG=1")), "a second sign of life")
        service.process.send_signal(signal.SIGHUP)
        reloading = wait_for(lambda: service.heard("RELOADING=1", ready), "RELOADING=1")
        wait_for(lambda: service.heard("READY=1", reloading), "READY=1 after the reload")
        assert service.messages[reloading].startswith("MONOTONIC_USEC=")
    finally:
        code = service.stop()
    assert code == 0
    assert "STOPPING=1" in service.messages
    # A keep-alive arms systemd's watchdog even during a stop, and the agent may archive for 15 s after the last one.
    last = [message for message in service.messages if message.startswith("WATCHDOG")][-1]
    assert last.startswith("WATCHDOG_USEC=") and int(last.split("=")[1]) > 15_000_000
    with open(service.log_path, encoding="utf-8") as file:
        lines = file.read().splitlines()
    assert any(line.startswith("<6>pgquorum ") for line in lines), lines[:5]
