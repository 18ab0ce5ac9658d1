"""Patching on hosts with systemd."""

import contextlib
import http.client
import json
import ssl
import threading

from lab.features.appliance import application, init_and_join, install, wait_settled
from lab.features.reboot import reboot_all_at_once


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
