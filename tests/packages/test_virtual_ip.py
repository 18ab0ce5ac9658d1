"""`init --vip` and `join`, under the shipped unit."""

import socket

from lab.backends.systemd import SUBNET, wait_streaming
from lab.features.appliance import init_and_join, install
from lab.processes import wait_for

VIP = f"{SUBNET}.100"


def test_virtual_ip(site, deb, next_deb):
    first, second = hosts = site.add(2)
    install(deb, hosts)
    init_and_join(hosts, options=f"--vip {VIP}/24")

    def served_by(host):
        assert wait_streaming(hosts) is host
        wait_for(lambda: f"ok     the virtual IP {VIP}/24 is on {host}" in host.run("pgquorum doctor", False).stdout,
                 f"doctor to find the address on {host}")
        assert [other for other in hosts if VIP in other.text("ip address")] == [host]
        socket.create_connection((VIP, 5432), timeout=10).close()
        held = host.sql("create temp table t (line text);"
                        "copy t from program 'grep -E -h -o ''^Cap(Inh|Prm|Eff|Amb):.*'' /proc/self/status "
                        "/proc/$(head -1 postmaster.pid)/status | cut -f 2'; select distinct line from t")
        assert held == 16 * "0"

    served_by(first)
    first.run("systemctl restart pgquorum")
    if wait_streaming(hosts) is first:  # the only voter is back at once, and either host may win the election
        served_by(first)
        first.run("pgquorum switchover --force")
    served_by(second)

    second.run("systemd-run --unit=watch -p StandardOutput=file:/tmp/addresses ip monitor address")
    wait_for(lambda: VIP in second.path("/tmp/addresses").read_text(), "a renewal")
    second.put(next_deb)
    assert "PostgreSQL kept running" in second.text("sudo -E apt -y install ./next.deb")
    served_by(second)
    assert "Deleted" not in second.path("/tmp/addresses").read_text()
