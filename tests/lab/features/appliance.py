"""The commands of docs/start/install.md, on hosts with systemd."""

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

from lab.backends.systemd import ENVIRONMENT, SUBNET, wait_streaming
from lab.cluster import PASSWORD, Cluster
from lab.features.application import Application
from lab.features.s3 import Bucket
from lab.processes import PATIENCE, wait_for

ROWS = "select count(*), sum(id) from writes"
DROPPED = "select to_regclass('writes') is null"
HOME = "/home/dba"
ADD_DBA = f"""
useradd --create-home --shell /bin/bash dba
chmod 755 {HOME}
printf 'dba ALL=(ALL) NOPASSWD: ALL\\nDefaults env_keep += "DEBIAN_FRONTEND PAGER"\\n' >/etc/sudoers.d/dba
"""


def everywhere(hosts, command):
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host: host.run(command), hosts))


def install(deb, databases, witnesses=()):
    for host in (*databases, *witnesses):
        host.put(deb)
    everywhere(databases, "sudo -E apt -y install ./pgquorum_*.deb")
    everywhere(witnesses, "sudo -E apt -y install --no-install-recommends ./pgquorum_*.deb")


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


def as_dba(host, commands, declined=None):
    """Types the commands as the user of ADD_DBA. Exported variables stay for the next call."""
    host.path(f"{HOME}/.example").write_text(
        "stty rows 1000 cols 200; export PAGER=cat; cd; touch .variables; . ./.variables\n"
        f"set -e -o pipefail\n{commands}\nexport -p >~/.variables\n")
    return in_a_terminal(host, f"runuser -u dba -- bash {HOME}/.example", declined)


def at_a_terminal(host, command):
    result = in_a_terminal(host, command)
    assert result.returncode == 0, f"{host}: {command}: exit {result.returncode}\n{result.stdout}"
    return result.stdout


def join_command(said):
    """The one that `init` has printed."""
    return re.search(r"sudo pgquorum join \S+", said)[0]


def new_token(member, options=""):
    return member.text(f"sudo pgquorum token create {options} 2>/dev/null")


def init_and_join(databases, witnesses=(), options=""):
    """Types `init` with these options on the first host, and what it prints on the others."""
    said = at_a_terminal(databases[0], f"sudo pgquorum init {options}")
    for host in databases[1:]:
        at_a_terminal(host, join_command(said))
    for host in witnesses:
        host.run(f"sudo pgquorum join {new_token(databases[0], '--witness')}")


def application(primary, databases, eager=False):
    """Creates the role. The application uses those of `databases` that run; the list may change."""
    primary.sql(f"create role app login password $${PASSWORD}$$; grant all on schema public to app")
    return Application(lambda: ",".join(host.address for host in databases if host.running()), PASSWORD, eager,
                       dbname="postgres", target_session_attrs="read-write")


def wait_settled(databases, witnesses=()):
    wait_streaming(databases, witnesses)
    wait_for(lambda: re.search(r"ok +\d.* could take over", databases[0].run("pgquorum doctor", check=False).stdout),
             "a standby that could take over")
    return wait_streaming(databases, witnesses)


def wait_everywhere(databases, query, expected):
    for host in databases:
        wait_for(lambda: host.succeeds("pg_isready") and host.sql(query) == expected, f"{expected} on {host}")


def use_directory(site, hosts):
    hosts[0].run("install -d -o postgres /srv/shared/backup")
    return "/srv/shared/backup"


def start_bucket(site):
    bucket = Bucket(site.enter_context(Cluster(size=0)), f"{SUBNET}.254")
    site.callback(bucket.stop)
    return bucket
