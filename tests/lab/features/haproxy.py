"""The real HAProxy on an application's host, with the file that `pgquorum dsn -f haproxy` prints."""

import contextlib
import os
import subprocess
import tempfile
from pathlib import Path

from lab.backends.namespaces import command
from lab.processes import environment, wait_for

# scripts/dev/haproxy13 unpacks the second.
PROGRAMS = {"installed": "/usr/sbin/haproxy", "debian13": os.environ.get("PGQUORUM_TEST_HAPROXY13")}
PRIMARY_PORT, STANDBYS_PORT = 5000, 5001


def printed_file(cluster):
    return cluster.cli("dsn", "-f", "haproxy").stdout


def workers(process):
    """Those that it has started with -W."""
    return Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()


@contextlib.contextmanager
def haproxy(cluster, machine=None, text=None, program=PROGRAMS["installed"], options=(), **variables):
    """Runs it in the network of `machine`, or in the caller's, with `text` or else today's printed file. Yields the
    process, with the path `log`, once it listens. Connections wait from then on until it has found the primary."""
    directory = Path(tempfile.mkdtemp(prefix="haproxy-", dir=cluster.directory))
    config, log = directory / "haproxy.cfg", directory / "haproxy.log"
    config.write_text(text or printed_file(cluster))
    enter = machine.enter if machine else []
    with open(log, "w") as output:
        process = subprocess.Popen([*enter, program, "-db", "-f", config, *map(str, options)], stdin=subprocess.DEVNULL,
                                   stdout=output, stderr=output, env=environment(**variables))

    def listens():
        return any(f"pid={pid}," in command(*enter, "ss", "-Hltnp") for pid in workers(process) or [process.pid])

    try:
        wait_for(lambda: process.poll() is not None or listens(), "HAProxy to listen")
        assert process.poll() is None, "HAProxy does not start"
        process.log = log
        yield process
        assert process.poll() is None, "HAProxy has ended"
    except BaseException:
        print(f"---- {log}\n{log.read_text()[-8000:]}")
        raise
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def silent_rest_ports(*nodes, only_for="0.0.0.0/0"):
    """A firewall drops what arrives at the REST ports of these cabled hosts from other hosts, or from one."""
    for node in nodes:
        command(*node.machine.enter, "nft", "-f", "-", input=f"""table inet silent {{
            chain input {{
                type filter hook input priority 0
                iif eth0 ip saddr {only_for} tcp dport {node.rest_port} drop
            }}
        }}\n""")
    try:
        yield
    finally:
        for node in nodes:
            command(*node.machine.enter, "nft", "delete", "table", "inet", "silent")
