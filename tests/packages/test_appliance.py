"""Three hosts from `apt install` to a streaming cluster, and through what happens to one afterwards."""

import pytest

from lab.backends.systemd import SUBNET, boot, reboot, wait_streaming
from lab.features.appliance import application, init_and_join, install, new_token, wait_settled
from lab.processes import wait_for

VIP = f"{SUBNET}.100"  # of the cluster with a witness


def wait_tolerant(databases, witnesses):
    """Settled, and `doctor` finds no fault."""
    primary = wait_settled(databases, witnesses)
    wait_for(lambda: databases[0].succeeds("pgquorum doctor"), "doctor to pass")
    if witnesses:
        wait_for(lambda: [host for host in databases if VIP in host.text("ip address")] == [primary], "the virtual IP")
    return primary


@pytest.mark.parametrize("witnesses_nr", [0, 1], ids=["three-databases", "witness"])
def test_life_of_a_cluster(site, deb, next_deb, witnesses_nr):
    databases, witnesses = site.add(3 - witnesses_nr), site.add(witnesses_nr)
    install(deb, databases, witnesses)
    for host in site.hosts:
        assert not host.succeeds("command -v cc || command -v gcc || command -v clang")
        assert host.succeeds("pg_isready") == (host in databases), "Debian's own cluster"

    first = databases[0]
    init_and_join(databases, witnesses, f"--vip {VIP}/24" if witnesses else "")
    assert wait_tolerant(databases, witnesses) is first

    # The primary's host is lost under a writer, and comes back.
    with application(first, databases) as app:
        first.power_off()
    boot([first])
    assert wait_tolerant(databases, witnesses) is not first

    # All hosts reboot: in order, and then after a power cut.
    reboot(site.hosts)
    wait_tolerant(databases, witnesses)
    app.write_some()
    for host in site.hosts:
        host.power_off()
    boot(site.hosts)
    primary = wait_tolerant(databases, witnesses)

    with app.undisturbed():
        for host in site.hosts:
            agent = host.unit("MainPID")
            host.put(next_deb)
            said = host.text("sudo -E apt -y install --no-install-recommends ./next.deb")
            assert "Restarted the agent" in said and ("PostgreSQL kept running" in said) == (host in databases), said
            assert host.unit("MainPID") != agent
            assert not host.succeeds("ls -l /proc/[0-9]*/exe | grep 'pgquorum (deleted)'"), "the guard is new as well"
            app.wait_writes()
    assert wait_tolerant(databases, witnesses) is primary

    # A new host, set up without a terminal, replaces the primary's.
    (new,) = site.add(1)
    install(deb, [new])
    primary.power_off()
    databases.remove(primary)
    app.write_some()
    new.run(f"sudo pgquorum join {new_token(databases[0])} --replace {primary.name} --stop-existing")
    databases.append(new)
    wait_tolerant(databases, witnesses)
    new.run(f"sudo pgquorum switchover --force --candidate {new.name}")
    assert wait_streaming(databases, witnesses) is new
    app.check_rows()


def test_adopt_debians_cluster(site, deb):
    first, second = hosts = site.add(2)
    install(deb, hosts)
    app = application(first, hosts)
    first.sql("create table kept as select 42")
    first.run(f"echo 'host all app {SUBNET}.0/24 scram-sha-256' | tee -a /etc/postgresql/*/main/pg_hba.conf")
    init_and_join(hosts, options="--adopt /var/lib/postgresql/*/main")

    reboot(hosts)
    assert wait_streaming(hosts) is first
    assert "pgquorum.service" in first.text("cat /proc/$(head -n 1 /var/lib/postgresql/*/main/postmaster.pid)/cgroup")
    app.write_some()
    wait_for(lambda: first.succeeds(f"pgquorum switchover --force --candidate {second.name}"), "a switchover")
    assert wait_streaming(hosts) is second
    app.check_rows()
    assert second.sql("table kept") == "42"

    # PostgreSQL came only as a recommendation, and purging Debian's PostgreSQL would delete the cluster `main`.
    for host, directory in ((second, "pgquorum"), (first, "main")):
        host.run("sudo -E apt -y purge --autoremove pgquorum")
        host.run(f"ls /var/lib/postgresql/*/{directory}/global/pg_control /var/lib/pgquorum/*/lock /etc/pgquorum/*.yml")
