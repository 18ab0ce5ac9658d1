"""`pgquorum upgrade` from Debian 12's PostgreSQL 15 to Debian 13's 17, and the purge of 15 (docs/upgrade/major.md)."""

import pytest

from lab.backends.systemd import SUBNET, reboot, wait_streaming
from lab.features.appliance import (DROPPED, ROWS, application, at_a_terminal, everywhere, init_and_join, install,
                                    new_token, use_directory, wait_everywhere, wait_settled)
from lab.processes import wait_for

pytestmark = pytest.mark.parametrize("site", ["upgrade"], indirect=True)
VERSION = "select current_setting('server_version_num')::int / 10000"


def install_old(deb, hosts):
    everywhere(hosts, "sudo -E apt -y install --no-install-recommends postgresql-15 pgbackrest")
    install(deb, [], hosts)


def upgrade_and_purge(hosts):
    """Returns the primary, after a reboot of all."""
    everywhere(hosts, "sudo -E apt -y install --no-install-recommends postgresql-17")
    hosts[0].run("test -e /etc/postgresql/17/main || sudo pg_createcluster 17 main")  # as older packages do
    assert "pg_dropcluster --stop 17 main" in hosts[0].text("sudo pgquorum upgrade --to 17 --check")
    hosts[0].run("sudo pg_dropcluster --stop 17 main")
    said = at_a_terminal(hosts[0], f"sudo pgquorum upgrade --to 17 --keeper {hosts[-1].name} --max-pause 600")
    print(said)
    assert "statistics are rebuilt" in said
    at_a_terminal(hosts[0], "sudo pgquorum upgrade finish")
    wait_settled(hosts)
    everywhere(hosts, "sudo -E apt -y purge postgresql-15 postgresql-client-15; test ! -e /usr/lib/postgresql/15")
    everywhere(hosts, "sudo pg_dropcluster 15 main || true")
    reboot(hosts)
    primary = wait_settled(hosts)
    wait_everywhere(hosts, VERSION, "17")
    for host in hosts:  # in turn, so that the primary keeps its majority
        host.run("sudo pgquorum validate-config /etc/pgquorum/pgquorum.yml && sudo pgquorum restart-agent")
    wait_for(lambda: primary.succeeds("sudo pgquorum doctor"), "nothing to be wrong")
    return wait_settled(hosts)


def test_with_backups(site, deb):
    hosts = site.add(3)
    first = hosts[0]
    install_old(deb, hosts)
    init_and_join(hosts)
    app = application(wait_settled(hosts), hosts)
    repository = use_directory(site, hosts)
    at_a_terminal(first, f"sudo pgquorum backup setup --repository {repository}")
    app.write_some()
    primary = wait_settled(hosts)
    old_rows, old_time = primary.sql(ROWS), primary.sql("select clock_timestamp()")
    app.write_some()

    primary = upgrade_and_purge(hosts)
    wait_for(lambda: " full " in first.text("sudo pgquorum backup list"), "the new version's first backup")
    assert "Backups from before an upgrade or its rollback: 1." in first.text("sudo pgquorum backup list")
    assert "init --from-backup" in first.run(f"sudo pgquorum restore --to '{old_time}' --force", check=False).stdout
    app.write_some()
    rows, time = primary.sql(ROWS), primary.sql("select clock_timestamp()")
    primary.sql("drop table writes")
    wait_everywhere(hosts, DROPPED, "t")
    first.run(f"sudo pgquorum restore --to '{time}' --force --switch && sudo pgquorum restore finish --force")
    wait_settled(hosts)
    wait_everywhere(hosts, ROWS, rows)
    app.check_rows()

    # One new host has only the old version. It cannot join, but it can restore an old backup.
    old, new = site.add(2)
    install_old(deb, [old])
    refusal = old.run(f"sudo pgquorum join {new_token(first)}", check=False)
    assert refusal.returncode != 0 and "PostgreSQL 17 is needed" in refusal.stdout
    old.path("/root/time").write_text(old_time)
    at_a_terminal(old, f'sudo pgquorum init --from-backup {repository} --to "$(cat time)"')
    assert (old.sql(VERSION), old.sql(ROWS)) == ("15", old_rows)
    # The shared directory needs one user ID on all hosts, and these packages would choose another than the old ones.
    user_id = first.text("id -u postgres")
    new.run(f"sudo useradd --system --uid {user_id} --user-group --home-dir /var/lib/postgresql -s /bin/bash postgres")
    install(deb, [new])
    at_a_terminal(new, f"sudo pgquorum join {new_token(first)}")
    wait_streaming([*hosts, new])
    wait_everywhere([new], ROWS, rows)


def test_adopted_cluster(site, deb):
    hosts = site.add(3)
    first, etc = hosts[0], "/etc/postgresql/15/main"
    install_old(deb, hosts)
    app = application(first, hosts)
    first.sql("alter system set work_mem = '7MB'; alter system set vacuum_defer_cleanup_age = 1")
    first.run(f"echo 'host all app {SUBNET}.0/24 scram-sha-256' >>{etc}/pg_hba.conf")
    init_and_join(hosts, options="--adopt /var/lib/postgresql/15/main")
    assert wait_settled(hosts) is first
    first.run(f"echo 'lock_timeout = 77s' >{etc}/conf.d/own.conf")
    first.run("sudo pgquorum edit-config --force -s postgresql.allow_alter_system=true")
    hosts[1].sql("alter system set work_mem = '9MB'")
    app.write_some()

    upgrade_and_purge(hosts)
    assert first.sql("show data_directory") == "/var/lib/postgresql/15/main"
    assert [host.sql("show work_mem") for host in hosts] == ["7MB", "9MB", "7MB"]
    assert first.sql("show lock_timeout") == "77s"
    wait_everywhere(hosts, "select count(*) from pg_hba_file_rules where user_name = '{app}'", "1")
    app.write_some()
