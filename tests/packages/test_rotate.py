"""`pgquorum rotate` under the shipped unit, where the agent cannot write to /etc."""

import json

from lab.backends.systemd import wait_streaming
from lab.features.appliance import application, at_a_terminal, init_and_join, install, new_token
from lab.processes import wait_for

# The host's own copy of a password of the agent.
PASSWORD = "$(sed -n '/^    {}:/,/username/s/.*password: *//p' /etc/pgquorum/pgquorum.yml | tr -d \\'\\\")"


def test_rotation_locks_a_removed_host_out(site, deb):
    (first, second, gone), (witness,) = site.add(3), site.add(1)
    install(deb, [first, second, gone], [witness])
    init_and_join([first, second, gone], [witness])
    app = application(wait_streaming([first, second, gone], [witness]), [first, second])
    first.run(f"sudo pgquorum remove {gone.name} --force")
    earlier = new_token(first)

    def abilities():
        psql = f"psql -XAt -h {first.address} -d postgres -c 'select 1' -U"
        return {
            "superuser": gone.succeeds(f"PGPASSWORD={PASSWORD.format('superuser')} {psql} pgquorum"),
            "replication": gone.succeeds(f"PGPASSWORD={PASSWORD.format('replication')} {psql} replicator"),
            "api": gone.succeeds(f"PGQUORUM_RAFT_DATA_DIR=/none pgquorum -d https://{first.address}:8008 "
                                 "edit-config -p work_mem=$((5000 + $$))kB --force"),
        }

    def epoch():
        return json.loads(first.text("sudo pgquorum state lock"))["epoch"]

    assert abilities() == {"superuser": True, "replication": True, "api": True}
    wait_for(lambda: "still knows secrets" in first.run("sudo pgquorum doctor", check=False).stdout, "the finding")
    before = epoch()
    with app.undisturbed():
        assert "rotate --finish" in at_a_terminal(second, "sudo pgquorum rotate")
        first.run("sudo pgquorum rotate --finish --force")
    assert epoch() == before
    assert abilities() == {"superuser": False, "replication": False, "api": False}
    assert first.sql("select string_agg(usename || ' ' || application_name, ',') from pg_stat_replication "
                     "where state <> 'startup'") == f"replicator_alt {second.name}"
    assert "still knows secrets" not in first.run("sudo pgquorum doctor", check=False).stdout

    refusal = gone.run(f"sudo pgquorum -c /etc/again/pgquorum.yml join {earlier} --name again --no-start --port 5433 "
                       "--api-port 8009 --raft-port 7009 --data-dir /var/lib/postgresql/again", check=False)
    assert refusal.returncode != 0 and "revoked" in refusal.stdout
    for host in (witness, second, first):
        host.run("sudo systemctl restart pgquorum")
        wait_for(lambda: host.succeeds("sudo pgquorum doctor"), f"a healthy cluster after the restart on {host}")
