"""Patching on hosts with systemd."""

import json

from lab.features.appliance import application, init_and_join, install, wait_settled
from lab.features.reboot import reboot_all_at_once


def test_all_hosts_reboot_at_the_same_moment(site, deb):
    hosts = site.add(3)
    install(deb, hosts)
    init_and_join(hosts, options="--memory 512MB")
    primary = wait_settled(hosts)

    def while_off(host):
        other = next(other for other in hosts if other is not host)
        app.check()
        assert f"no: {host} has the turn to reboot" in other.run("pgquorum health may-stop", check=False).stdout
        assert [row for row in json.loads(other.text("pgquorum doctor -f json")) if row["Level"] == "wrong"] == []

    with application(primary, hosts) as app:
        assert set(reboot_all_at_once(hosts, while_off)) == set(hosts)
    assert wait_settled(hosts)
    assert "lease_expired" not in primary.text("pgquorum history --phases")

    overrides = primary.text("""perl -e 'our %nrconf; do "/etc/needrestart/conf.d/pgquorum.conf";
        while (($unit, $restart) = each %{$nrconf{override_rc}}) { print $restart if "pgquorum.service" =~ $unit }'""")
    assert overrides == "0"
