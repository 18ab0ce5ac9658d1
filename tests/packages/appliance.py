"""The commands of docs/install.md."""

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

from lab.backends.systemd import ENVIRONMENT, PATIENCE, wait_for, wait_streaming
from writer import Writer

ROWS = "select count(*), sum(id) from writes"
DROPPED = "select to_regclass('writes') is null"


def install(deb, databases, witnesses=()):
    def on(host):
        host.put(deb)
        host.run(f"sudo -E apt -y install {'--no-install-recommends' if host in witnesses else ''} ./pgquorum_*.deb")

    with ThreadPoolExecutor() as pool:
        list(pool.map(on, [*databases, *witnesses]))


def in_a_terminal(host, command, declined=None):
    """Answers each question but the declined one with yes, once it is asked: input that is typed ahead can be lost."""
    line = f"timeout {300 * PATIENCE} script --quiet --return --command '{command}' /dev/null"
    said, answered = b"", 0
    with subprocess.Popen(host.shell(line), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          bufsize=0, env=ENVIRONMENT, start_new_session=True) as terminal:
        while output := terminal.stdout.read(4096):
            said += output
            if said.lower().count(b"[y/n]") > answered:
                terminal.stdin.write(b"n\n" if declined and declined.encode() in said.splitlines()[-1] else b"y\n")
                answered += 1
            elif phrase := re.search(rb"To go on, type: (.*) \[no\]: \Z", said):
                terminal.stdin.write(phrase[1] + b"\n")
    return subprocess.CompletedProcess(command, terminal.returncode, re.sub(r"\r\n?", "\n", said.decode()).strip())


def at_a_terminal(host, command):
    result = in_a_terminal(host, command)
    assert result.returncode == 0, f"{host}: {command}: exit {result.returncode}\n{result.stdout}"
    return result.stdout


def join_command(said):
    """The one that `init` has printed."""
    return re.search(r"sudo pgquorum join \S+", said)[0]


def new_token(member, options=""):
    return member.text(f"sudo pgquorum token create {options} 2>/dev/null")


def write_some(databases):
    with Writer(databases) as writer:
        return writer.acknowledged


def wait_settled(databases, witnesses=()):
    wait_streaming(databases, witnesses)
    wait_for(lambda: "of the others could take over" in databases[0].run("pgquorum doctor", check=False).stdout,
             "a standby that could take over")
    return wait_streaming(databases, witnesses)


def wait_everywhere(databases, query, expected):
    for host in databases:
        wait_for(lambda: host.succeeds("pg_isready") and host.sql(query) == expected, f"{expected} on {host}")


def use_directory(site, hosts):
    hosts[0].run("install -d -o postgres /srv/shared/backup")
    return "/srv/shared/backup"
