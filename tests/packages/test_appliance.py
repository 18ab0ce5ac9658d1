"""Three hosts from `apt install` to a streaming cluster, and through what happens to one afterwards."""

import pytest

from appliance import at_a_terminal, install, join_command, new_token
from hosts import boot, wait_for, wait_streaming
from writer import Writer, assert_kept, create_table


def wait_tolerant(databases, witnesses):
    """Streaming, and `doctor` finds no fault: among other things, a standby could take over."""
    wait_streaming(databases, witnesses)
    wait_for(lambda: databases[0].run("pgquorum doctor", check=False).returncode == 0, "doctor to pass")
    return wait_streaming(databases, witnesses)


def write_some(databases):
    with Writer(databases) as writer:
        return writer.acknowledged


@pytest.mark.parametrize("witnesses_nr", [0, 1], ids=["three-databases", "witness"])
def test_life_of_a_cluster(site, deb, next_deb, witnesses_nr):
    databases, witnesses = site.add(3 - witnesses_nr), site.add(witnesses_nr)
    install(deb, databases, witnesses)
    for host in site.hosts:
        assert not host.succeeds("command -v cc || command -v gcc || command -v clang")
        assert host.succeeds("pg_isready") == (host in databases), "Debian's own cluster"

    first = databases[0]
    said = at_a_terminal(first, "sudo pgquorum init")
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
    for host in site.hosts:
        host.run("systemctl reboot --no-block", check=False)
    for host in site.hosts:
        host.wait_off()
    boot(site.hosts)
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
