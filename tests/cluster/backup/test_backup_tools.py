"""What backup tools and their scripts expect: the data directory, the environment, group access, a linked pg_wal."""

import os
import stat

from lab.features.replicas import NO_VOTE, arrives, link_wal, reinit
from lab.features.scripts import script
from lab.plain_postgres import bin_dir
from lab.processes import wait_for

ARGUMENTS = "for word; do case $word in --datadir=*) d=${word#*=};; --connstring=*) c=${word#*=};; esac; done\n"
BASE_BACKUP = f'{bin_dir()}/pg_basebackup -d "$c" -c fast -D'


def configure(node, **postgresql):
    node.extra = {**node.extra, "postgresql": postgresql}
    node.write_config()


def use_method(node, text, *fallback):
    command = script(node.cluster, f"method-{node}", ARGUMENTS + text)
    configure(node, create_replica_methods=["mine", *fallback], mine={"command": command})


def restart(node):
    node.stop()
    node.start()
    node.cluster.wait_healthy()


def primary_and_new_node(make_cluster):
    cluster = make_cluster(size=1, ttl=20).start()
    return cluster, cluster.wait_healthy(), cluster.add_node("n2", **NO_VOTE)


def mode(path):
    return stat.S_IMODE(os.stat(path).st_mode)


def test_method_that_creates_the_data_directory(make_cluster):
    cluster, primary, node = primary_and_new_node(make_cluster)
    # The first copy is interrupted in the directory that the script has created.
    begun = os.path.join(node.directory, "begun")
    interrupted = f'test -e {begun} || {{ touch "$d/part" {begun}; sleep 600; }}\n'
    use_method(node, f'mkdir -m 700 "$d"\n{interrupted}{BASE_BACKUP} "$d"\n')
    node.start()
    wait_for(lambda: os.path.exists(begun), "the script to create the directory")
    node.kill_all()
    node.start()
    cluster.wait_healthy()

    # Given an existing directory, mv succeeds and leaves the copy in a subdirectory.
    use_method(node, f'{BASE_BACKUP} "$d.staged"\nmv "$d.staged" "$d"\n')
    restart(node)
    reinit(cluster, node)
    arrives(primary, node, "moved into place")
    assert [name for name in os.listdir(node.directory) if name.startswith("data.")] == []


def test_failed_method_leaves_the_operators_directory(make_cluster):
    cluster, _, node = primary_and_new_node(make_cluster)
    linked = cluster.add_node("n3", **NO_VOTE)
    cluster.make_directory(node.data)
    os.chmod(node.data, 0o2700)
    cluster.make_directory(linked.data + "-disk")
    os.chmod(linked.data + "-disk", 0o700)
    os.symlink(linked.data + "-disk", linked.data)
    for each in (node, linked):
        use_method(each, f'if test -d "$d"; then echo with; else echo without; fi >> {each.directory}/runs\nexit 1\n',
                   "basebackup")
        each.start()
    cluster.wait_healthy()
    for each, expected in ((node, ["with", "without"]), (linked, ["with"])):
        with open(os.path.join(each.directory, "runs"), encoding="utf-8") as file:
            assert file.read().split() == expected
    assert mode(node.data) == 0o2700 and os.path.islink(linked.data)


def test_reinit_keeps_a_linked_pg_wal(make_cluster):
    cluster, primary, node = primary_and_new_node(make_cluster)
    node.start()
    cluster.wait_healthy()
    link, disk = os.path.join(node.data, "pg_wal"), link_wal(cluster, node)
    reinit(cluster, node)
    assert os.readlink(link) == disk

    # A script that knows nothing of the link, and an interruption while the link is gone.
    begun = os.path.join(node.directory, "begun")
    use_method(node, f'test -e {begun} || {{ touch {begun}; sleep 600; }}\n{BASE_BACKUP} "$d"\n')
    restart(node)
    cluster.cli("reinit", cluster.scope, node.name, "--force")
    wait_for(lambda: os.path.exists(begun), "the script to start")
    node.kill_all()
    assert not os.path.lexists(link)
    node.start()
    cluster.wait_healthy()
    assert os.readlink(link) == disk
    arrives(primary, node, "through the link")
    assert [name for name in os.listdir(node.data) if name.startswith("pg_wal")] == ["pg_wal"]


def closed_to_the_group(directory):
    found = []
    for path, _, names in os.walk(directory, followlinks=True):
        found += [path] if mode(path) != 0o750 else []
        found += [name for name in names if mode(os.path.join(path, name)) != 0o640]
    return found


def test_group_access(make_cluster):
    cluster = make_cluster(size=2, ttl=20, dcs={"slots": {"kept": {"type": "physical"}}})
    for node in cluster.nodes:
        wal = {"waldir": os.path.join(node.directory, "wal")}
        node.extra = {"bootstrap": {"initdb": [*node.config()["bootstrap"]["initdb"], "allow-group-access", wal]}}
        configure(node, basebackup=[wal], pgpass=os.path.join(node.directory, "pgpass"))
    first = cluster.start().wait_healthy()
    cluster.cli("switchover", "--leader", first.name, "--force")
    assert cluster.wait_healthy() is not first
    for node in cluster.nodes:
        assert node.value("show data_directory_mode") == "0750"
        wait_for(lambda: os.path.exists(os.path.join(node.data, "patroni.dynamic.json")), "the agent's files")
        assert wait_for(lambda: [closed_to_the_group(node.data)], "a listing in which no file vanishes") == [[]]
        assert mode(os.path.join(node.directory, "pgpass")) == 0o600


def read_environment(path):
    with open(path, encoding="utf-8") as file:
        return dict(entry.split("=", 1) for entry in file.read().split("\0") if "=" in entry)


def test_environment_is_passed_on_and_redirects_nothing(make_cluster):
    """The variables name an address and a port at which no server listens."""
    cluster = make_cluster(ttl=20, size=2)
    services = os.path.join(cluster.directory, "services")
    with open(services, "w", encoding="utf-8") as file:
        file.write("[other]\nhostaddr=127.0.0.2\npassword=wrong\noptions=-c no_such_setting=1\n")
    passed = {
        "PGDATA": os.path.join(cluster.directory, "elsewhere"),
        "PGHOST": "127.0.0.2",
        "PGHOSTADDR": "127.0.0.2",
        "PGPORT": "1",
        "PGUSER": "nobody",
        "PGDATABASE": "none",
        "PGSERVICE": "other",
        "PGSERVICEFILE": services,
    }
    removed = {"PGPASSWORD": "wrong", "PATRONI_UNUSED": "1", "PGQUORUM_UNUSED": "1", "KUBERNETES_PORT": "1"}
    post_bootstrap = script(cluster, "post-bootstrap", f'{bin_dir()}/psql -w -c "create table made ()" "$1"\n')
    callback = script(cluster, "callback", 'env -0 > "$HOME/seen.new"\nmv "$HOME/seen.new" "$HOME/seen"\n')
    for node in cluster.nodes:
        node.environ = {**passed, **removed}
        node.extra = {"bootstrap": {"post_bootstrap": post_bootstrap}}
        archive = 'env -0 > "$HOME/archived.new" && mv "$HOME/archived.new" "$HOME/archived"'
        configure(node, callbacks={"on_start": callback}, parameters={"archive_mode": "on", "archive_command": archive})
    primary = cluster.start().wait_healthy()
    (standby,) = cluster.standbys()
    arrives(primary, standby, "streamed")
    assert standby.sql("select * from made") == []
    for name in ("seen", "archived"):
        seen = wait_for(lambda: read_environment(os.path.join(primary.directory, name)), f"the file {name}")
        assert {key: seen.get(key) for key in {**passed, **removed}} == {**passed, **dict.fromkeys(removed)}

    standby.environ["PGSERVICE"] = "undefined"
    restart(standby)
    assert "PGSERVICE names no usable service" in standby.log()
