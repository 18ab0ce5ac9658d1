"""Three hosts from `apt install` to a streaming cluster, and through what happens to one afterwards."""

import pytest

from appliance import at_a_terminal, install, join_command, new_token, write_some
from lab.backends.systemd import SUBNET, boot, reboot, wait_for, wait_streaming
from writer import Writer, assert_kept, create_table

VIP = f"{SUBNET}.100"  # of the cluster with a witness


def wait_tolerant(databases, witnesses):
    """Streaming, and `doctor` finds no fault: among other things, a standby could take over."""
    wait_streaming(databases, witnesses)

    def passes():
        doctor = databases[0].run("pgquorum doctor", check=False)
        return doctor.returncode == 0 and "of the others could take over" in doctor.stdout

    wait_for(passes, "doctor to pass")
    primary = wait_streaming(databases, witnesses)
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
    said = at_a_terminal(first, f"sudo pgquorum init --vip {VIP}/24" if witnesses else "sudo pgquorum init")
    for host in databases[1:]:
        at_a_terminal(host, join_command(said))
    for host in witnesses:
        host.run(f"sudo pgquorum join {new_token(first, '--witness')}")
    assert wait_tolerant(databases, witnesses) is first
    create_table(first)

    # The primary's host is lost under a writer, and comes back.
    writer = Writer(databases)
    writer.start()
    writer.wait_commits()
    first.power_off()
    acknowledged = list(writer.acknowledged)
    writer.done.set()
    acknowledged += write_some(databases[1:])
    assert_kept(databases[1:], acknowledged)
    boot([first])
    assert wait_tolerant(databases, witnesses) is not first

    # All hosts reboot: in order, and then after a power cut.
    reboot(site.hosts)
    wait_tolerant(databases, witnesses)
    acknowledged += write_some(databases)
    for host in site.hosts:
        host.power_off()
    boot(site.hosts)
    primary = wait_tolerant(databases, witnesses)

    with Writer(databases) as writer:
        for host in site.hosts:
            agent = host.unit("MainPID")
            host.put(next_deb)
            said = host.text("sudo -E apt -y install --no-install-recommends ./next.deb")
            assert "Restarted the agent" in said and ("PostgreSQL kept running" in said) == (host in databases), said
            assert host.unit("MainPID") != agent
            assert not host.succeeds("ls -l /proc/[0-9]*/exe | grep 'pgquorum (deleted)'"), "the guard is new as well"
            writer.wait_commits()
    acknowledged += writer.acknowledged
    assert wait_tolerant(databases, witnesses) is primary

    # A new host, set up without a terminal, replaces the primary's.
    (new,) = site.add(1)
    install(deb, [new])
    primary.power_off()
    databases.remove(primary)
    acknowledged += write_some(databases)
    new.run(f"sudo pgquorum join {new_token(databases[0])} --replace {primary.name} --stop-existing")
    databases.append(new)
    wait_tolerant(databases, witnesses)
    new.run(f"sudo pgquorum switchover --force --candidate {new.name}")
    assert_kept([new], acknowledged)


def test_adopt_debians_cluster(site, deb):
    first, second = hosts = site.add(2)
    install(deb, hosts)
    create_table(first)
    first.sql("insert into writes default values")
    first.run(f"echo 'host all app {SUBNET}.0/24 scram-sha-256' | tee -a /etc/postgresql/*/main/pg_hba.conf")
    said = at_a_terminal(first, "sudo pgquorum init --adopt /var/lib/postgresql/*/main")
    at_a_terminal(second, join_command(said))

    reboot(hosts)
    assert wait_streaming(hosts) is first
    assert "pgquorum.service" in first.text("cat /proc/$(head -n 1 /var/lib/postgresql/*/main/postmaster.pid)/cgroup")
    acknowledged = [1, *write_some(hosts)]
    wait_for(lambda: first.succeeds(f"pgquorum switchover --force --candidate {second.name}"), "a switchover")
    assert wait_streaming(hosts) is second
    assert_kept(hosts, acknowledged)

    # PostgreSQL came only as a recommendation, and purging Debian's PostgreSQL would delete the cluster `main`.
    for host, directory in ((second, "pgquorum"), (first, "main")):
        host.run("sudo -E apt -y purge --autoremove pgquorum")
        host.run(f"ls /var/lib/postgresql/*/{directory}/global/pg_control /var/lib/pgquorum/*/lock /etc/pgquorum/*.yml")
