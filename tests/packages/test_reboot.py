"""Patching on hosts with systemd."""

import contextlib
import http.client
import json
import re
import ssl
import threading

from lab.backends.systemd import Site
from lab.features.appliance import application, init_and_join, install, new_token, wait_settled
from lab.features.reboot import follow_reboots, reboot_all_at_once, set_window, update_kernel
from lab.processes import wait_for


@contextlib.contextmanager
def nothing_wrong(hosts):
    """No agent calls anything wrong meanwhile."""
    seen, done, context = {}, threading.Event(), ssl._create_unverified_context()

    def watch():
        while not done.wait(0.2):
            for host in hosts:
                connection = http.client.HTTPSConnection(host.address, 8008, timeout=1, context=context)
                with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
                    connection.request("GET", "/findings")
                    for row in json.load(connection.getresponse())["findings"]:
                        seen[row["level"], host, row["code"]] = row["what"]

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield
    finally:
        done.set()
        watcher.join()
    assert seen and {key: what for key, what in seen.items() if key[0] == "wrong"} == {}


def test_all_hosts_reboot_at_the_same_moment(site, deb):
    hosts = site.add(3)
    install(deb, hosts)
    init_and_join(hosts, options="--memory 512MB")
    primary = wait_settled(hosts)

    def while_off(host):
        other = next(other for other in hosts if other is not host)
        app.check()
        assert f"no: {host} has the turn to reboot" in other.run("pgquorum health may-stop", check=False).stdout
        other.run("pgquorum doctor")

    with application(primary, hosts) as app, nothing_wrong(hosts):
        assert set(reboot_all_at_once(hosts, while_off)) == set(hosts)
    assert wait_settled(hosts)
    assert "lease_expired" not in primary.text("pgquorum history --phases")

    overrides = primary.text("""perl -e 'our %nrconf; do "/etc/needrestart/conf.d/pgquorum.conf";
        while (($unit, $restart) = each %{$nrconf{override_rc}}) { print $restart if "pgquorum.service" =~ $unit }'""")
    assert overrides == "0"


def subscribe(host):
    host.run("install -d -o postgres /srv/shared/notify; pgquorum notify command 'tee -a /srv/shared/notify/messages'")


def events(host):
    """All but tests, from any host."""
    text = host.text("cat /srv/shared/notify/messages")
    messages = json.loads("[" + re.sub(r'}\s*{"text"', '},{"text"', text) + "]")
    return [event for message in messages for event in message["events"] if event["event"] != "test"]


def maintenance_report(host):
    (event,) = wait_for(lambda: events(host), "a notification", 180)
    assert event["event"] == "maintenance", event
    return event["details"]


def test_the_window_reboots_all_hosts_with_one_switchover(site, deb):
    hosts = site.add(4)
    install(deb, hosts)
    init_and_join(hosts[:3], options="--memory 512MB")
    hosts[3].run(f"pgquorum join {new_token(hosts[0])} --read-replica --stop-existing")
    primary = wait_settled(hosts)
    subscribe(primary)
    set_window(primary, in_hours=5)
    primary.run("pgquorum edit-config -s maintenance_reboot=on -p max_connections=110 --force")

    with application(primary, hosts) as app, nothing_wrong(hosts):
        update_kernel(hosts)
        app.wait_writes(100)
        assert all(host.succeeds("pgquorum health may-stop") for host in hosts)
        set_window(primary)
        order = follow_reboots(hosts, 4)
        details = maintenance_report(primary)
    assert set(order) == set(hosts) and order[-1] is primary
    assert {row[0] for row in app.sql("select id from writes")} == {op.id for op in app.ok()}  # none is in doubt
    assert {host.sql("show max_connections") for host in hosts} == {"110"}
    assert all(f"{host} rebooted for linux-image, dbus" in details for host in hosts), details
    assert "The longest pause in writes was" in details and "still needs" not in details, details
    assert [row["cause"] for row in json.loads(hosts[3].text("pgquorum history --phases -f json"))] == ["switchover"]
    assert len(events(primary)) == 1


def doctor(host):
    return " ".join(host.run("pgquorum doctor", check=False).stdout.split())


HOLD_DPKG_LOCK = """systemd-run --unit installation perl -e 'use Fcntl; open F, ">", "/var/lib/dpkg/lock-frontend";
    my $lock = pack("s x30", F_WRLCK); fcntl(F, F_SETLK, $lock) or die; sleep'"""


def test_the_window_waits_for_apt_and_leaves_a_primary_with_a_slot(site, deb):
    hosts = site.add(3)
    install(deb, hosts)
    init_and_join(hosts, options="--memory 512MB")
    primary = wait_settled(hosts)
    standby = next(host for host in hosts if host is not primary)
    subscribe(primary)
    primary.run("systemd-run --uid postgres pg_receivewal --slot outsider --create-slot; mkdir -m 777 /tmp/wal;"
                "systemd-run --uid postgres -p Restart=always pg_receivewal --slot outsider -D /tmp/wal")
    wait_for(lambda: primary.sql("select active from pg_replication_slots where slot_name = 'outsider'") == "t", "it")
    standby.run(HOLD_DPKG_LOCK)
    update_kernel([primary, standby])
    primary.run("pgquorum edit-config -s maintenance_reboot=on --force")
    set_window(primary)

    wait_for(lambda: "packages are being installed" in doctor(primary), "the wait for apt")
    standby.run("systemctl stop installation")
    assert follow_reboots(hosts, 1) == [standby]
    assert f"{primary} still needs a reboot: it is the primary, and a switchover would lose a replication slot" \
        in maintenance_report(primary)
    assert wait_settled(hosts) is primary
    standby.run("install -D -m 644 /dev/null /etc/systemd/system/apt-daily-upgrade.service.d/pgquorum.conf")
    wait_for(lambda: "reboot_left" in doctor(primary) and "reboot_outside_window" in doctor(primary), "both findings")


def test_a_single_host_asks_dnf_and_reboots_with_an_outage(deb):
    with Site("dnf") as site:
        (host,) = site.add(1)
        install(deb, [host])
        init_and_join([host], options="--memory 512MB")
        subscribe(host)
        host.path("/root/kernel.spec").write_text(
            "Name: kernel\nVersion: 1\nRelease: 1\nSummary: none\nLicense: none\n%description\n%files\n")
        # As on RHEL: there is no apt, and rpm's database is not in root's home directory.
        host.run("mv /usr/bin/apt-get /root; mkdir -p /etc/rpm; echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros")
        host.run("rpmbuild -bb kernel.spec; rpm --install rpmbuild/RPMS/*/kernel-*.rpm")
        host.run("pgquorum edit-config -s maintenance_reboot=with_outage --force")
        set_window(host)
        follow_reboots([host], 1)
        details = maintenance_report(host)
        assert f"{host} rebooted for kernel. The longest pause in writes was at most" in details
