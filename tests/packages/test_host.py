"""Each package, and the unit that it installs, on a host with real systemd."""

import re
import shutil

import pytest

from by_hand import DATA, configure, install_postgresql
from lab.backends.systemd import ROOT, output, wait_streaming
from lab.features import releases
from lab.features.appliance import application
from lab.processes import wait_for

on_debian_13 = pytest.mark.parametrize("site", ["trixie"], indirect=True)


def start_alone(host, **parameters):
    configure(host, [host], **parameters)
    host.run("systemctl enable --now pgquorum")
    return application(wait_streaming([host]), [host])


def wait_new_agent(host, old):
    wait_for(lambda: host.unit("MainPID") not in ("0", old) and host.unit("ActiveState") == "active", "a new agent")
    wait_streaming([host])


def postmaster(host):
    return host.text(f"head -n 1 {DATA}/postmaster.pid")


def capabilities(host, pid):
    return int(host.text(f"sed -n 's/^CapPrm://p' /proc/{pid}/status"), 16)


def test_unit(site, deb):
    (host,) = site.add(1)
    install_postgresql(host)
    host.put(deb)
    host.run("apt-get -q -y install ./pgquorum_*.deb")
    assert (host.unit("ActiveState"), host.unit("UnitFileState")) == ("inactive", "disabled")
    assert not host.succeeds("systemctl start pgquorum"), "there is no configuration yet"
    assert "pgquorum" not in host.text("systemd-analyze verify pgquorum.service")

    host.run("install -d -o postgres /home/archive")
    start_alone(host, archive_mode="on", archive_command="cp %p /home/archive/%f")
    host.sql("select pg_switch_wal()")
    wait_for(lambda: host.text("ls /home/archive"), "WAL in the archive under /home")
    assert host.unit("StatusText") and host.unit("OOMPolicy") == "continue"
    agent, server = host.unit("MainPID"), postmaster(host)
    assert capabilities(host, agent) != 0 and capabilities(host, server) == 0

    host.path("/root/callback").write_text("#!/bin/sh\nip address replace 10.77.0.100/32 dev eth0\n")
    host.run("install callback /etc/pgquorum/;"
             "sed -i 's|^postgresql:|&\\n  callbacks: {on_reload: /etc/pgquorum/callback}|' /etc/pgquorum/pgquorum.yml;"
             "systemctl reload pgquorum")
    wait_for(lambda: "10.77.0.100" in host.text("ip address"), "the callback to add an address")
    assert host.unit("MainPID") == agent

    host.run("pgquorum pause --wait; systemctl restart pgquorum")
    wait_new_agent(host, agent)
    assert postmaster(host) == server, "in pause the unit leaves PostgreSQL alone"
    host.run("pgquorum resume --wait")

    agent = host.unit("MainPID")
    host.run(f"kill -STOP {agent}")
    wait_new_agent(host, agent)
    assert postmaster(host) != server, "the guard acts within the lease, and WatchdogSec later"

    host.run("systemctl stop pgquorum")
    wait_for(lambda: not host.succeeds("pgrep -u postgres"), "the end of PostgreSQL and the guard")


def test_deb_upgrade_and_purge(site, deb, next_deb):
    (host,) = site.add(1)
    host.put(deb, next_deb)
    host.run("apt-get -q -y --no-install-recommends install ./pgquorum_*.deb")
    install_postgresql(host)  # it finds the user that pgquorum's package has created
    app = start_alone(host)
    agent = host.unit("MainPID")
    with app.undisturbed():
        # An agent that could not come back is left alone, and the package is installed all the same.
        host.run("chown root /etc/pgquorum/pgquorum.yml")
        assert "would not start with this configuration" in host.text("apt-get -q -y install ./next.deb")
        host.run("chown postgres /etc/pgquorum/pgquorum.yml; mkdir /run/systemd/system/pgquorum.service.d;"
                 "printf '[Service]\\nKillMode=mixed\\n' >/run/systemd/system/pgquorum.service.d/test.conf;"
                 "systemctl daemon-reload")
        assert "set KillMode=process" in host.run("pgquorum restart-agent", check=False).stdout
        assert host.unit("MainPID") == agent
        host.run("rm -r /run/systemd/system/pgquorum.service.d; systemctl daemon-reload")
        assert "PostgreSQL kept running" in host.text("pgquorum restart-agent")
        assert host.unit("MainPID") != agent

    host.run("systemctl stop pgquorum; apt-get -q -y --reinstall install ./next.deb")
    assert host.unit("ActiveState") == "inactive"
    host.run("systemctl start pgquorum")
    wait_streaming([host])
    host.run("apt-get -q -y purge pgquorum")
    wait_for(lambda: not host.succeeds("pgrep -u postgres"), "the end of PostgreSQL and the guard")
    assert host.text("find /etc/systemd /usr -name 'pgquorum*'") == ""
    host.run("apt-get -q -y install ./pgquorum_*.deb; systemctl enable --now pgquorum")
    app.check_rows()


@on_debian_13
def test_tarball(site, packages):
    (host,) = site.add(1)
    install_postgresql(host)
    host.put(*packages.glob("*x86_64.tar.gz"))
    host.run("tar xf pgquorum-*.tar.gz; pgquorum-*/install")
    with start_alone(host).undisturbed():
        assert "PostgreSQL kept running" in host.text("pgquorum-*/install")


@on_debian_13
def test_rpm_scriptlets(site, packages):
    """With Debian's rpm, which knows no installed package and so cannot check the dependencies."""
    (host,) = site.add(1)
    install_postgresql(host)
    host.put(*packages.glob("*.x86_64.rpm"))
    host.run("apt-get -q -y install rpm; rpm --install --nodeps pgquorum-*.rpm")
    with start_alone(host).undisturbed():
        assert "PostgreSQL kept running" in host.text("rpm --reinstall --nodeps pgquorum-*.rpm")
    host.run(f"rpm --erase pgquorum; test -f {DATA}/PG_VERSION -a -f /etc/pgquorum/pgquorum.yml")
    assert host.unit("ActiveState") == "inactive" and not host.succeeds("command -v pgquorum")


@pytest.mark.parametrize("site", ["bookworm"], indirect=True)
def test_from_a_source_installation_to_the_package(site, deb):
    """Three hosts with the last release in /usr/local, then the steps in docs/upgrade/updates.md."""
    program = releases.build(releases.LAST)
    manual = (ROOT / "docs/upgrade/updates.md").read_text()
    steps = re.search(r"From a source installation to the package\n.*?```sh\n(.*?)```", manual, re.S)[1]
    hosts = site.add(3)
    for host in hosts:
        install_postgresql(host)
        configure(host, hosts)
        host.put(deb, program, releases.source(releases.LAST) / "conf/pgquorum.service")
        host.run("install pgquorum /usr/local/bin/; cp pgquorum.service /etc/systemd/system/")
    for host in hosts:
        host.run("systemctl enable --now pgquorum")
    with application(wait_streaming(hosts), hosts).undisturbed():
        for host in hosts:
            said = host.text(steps.replace("apt install", "apt -y install"))
            assert "an earlier installation overrides it" in said and f"replaces {releases.LAST}" in said, said
            assert host.text(f"readlink /proc/{host.unit('MainPID')}/exe") == "/usr/bin/pgquorum"
            assert host.text("realpath /etc/systemd/system/*.wants/pgquorum.service") == host.text(
                "realpath /usr/lib/systemd/system/pgquorum.service")
    wait_streaming(hosts)


@on_debian_13
def test_clone_builds_installs_and_runs_elsewhere(site, tmp_path):
    """The last commit, not the working tree."""
    clone, staged = tmp_path / "clone", tmp_path / "staged"
    output("git", "-c", "safe.directory=*", "clone", "--quiet", f"file://{ROOT}", clone)
    output("scripts/build", "program", cwd=clone)
    output("env", f"DESTDIR={staged}", "cmake", "--install", "build", cwd=clone)
    shutil.rmtree(clone)
    (host,) = site.add(1)
    install_postgresql(host)
    output("tar", "-C", staged, "-cf", host.path("/root/staged.tar"), "usr/local")
    host.run("tar -C / --keep-directory-symlink -xf staged.tar; systemctl daemon-reload")
    with start_alone(host).undisturbed():
        assert "PostgreSQL kept running" in host.text("pgquorum restart-agent")
