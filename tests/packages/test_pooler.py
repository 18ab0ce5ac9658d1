"""docs/connect/pgbouncer.md, with Debian's package and service."""

import contextlib
import json

import psycopg2
import pytest

from lab.backends.systemd import reboot, wait_streaming
from lab.features.appliance import install, new_token
from lab.processes import wait_for
from lab.sql import connect, query

INI = "/etc/pgbouncer/pgbouncer.ini"


def set_up(host, command):
    result = json.loads(host.text(f"sudo pgquorum {command} --format json 2>/tmp/said || {{ cat /tmp/said; exit 1; }}"))
    assert result["warnings"] == []
    return result


def served_by(uri, password, **more):
    statement = "select host(inet_server_addr()) where not pg_is_in_recovery()"
    return query(uri, statement, password=password, connect_timeout=20, **more)[0][0]


def test_init_and_join(site, deb):
    first, second, third = hosts = site.add(3)
    install(deb, hosts)
    made = set_up(first, "init --stop-existing --ignore-callers --memory 512MB --database app --pgbouncer")
    password = first.text(f"cat {made['password_file']}")
    assert served_by(made["pgbouncer_uri"], password) == first.address

    second.run(f"apt-get -y install pgbouncer; echo '; mine' >>{INI}")
    refusal = second.run(f"sudo pgquorum join --stop-existing {made['token']}", check=False)
    assert refusal.returncode == 3 and "has been edited" in refusal.stdout
    second.run(f"tail -1 {INI} | grep mine; mv {INI} /root")
    set_up(second, f"join --stop-existing {made['token']}")
    uri = set_up(third, f"join --stop-existing {made['token']}")["pgbouncer_uri"]
    assert all(f"{host.address}:6432" in uri for host in hosts)

    def all_serve(**more):
        primary = wait_streaming(hosts)
        for host in hosts:
            wait_for(lambda: served_by(uri, password, host=host.address, port=6432, **more) == primary.address,
                     f"the PgBouncer of {host}")
        wait_for(lambda: first.run("pgquorum doctor", check=False).stdout.count("6432 is active") == 3, "doctor")

    all_serve(sslmode="verify-full", sslrootcert=first.path(made["ca_file"]))
    with pytest.raises(psycopg2.OperationalError, match="rejected|no authentication method"):
        served_by(made["pgbouncer_uri"], password, sslmode="disable")
    first.run("sudo pgquorum switchover --force; sudo pgquorum rotate --force --now")
    all_serve(sslmode="verify-full", sslrootcert=first.path("/var/lib/pgquorum/main-host1/secrets/postgresql-ca.crt"))
    reboot([third])
    all_serve()

    third.run("systemctl kill --signal=TERM pgbouncer")
    wait_for(lambda: not third.succeeds("systemctl is-active pgbouncer"), "PgBouncer to exit")
    set_up(third, "pgbouncer setup")
    all_serve()
    third.run("sudo pgquorum leave --force; sudo pgquorum reset --force")
    assert not third.succeeds("systemctl is-active pgbouncer") and not third.succeeds("systemctl is-enabled pgbouncer")


def test_a_running_cluster(site, deb):
    first, second = site.add(2)
    install(deb, [first, second])
    made = set_up(first, "init --stop-existing --ignore-callers --memory 512MB --database app")
    password = first.text(f"cat {made['password_file']}")
    uri = set_up(first, "pgbouncer setup")["pgbouncer_uri"]
    assert served_by(uri, password) == first.address
    process = first.text("systemctl show -P MainPID pgbouncer")
    assert not set_up(first, "pgbouncer setup")["changed"]
    assert first.text("systemctl show -P MainPID pgbouncer") == process

    with contextlib.closing(connect(uri, password=password)) as session:  # it must not hold up the stop
        session.cursor().execute("select 1")
        first.run("systemctl stop pgbouncer")
        assert first.text("systemctl show -P Result pgbouncer") == "success"
    first.run("systemctl start pgbouncer")

    set_up(second, f"join --stop-existing {new_token(first)}")
    assert served_by(uri, password, host=second.address) == first.address
