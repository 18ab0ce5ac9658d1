"""Hosts with the layout of the PostgreSQL project's RPM packages, and with its apt repository. Both are imitated on
Debian, with its programs. SELinux is not."""

import json
import re

import pytest

from lab.backends.systemd import ROOT, Site, reboot, wait_streaming
from lab.features.appliance import everywhere, install
from lab.processes import wait_for
from lab.sql import query

UNIT = """[Service]
Type=notify
User=postgres
Environment=PGDATA=/var/lib/pgsql/15/data/
ExecStart=/usr/pgsql-15/bin/postgres -D ${PGDATA}
KillSignal=SIGINT
[Install]
WantedBy=multi-user.target
"""
LOGGING = "logging_collector = on\nlog_directory = 'log'\nlog_filename = 'postgresql-%a.log'\n"
PGBOUNCER_SPEC = """Name: pgbouncer
Version: 1
Release: 1
Summary: Configuration and service of PgBouncer
License: ISC
BuildArch: noarch
%description
%install
mkdir -p %{buildroot}/etc/pgbouncer %{buildroot}/etc/systemd/system
printf '[databases]\\n[pgbouncer]\\nlisten_port = 6432\\n' >%{buildroot}/etc/pgbouncer/pgbouncer.ini
printf '%s\\n' '[Service]' User=pgbouncer 'ExecStart=/usr/sbin/pgbouncer /etc/pgbouncer/pgbouncer.ini' \\
  '[Install]' WantedBy=multi-user.target >%{buildroot}/etc/systemd/system/pgbouncer.service
%files
%config(noreplace) /etc/pgbouncer/pgbouncer.ini
/etc/systemd/system/pgbouncer.service
"""
DATA = "/var/lib/pgsql/15/data"
OPTIONS = "--ignore-callers --memory 512MB"


@pytest.fixture
def site():
    with Site("bookworm") as opened:
        yield opened


def rpm_hosts(site, deb, count):
    """As after `dnf install postgresql15-server pgbouncer`, `postgresql-15-setup initdb` and `systemctl enable`."""
    hosts = site.add(count)
    for host in hosts:
        host.put(deb)
        host.path("/etc/systemd/system/postgresql-15.service").write_text(UNIT)
        host.path("/root/logging.conf").write_text(LOGGING)
        host.path("/root/pgbouncer.spec").write_text(PGBOUNCER_SPEC)
    everywhere(hosts, f"""apt-get -y install ./pgquorum_*.deb pgbouncer rpm
        pg_dropcluster --stop 15 main; cp /usr/sbin/pgbouncer .; dpkg --purge pgbouncer; cp pgbouncer /usr/sbin/
        useradd --system pgbouncer
        rpmbuild -bb --quiet pgbouncer.spec; rpm -i --nodeps rpmbuild/RPMS/noarch/pgbouncer-*.rpm
        rm /usr/bin/pg_lsclusters /usr/bin/apt-get; ln -s false /usr/bin/dnf; ln -s lib/postgresql/15 /usr/pgsql-15
        cat logging.conf >>/usr/share/postgresql/15/postgresql.conf.sample
        install -d -o postgres /var/lib/pgsql/15; cd /; runuser -u postgres -- /usr/pgsql-15/bin/initdb {DATA}
        systemctl daemon-reload; systemctl enable postgresql-15""")
    return hosts


def set_up(host, command):
    return json.loads(host.text(f"pgquorum {command} --format json 2>/tmp/said || {{ cat /tmp/said; exit 1; }}"))


def server_log(host):
    return host.text("pgquorum logs --since '1 hour ago'")


def test_init_and_join(site, deb):
    first, second, third = hosts = rpm_hosts(site, deb, 3)
    second.run("systemctl start postgresql-15")
    refusal = first.run(f"pgquorum init {OPTIONS}", check=False)
    assert refusal.returncode == 3 and "postgresql-15.service will take port 5432 at the next boot" in refusal.stdout
    made = set_up(first, f"init {OPTIONS} --stop-existing --database app --pgbouncer")
    assert made["warnings"] == []
    assert "postgresql-15.service is running on port 5432" in second.run(f"pgquorum join {made['token']}",
                                                                         check=False).stdout
    third.run("mv /usr/lib/postgresql/15/bin/initdb .")
    assert "dnf install postgresql15-server" in third.run(f"pgquorum join {made['token']}", check=False).stdout
    third.run("mv initdb /usr/lib/postgresql/15/bin/")
    for host in (second, third):
        set_up(host, f"join --stop-existing {made['token']}")

    reboot([third])
    assert wait_streaming(hosts) is first
    assert not any(host.succeeds("systemctl is-active postgresql-15") for host in hosts)
    assert all(host.succeeds(f"test -f {DATA}/PG_VERSION") for host in hosts)
    password = first.text(f"cat {made['password_file']}")
    wait_for(lambda: query(made["pgbouncer_uri"], "select 1", password=password, host=third.address, port=6432),
             "PgBouncer after the reboot")

    first.run("sudo -u postgres psql -c 'select last_words_of_host1'", check=False)
    wait_for(lambda: "last_words_of_host1" in server_log(first), "the error in the log")
    first.run("kill -STOP " + first.sql("select string_agg(pid::text, ' ') from pg_stat_replication"))
    first.sql("set synchronous_commit = local; create table on_no_standby ()")
    first.run("journalctl --sync")
    first.power_off()
    wait_for(lambda: [host for host in (second, third) if host.sql("select pg_is_in_recovery()") == "f"], "a failover")
    for host in (second, third):
        host.run("sudo -u postgres psql -c 'select words_of_another_host'", check=False)
    first.power_on()
    first.wait_booted()
    wait_streaming(hosts)
    assert "running pg_rewind" in server_log(first)
    assert "last_words_of_host1" in server_log(first) and "words_of_another_host" not in server_log(first)


def test_a_stopped_server_is_adopted(site, deb):
    (host,) = rpm_hosts(site, deb, 1)
    assert set_up(host, f"init --ignore-callers --adopt {DATA}")["warnings"] == []
    assert not host.succeeds("systemctl is-enabled postgresql-15")
    assert host.sql("show logging_collector") == "on"


def test_a_service_on_another_port_is_left_alone(site, deb):
    (host,) = rpm_hosts(site, deb, 1)
    host.run(f"echo 'port = 5440' >>{DATA}/postgresql.conf; systemctl start postgresql-15")
    set_up(host, f"init {OPTIONS}")
    assert host.succeeds("systemctl is-enabled postgresql-15 && systemctl is-active postgresql-15")


def test_join_prints_the_command_of_an_active_firewall(site, deb):
    first, second = hosts = site.add(2)
    install(deb, hosts)
    token = set_up(first, f"init {OPTIONS} --stop-existing")["token"]
    first.run("systemctl stop pgquorum")

    def advice(program, says):
        second.run(f"printf '#!/bin/sh\\necho {says}\\n' >/usr/sbin/{program}; chmod +x /usr/sbin/{program}")
        return second.run(f"pgquorum join --stop-existing {token}", check=False).stdout

    assert "sudo" not in advice("ufw", "Status: inactive")
    addresses = [first.address, second.address]
    assert re.findall(r"sudo ufw allow proto tcp from (\S+) to any port 7008,8008,8432,5432\n",
                      advice("ufw", "Status: active")) == addresses
    assert re.findall(r"for port in 7008 8008 8432 5432; do sudo firewall-cmd .* source address=(\S+) ",
                      advice("firewall-cmd", "running")) == addresses


def test_the_script_of_the_release_job(site, deb):
    (host,) = site.add(1)
    host.put(deb, ROOT / "scripts/dev/try-package")
    assert "SELECT 1" in host.text("./try-package .")


def test_the_package_adds_no_second_major_version(site, deb):
    """In the PostgreSQL project's repository, `postgresql` depends on the newest major version."""
    (host,) = site.add(1)
    host.put(deb)
    assert "\nInst postgresql " in host.text("apt-get --simulate install ./pgquorum_*.deb")
    host.run("apt-get -y install postgresql-15")
    assert "\nInst postgresql " not in host.text("apt-get --simulate install ./pgquorum_*.deb")
