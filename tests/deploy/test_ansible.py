"""deploy/ansible on hosts with systemd."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import time

import pytest

from lab.backends.systemd import ROOT, SUBNET, Host, Site, boot, wait_streaming
from lab.features.appliance import start_bucket
from lab.features.application import Application
from lab.features.reboot import is_off, switch_on
from lab.features.s3 import KEY, SECRET
from lab.processes import PATIENCE, wait_for

pytestmark = pytest.mark.needs("ansible-playbook")
VIP, OTHER_VIP = f"{SUBNET}.100", f"{SUBNET}.101"
PASSPHRASE = "a passphrase with 'quotes' and $signs"
FILE = "/etc/pgquorum/pgquorum.yml"


class Controller:
    """Runs the shipped playbook. Every run also checks that no secret was in a log or on a command line."""

    def __init__(self, site, deb):
        self.site, self.directory = site, site.directory / "controller"
        self.variables = {"pgquorum_package": str(deb), "pgquorum_database": "app", "ansible_user": "root",
                          "pgquorum_host_options": ["--memory", "512MB"],
                          "ansible_python_interpreter": "/usr/bin/python3"}
        self.witnesses, self.rebooted, self.playbook = [], [], "playbook.yml"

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
        command = ["ansible-playbook", "-vvv", "--diff", "-i", inventory, ROOT / "deploy/ansible" / self.playbook]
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


def password(host):
    return host.text("cat /etc/pgquorum/database-app.password")


def test_life_of_a_cluster(controller):
    site, hosts = controller.site, controller.site.hosts
    bucket = start_bucket(site)
    shutil.copy(bucket.ca_file, site.directory / "shared/s3.crt")
    backup = {"repository": "s3://backups/db", "s3_endpoint": bucket.endpoint, "s3_ca_file": "/srv/shared/s3.crt",
              "keep": "10d", "processes": 1}
    controller.variables.update(pgquorum_vip=f"{VIP}/24", pgquorum_pgbouncer=True, pgquorum_backup=backup,
                                pgquorum_s3_key=KEY, pgquorum_s3_secret=SECRET, pgquorum_backup_passphrase=PASSPHRASE)

    hosts[2].power_off()
    assert controller.play(fails="host3 did not answer") == 0
    boot([hosts[2]])
    old_data = "/var/lib/postgresql/17/pgquorum"
    hosts[2].run(f"mkdir -p {old_data}; touch {old_data}/PG_VERSION")
    assert controller.play("--limit", "host1,host3", fails="host2, host3 did not answer") == 0
    hosts[2].run("rm -r /var/lib/postgresql")

    assert controller.play() > 0
    wait_streaming(hosts)
    backups = json.loads(hosts[0].text("pgquorum backup list --format json"))
    assert backups["encrypted"] and backups["backups"]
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
        backup["keep"] = "20d"
        assert controller.play() > 0
        wait_streaming(hosts)
        assert "keep: 20d" in first.text("pgquorum show-config")
        wait_for(lambda: first.succeeds("pgquorum switchover --force --candidate host1"), "a switchover")
        app.check()
        assert VIP in first.text("ip address")
        first.run("pgquorum backup now")


def test_patching(controller):
    hosts = controller.site.hosts
    controller.play()
    primary = wait_streaming(hosts)
    controller.playbook = "patch.yml"
    with Application(lambda: ",".join(host.address for host in controller.site.running()), password(primary),
                     target_session_attrs="read-write"):
        primary.run("pgquorum edit-config --force -p max_connections=123")
        for host in hosts[:2]:
            host.run("touch /run/reboot-required")
        controller.play()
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
    controller.variables["pgquorum_vip"] = f"{OTHER_VIP}/24"
    controller.play()
    with Application(lambda: OTHER_VIP, password(databases[0])):
        assert controller.play("--check") == 0

        # Someone creates a second cluster on an emptied host.
        databases[1].run("systemctl stop pgquorum;"
                         "rm -r /etc/pgquorum/* /var/lib/pgquorum/* /var/lib/postgresql/*/pgquorum;"
                         "pgquorum init --ignore-callers --memory 512MB")
        assert controller.play(fails="different clusters") == 0
        assert not databases[1].succeeds(f"grep {OTHER_VIP} {FILE}")
