"""Backups and restores on hosts with systemd, with each kind of repository."""

import pytest

from lab.backends.systemd import boot, wait_streaming
from lab.features.appliance import (DROPPED, ROWS, application, at_a_terminal, init_and_join, install, start_bucket,
                                    use_directory, wait_everywhere, wait_settled)
from lab.features.s3 import KEY, SECRET


def use_bucket(site, hosts):
    if not hasattr(site, "bucket"):
        site.bucket = start_bucket(site)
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
    for host in witnesses:
        host.run("sudo -E apt -y install --no-install-recommends pgbackrest")
    init_and_join(databases, witnesses)
    app = application(wait_settled(databases, witnesses), databases)
    repository = f"member:{witnesses[0].name}" if witnesses else use(site, databases)
    at_a_terminal(first, f"sudo pgquorum backup setup --keep 14d --repository {repository}")

    for _ in range(2):
        primary = wait_settled(databases, witnesses)
        with app:
            primary.power_off()
        boot([primary])
    primary = wait_settled(databases, witnesses)
    settings = first.text("pgquorum show-config")
    rows, time = primary.sql(ROWS), primary.sql("select clock_timestamp()")
    kept = len(app.history)
    app.write_some()
    del app.history[kept:]  # these must not come back
    primary.sql("drop table writes")

    first.run(f"sudo pgquorum restore --to '{time}' --force --switch")
    app.check_rows()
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
    databases[:] = new = site.add(2)
    install(deb, new)
    if witnesses:
        new[0].run("chown -R postgres: /srv/shared/backup")
    init_and_join(new, options=f"--from-backup {use(site, new)}")
    wait_streaming(new)
    wait_everywhere(new, ROWS, rows)
    app.write_some()
