"""Backups and restores on hosts with systemd, with each kind of repository."""

import pytest

from appliance import (DROPPED, ROWS, at_a_terminal, install, join_command, new_token, use_directory, wait_everywhere,
                       wait_settled, write_some)
from lab.backends.systemd import SUBNET, boot, wait_streaming
from lab.cluster import Cluster
from lab.features.s3 import KEY, SECRET, Bucket
from writer import assert_kept, create_table


def use_bucket(site, hosts):
    if not hasattr(site, "bucket"):
        site.bucket = Bucket(site.enter_context(Cluster(size=0)), f"{SUBNET}.254")
        site.callback(site.bucket.stop)
    for host in hosts:
        host.path("/etc/s3.crt").write_bytes(site.bucket.ca_file.read_bytes())
    for name, text in (("key", KEY), ("secret", SECRET), ("passphrase", "a passphrase for the test's backups")):
        hosts[0].path(f"/root/{name}").write_text(text)
    return (f"s3://backups/db --s3-endpoint {site.bucket.endpoint} --s3-ca-file /etc/s3.crt --s3-key-file key"
            " --s3-secret-file secret --passphrase-file passphrase")


@pytest.mark.parametrize("kind", ["directory", "bucket", "member"])
def test_dropped_table_comes_back(site, deb, kind):
    databases, witnesses = (site.add(2), site.add(1)) if kind == "member" else (site.add(3), [])
    use = use_bucket if kind == "bucket" else use_directory
    install(deb, databases, witnesses)
    first = databases[0]
    said = at_a_terminal(first, "sudo pgquorum init")
    for host in databases[1:]:
        at_a_terminal(host, join_command(said))
    for host in witnesses:
        host.run("sudo -E apt -y install --no-install-recommends pgbackrest")
        host.run(f"sudo pgquorum join {new_token(first, '--witness')}")
    create_table(wait_settled(databases, witnesses))
    repository = f"member:{witnesses[0].name}" if witnesses else use(site, databases)
    at_a_terminal(first, f"sudo pgquorum backup setup --keep 14d --repository {repository}")

    acknowledged = []
    for _ in range(2):
        primary = wait_settled(databases, witnesses)
        acknowledged += write_some(databases)
        primary.power_off()
        acknowledged += write_some([host for host in databases if host is not primary])
        boot([primary])
    primary = wait_settled(databases, witnesses)
    settings = first.text("pgquorum show-config")
    rows, time = primary.sql(ROWS), primary.sql("select clock_timestamp()")
    write_some(databases)
    primary.sql("drop table writes")

    first.run(f"sudo pgquorum restore --to '{time}' --force --switch")
    assert_kept(databases, acknowledged)
    first.run("sudo pgquorum restore undo --force")
    wait_settled(databases, witnesses)
    wait_everywhere(databases, DROPPED, "t")

    first.run(f"sudo pgquorum restore --to '{time}' --force --switch")
    first.run("sudo pgquorum restore finish --force")
    wait_settled(databases, witnesses)
    wait_everywhere(databases, ROWS, rows)
    assert first.text("pgquorum show-config") == settings
    first.run("sudo pgquorum backup now && sudo pgquorum backup verify")

    # Every host is lost, and only the repository is left.
    for host in witnesses:
        host.run("cp -a /var/lib/pgbackrest /srv/shared/backup")
    for host in site.hosts:
        host.power_off()
    new = site.add(2)
    install(deb, new)
    if witnesses:
        new[0].run("chown -R postgres: /srv/shared/backup")
    said = at_a_terminal(new[0], f"sudo pgquorum init --from-backup {use(site, new)}")
    at_a_terminal(new[1], join_command(said))
    wait_streaming(new)
    wait_everywhere(new, ROWS, rows)
    write_some(new)
