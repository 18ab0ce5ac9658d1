"""The packages beside members of a release that is too old, and the two ways up."""

import pytest

from by_hand import install_postgresql
from lab.backends.systemd import output, wait_streaming
from lab.features.appliance import application, init_and_join, wait_settled
from lab.features.released_package import released_deb
from lab.features.releases import LAST, TOO_OLD
from lab.processes import wait_for

pytestmark = pytest.mark.parametrize("site", ["bookworm"], indirect=True)
UPGRADE = "apt-get -q -y install ./pgquorum_*.deb"
RUNNING = "systemctl show -P MainPID pgquorum; pgrep --oldest --exact postgres || true; pgquorum --version"


@pytest.fixture
def old_cluster(site, deb, tmp_path):
    def make(size):
        hosts, old = site.add(size), released_deb(deb, TOO_OLD, tmp_path)
        for host in hosts:
            install_postgresql(host)
            host.put(old, deb)
            host.run(f"apt-get -q -y --no-install-recommends install ./{old.name}")
        init_and_join(hosts)
        return hosts

    return make


def refuses(host, *members, command=UPGRADE):
    """The command names just these members, and leaves the host as it was."""
    before = host.text(RUNNING)
    result = host.run(command, check=False)
    assert result.returncode != 0 and f"every member to {LAST} first" in result.stdout, result.stdout
    named = [line.split()[0] for line in result.stdout.splitlines() if line.endswith(f" runs {TOO_OLD}")]
    assert named == sorted(member.name for member in members), result.stdout
    assert host.text(RUNNING) == before
    assert host.text("dpkg-query --show --showformat='${db:Status-Status}' pgquorum; dpkg --audit") == "installed"


def test_refusals_and_the_paused_way(old_cluster, deb, packages):
    hosts = old_cluster(3)
    first, primary, second = hosts
    wait_settled(hosts).run(f"pgquorum switchover --force --candidate {primary.name}")
    assert wait_settled(hosts) is primary
    servers = [host.sql("select pg_postmaster_start_time()") for host in (primary, second)]
    app = application(primary, hosts)
    with app.undisturbed():
        refuses(primary, first, second)
        second.put(*packages.glob("*.x86_64.rpm"), *packages.glob("*x86_64.tar.gz"))
        second.run("apt-get -q -y install rpm; tar xf pgquorum-*.tar.gz; cp /usr/bin/pgquorum /usr/local/bin/")
        refuses(second, primary, first, command="pgquorum-*/install")
        second.run("rm /usr/local/bin/pgquorum")
        refuses(second, primary, first, command="rpm --upgrade --nodeps pgquorum-*.rpm")

        # Its own agent is stopped. Only the unit says where its file is, and that file of `init` names no other host.
        first.run("pgquorum pause --wait; systemctl stop pgquorum")
        first.run("mv /etc/pgquorum/pgquorum.yml /etc/pgquorum/other.conf;"
                  "mkdir /run/systemd/system/pgquorum.service.d;"
                  "printf '[Service]\\nExecStart=\\nExecStart=/usr/bin/pgquorum run /etc/pgquorum/other.conf\\n'"
                  " >/run/systemd/system/pgquorum.service.d/test.conf; systemctl daemon-reload")
        refuses(first, primary, second)
        first.run("mv /etc/pgquorum/other.conf /etc/pgquorum/pgquorum.yml;"
                  "rm -r /run/systemd/system/pgquorum.service.d; systemctl daemon-reload")

        for host in (second, primary):
            host.run("systemctl stop pgquorum")
        for host in (primary, first, second):  # a new agent that runs already does not hold up the next host
            host.run(f"{UPGRADE}; systemctl start pgquorum")
        assert wait_streaming(hosts) is primary
        primary.run("pgquorum resume --wait")
        assert wait_settled(hosts) is primary
        assert "PostgreSQL kept running" in first.text("apt-get -q -y --reinstall install ./pgquorum_*.deb")
    assert [host.sql("select pg_postmaster_start_time()") for host in (primary, second)] == servers
    assert first.text("pgquorum version main").count(f": pgquorum {output('dpkg-deb', '--field', deb, 'Version')}") == 3
    wait_settled(hosts).power_off()
    app.write_some()


def test_through_the_last_release(old_cluster, deb, tmp_path):
    hosts, last = old_cluster(3), released_deb(deb, LAST, tmp_path)
    primary = wait_settled(hosts)
    standby, late = (host for host in hosts if host is not primary)
    with application(primary, hosts).undisturbed():
        for host in (primary, standby):
            host.put(last)
            assert f"replaces {TOO_OLD}" in host.text(f"apt-get -q -y install ./{last.name}")
        wait_settled(hosts)
        refuses(primary, late)
        late.run("systemctl stop pgquorum")
        refuses(primary, late)

        late.run(f"{UPGRADE}; systemctl start pgquorum")
        wait_for(lambda: TOO_OLD not in primary.text(f"pgquorum state members/{late.name}"), "its new record")
        wait_settled(hosts)
        for host in (standby, primary):
            assert f"replaces {LAST}" in host.text(UPGRADE)
    assert wait_streaming(hosts) is primary


def test_one_host(old_cluster):
    hosts = old_cluster(1)
    with application(wait_streaming(hosts), hosts).undisturbed():
        assert f"replaces {TOO_OLD}" in hosts[0].text(UPGRADE)
