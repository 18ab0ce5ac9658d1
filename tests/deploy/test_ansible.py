"""deploy/ansible on hosts with systemd."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import time

import psycopg2
import pytest

from lab.backends.systemd import ROOT, SUBNET, Host, Site, boot, output, wait_streaming
from lab.features import releases
from lab.features.appliance import start_bucket
from lab.features.application import Application
from lab.features.reboot import is_off, switch_on
from lab.features.released_package import released_deb
from lab.features.s3 import KEY, SECRET
from lab.features.shadows import CALLERS, SHADOWS
from lab.processes import PATIENCE, wait_for
from lab.sql import query

pytestmark = pytest.mark.needs("ansible-playbook")
VIP, OTHER_VIP = f"{SUBNET}.100", f"{SUBNET}.101"
PASSPHRASE = "a passphrase with 'quotes' and $signs"
FILE = "/etc/pgquorum/pgquorum.yml"
STATE = """find /etc /var/cache/*.deb /var/lib/dpkg/status /var/lib/apt/lists -type f -printf '%p %T@\\n' | sort
    systemctl show -P MainPID pgquorum pgbouncer
    pgquorum show-config --versions 2>/dev/null || true"""


class Controller:
    """Runs the shipped playbook. Every run also checks that no secret was in a log or on a command line."""

    def __init__(self, site, deb):
        self.site, self.directory = site, site.directory / "controller"
        self.variables = {"pgquorum_package": str(deb), "pgquorum_database": "app", "ansible_user": "root",
                          "pgquorum_host_options": ["--memory", "512MB"],
                          "ansible_python_interpreter": "/usr/bin/python3"}
        self.witnesses, self.rebooted, self.playbook = [], [], "playbook.yml"
        self.files = ROOT / "deploy/ansible"

    def start(self, arguments, log):
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir()
        for host in self.site.running():
            (self.directory / host.name).write_text(str(host.pid))
        hosts = {host.name: {"pgquorum_witness": host in self.witnesses} for host in self.site.hosts}
        inventory = self.directory / "inventory.json"
        inventory.write_text(json.dumps({"pgquorum": {"hosts": hosts, "vars": self.variables}}))
        environment = {"PATH": os.environ["PATH"], "LANG": "C.UTF-8", "HOME": self.directory, "HOSTS": self.directory,
                       "ANSIBLE_SSH_EXECUTABLE": ROOT / "tests/deploy/ssh", "ANSIBLE_SSH_ARGS": "",
                       "ANSIBLE_PIPELINING": "true", "ANSIBLE_SSH_TRANSFER_METHOD": "piped",
                       "ANSIBLE_LOCAL_TEMP": self.directory / "tmp", "ANSIBLE_INTERNAL_POLL_INTERVAL": "0.02"}
        command = ["ansible-playbook", "-vvv", "--diff", "-i", inventory, self.files / self.playbook]
        return subprocess.Popen([*command, *arguments], env=environment, stdin=subprocess.DEVNULL, stdout=log,
                                stderr=log)

    def command_lines(self):
        for host in self.site.running():
            for path in host.path("/proc").glob("[0-9]*"):
                with contextlib.suppress(OSError):
                    yield (path / "cmdline").read_text(errors="replace")

    def play(self, *arguments, fails=None):
        """Returns the number of changes."""
        seen, deadline = set(), time.monotonic() + 600 * PATIENCE
        with open(self.site.directory / "log", "w+") as log:
            process = self.start(arguments, log)
            while process.poll() is None and time.monotonic() < deadline:
                for host in filter(is_off, self.site.running()):
                    (self.directory / host.name).write_text("")
                    switch_on(host)
                    (self.directory / host.name).write_text(str(host.pid))
                    self.rebooted.append(host)
                seen.update(self.command_lines())
                time.sleep(0.5)
            process.kill()
            process.wait()
            log.seek(0)
            said = log.read()
        report = "\n".join(re.findall(r"(?ms)^(?:fatal|ERROR|PLAY RECAP).*?(?:^\}|\Z)", said))
        assert (process.returncode == 0) if fails is None else (process.returncode > 0 and fails in report), report
        secrets = ["pgq1_", SECRET, PASSPHRASE[:17]]
        for host in self.site.running():
            seen.add(host.text("journalctl --no-pager --all"))
            if host.path(FILE).exists():
                secrets += re.findall(r"password: ['\"]?(\w{16,})", host.path(FILE).read_text())
        assert [secret for secret in secrets for text in (said, *seen) if secret in text] == []
        return sum(map(int, re.findall(r" changed=(\d+) ", report)))

    def check(self):
        """Returns the number of changes that --check reports. It must make none."""
        before = [host.text(STATE) for host in self.site.running()]
        changes = self.play("--check")
        assert [host.text(STATE) for host in self.site.running()] == before
        return changes

    def change(self, **variables):
        """--check announces a change, a run makes it, and then --check finds none."""
        self.variables.update(variables)
        assert self.check() > 0
        assert self.play() > 0
        assert self.check() == 0

    def reinstall(self, old):
        old.power_off()
        shutil.rmtree(old.directory)
        index = self.site.hosts.index(old)
        new = self.site.hosts[index] = Host(self.site, index + 1)
        self.site.callback(new.power_off)
        boot([new])
        return new


@pytest.fixture
def controller(deb):
    with Site("ansible") as site:
        site.add(3)
        yield Controller(site, deb)


def password(host, role="app"):
    return host.path(f"/etc/pgquorum/database-{role}.password").read_text().strip()


def test_life_of_a_cluster(controller):
    site, hosts = controller.site, controller.site.hosts
    bucket = start_bucket(site)
    shutil.copy(bucket.ca_file, site.directory / "shared/s3.crt")
    backup = {"repository": "s3://backups/db", "s3_endpoint": bucket.endpoint, "s3_ca_file": "/srv/shared/s3.crt",
              "keep": "10d", "processes": 1}
    controller.variables.update(pgquorum_vip=f"{VIP}/24", pgquorum_pgbouncer=True, pgquorum_backup=backup,
                                pgquorum_pool_mode="transaction",
                                pgquorum_s3_key=KEY, pgquorum_s3_secret=SECRET, pgquorum_backup_passphrase=PASSPHRASE)

    hosts[2].power_off()
    assert controller.play(fails="host3 did not answer") == 0
    boot([hosts[2]])
    old_data = "/var/lib/postgresql/17/pgquorum"
    hosts[2].run(f"mkdir -p {old_data}; touch {old_data}/PG_VERSION")
    assert controller.play("--limit", "host1,host3", fails="host2, host3 did not answer") == 0
    hosts[2].run("rm -r /var/lib/postgresql")

    # A bare host may lack Python's module for apt, or the package lists.
    hosts[0].run("mv /usr/lib/python3/dist-packages/apt /root/")
    hosts[1].run("rm /var/lib/apt/lists/*Packages*")
    assert controller.check() > 0
    hosts[0].run("mv /root/apt /usr/lib/python3/dist-packages/")
    hosts[1].run("apt-get -q update")

    assert controller.play() > 0
    assert controller.check() == 0
    wait_streaming(hosts)
    backups = json.loads(hosts[0].text("pgquorum backup list --format json"))
    assert backups["encrypted"] and backups["backups"]
    assert all(host.succeeds(f"grep 'pool_mode: transaction' {FILE}") for host in hosts)
    with Application(lambda: VIP, password(hosts[0]), port=6432) as app:
        def state():
            return [host.text(f"cat {FILE}; pgquorum show-config --versions; pgquorum token list -f json | wc -l;"
                              "systemctl show -P MainPID pgquorum pgbouncer") for host in hosts]

        before = state()
        assert controller.play() == 0
        assert state() == before

        # The host that ran `init` returns empty, at first while it is the only one that answers.
        first = controller.reinstall(hosts[0])
        app.check()
        assert controller.play("--limit", "host1", fails="did not answer") == 0
        controller.change()
        wait_streaming(hosts)
        backup["keep"] = "20d"
        controller.change()
        assert "keep: 20d" in first.text("pgquorum show-config")
        wait_for(lambda: first.succeeds("pgquorum switchover --force --candidate host1"), "a switchover")
        app.check()
        assert VIP in first.text("ip address")
        first.run("pgquorum backup now")


def test_older_release_is_upgraded_only_in_a_pause(controller, deb, tmp_path):
    hosts = controller.site.hosts
    controller.variables["pgquorum_package"] = str(released_deb(deb, releases.TOO_OLD, tmp_path))
    controller.play()
    primary = wait_streaming(hosts)
    controller.variables["pgquorum_package"] = str(deb)
    with Application(lambda: primary.address, password(hosts[0])).undisturbed():
        controller.play(fails="cannot share a cluster")
        assert primary.text("pgquorum version main").count(f": pgquorum {releases.TOO_OLD}") == 3

        primary.run("pgquorum pause --wait")
        for host in sorted(hosts, key=lambda host: host is primary):
            host.run("systemctl stop pgquorum")
        controller.play()
        primary.run("pgquorum resume --wait")
    assert wait_streaming(hosts) is primary and releases.TOO_OLD not in primary.text("pgquorum version main")


def test_additions_to_a_released_cluster(controller, deb, tmp_path):
    hosts = controller.site.hosts
    controller.variables.update(pgquorum_package=str(released_deb(deb, releases.LAST, tmp_path)),
                                pgquorum_init_options=["--allow", "10.80.0.0/24"])
    controller.files = releases.source(releases.LAST) / "deploy/ansible"
    controller.play()
    controller.files = ROOT / "deploy/ansible"
    primary = wait_streaming(hosts)
    networks = ["10.78.0", "10.79.0", "10.80.0"]
    for network in networks:
        output("ip", "address", "add", f"{network}.254/24", "dev", "lab")
        primary.run(f"ip address add {network}.1/24 dev eth0")

    with Application(lambda: ",".join(host.address for host in hosts), password(hosts[0]),
                     target_session_attrs="read-write") as app:
        def log_in(network):
            return query(app.dsn(), "select host(inet_client_addr())", host=f"{network}.1",
                         target_session_attrs="any") == [(f"{network}.254",)]

        def run_as(role, *statements):
            return query(app.dsn(), *statements, user=role, dbname=name, password=password(hosts[0], role))

        assert controller.play() == 0
        controller.variables["pgquorum_networks"] = ["10.80.0.0/24"]
        controller.change(pgquorum_package=str(deb))

        for network in networks[:2]:
            with pytest.raises(psycopg2.OperationalError, match="no pg_hba.conf entry"):
                log_in(network)
        controller.change(pgquorum_networks=["10.78.0.7/24", "fd00:0::1"],
                          pgquorum_init_options=["--allow=10.79.0.0/24"])
        for network in networks:
            wait_for(lambda: log_in(network), f"a login from {network}")

        name, owner, reader = "-host=x 'ü\"; $HOME", "the owner's", "--reader"
        controller.change(pgquorum_databases=[{"name": name, "owner": owner}])
        run_as(owner, "create table t as select 1", SHADOWS)
        controller.change(pgquorum_databases=[{"name": name, "owner": owner, "read_only_user": reader}])
        assert run_as(reader, "table t") == [(1,)]
        assert run_as(owner, CALLERS) == []

        controller.variables["pgquorum_databases"] = [{"name": name, "owner": "app"}]
        controller.play("--check", fails="not to app")
        controller.variables["pgquorum_databases"] = [name]
        controller.play("--check", fails="must be a list such as")
        controller.variables.update(pgquorum_databases=[], pgquorum_networks=["10.1.0.0/33"])
        controller.play("--check", fails="expected a network")

        controller.variables.update(pgquorum_networks=None, pgquorum_databases=None, pgquorum_init_options=[],
                                    pgquorum_database="")
        assert controller.play() == 0
        assert all(map(log_in, networks)) and run_as(reader, "table t") == [(1,)]

        controller.change(pgquorum_pgbouncer=True)
        for host in hosts[1:]:
            host.run("systemctl stop pgquorum")
        wait_for(lambda: not hosts[0].succeeds("pgquorum health ready"), "the last member to lose its majority")
        controller.change()


def test_patching(controller):
    hosts = controller.site.hosts
    controller.play()
    primary = wait_streaming(hosts)
    controller.playbook = "patch.yml"
    with Application(lambda: ",".join(host.address for host in controller.site.running()), password(primary),
                     target_session_attrs="read-write"):
        primary.run("pgquorum edit-config --force -p max_connections=123")
        wait_for(lambda: all(row.get("Pending restart") for row in primary.members().values()), "pending restarts")
        for host in hosts[:2]:
            host.run("touch /run/reboot-required")
        assert controller.check() == 3 and not controller.rebooted  # two reboots, and the restarts
        controller.play()
        assert controller.check() == 0
    assert controller.rebooted == hosts[:2]
    assert [host.sql("show max_connections") for host in hosts] == ["123"] * 3


def test_a_witness_a_failed_init_and_later_changes(controller):
    witness, *databases = controller.site.hosts
    controller.witnesses = [witness]
    controller.variables["pgquorum_init_options"] = ["--ignore-callers", "--timeout", 1]
    databases[0].run("mkdir -p /etc/systemd/system/pgquorum.service.d; cd /etc/systemd/system/pgquorum.service.d;"
                     "printf '[Service]\\nExecStartPre=/bin/false\\nRestart=no\\n' >broken.conf")
    controller.play(fails="No member is ready")
    assert [host.path(FILE).exists() for host in controller.site.hosts] == [False, True, False]

    databases[0].run("rm /etc/systemd/system/pgquorum.service.d/broken.conf; systemctl daemon-reload")
    controller.variables["pgquorum_init_options"] = []
    controller.play()
    wait_streaming(databases, [witness])
    assert not witness.succeeds("ls /usr/lib/postgresql/*/bin/postgres")

    controller.variables["pgquorum_vip"] = "no address"
    controller.play(fails="vip.address")
    controller.change(pgquorum_vip=f"{OTHER_VIP}/24")
    with Application(lambda: OTHER_VIP, password(databases[0])) as app:
        controller.change(pgquorum_database="second")
        assert query(app.dsn(), "select user", user="second", dbname="second",
                     password=password(databases[0], "second")) == [("second",)]

        # Someone creates a second cluster on an emptied host.
        databases[1].run("systemctl stop pgquorum;"
                         "rm -r /etc/pgquorum/* /var/lib/pgquorum/* /var/lib/postgresql/*/pgquorum;"
                         "pgquorum init --ignore-callers --memory 512MB")
        assert controller.play(fails="different clusters") == 0
        assert not databases[1].succeeds(f"grep {OTHER_VIP} {FILE}")
