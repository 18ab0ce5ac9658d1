"""`pgquorum reset`, and `join TOKEN` on a removed host. The tests start and stop the agents."""

import json
import os
import shlex
import shutil
import socket
from pathlib import Path

import pytest
import yaml

from lab.backends.debian import ADDRESS, FILE, files_below, sh
from lab.features.reset import reset, stop, stop_agent, targets
from lab.host import Host, token, voters
from lab.processes import wait_for

UNDECIDED, REFUSED = 3, 5
RAFT = Path("/var/lib/pgquorum/main-db1")


@pytest.fixture(name="two")
def two_fixture(make_cluster):
    cluster = make_cluster(size=0)
    first, second = Host(cluster, "n1"), Host(cluster, "n2")
    second.join(first.complete("init", "--address", "127.0.0.1", "--ignore-callers")["token"])
    return first, second


def test_a_removed_host_joins_again_without_a_vote(two):
    first, second = two
    first.cluster.cli("remove", "n2", "--force", node=first)
    stop(second)
    text = token(first, "create")
    first.cluster.cli("token", "revoke", text["id"], node=first)
    files = files_below(second.directory)
    assert second.setup("join", text["token"])["code"] == REFUSED and files_below(second.directory) == files
    assert not second.join(token(first, "create")["token"], "--timeout=30")["voter"]
    assert len(list(Path(second.directory).glob("data.reset-*/PG_VERSION"))) == 1

    # As the refusal in its log advises.
    first.cluster.cli("remove", "n2", "--force", node=first)
    second.stop()
    shutil.rmtree(second.raft)
    second.start()
    wait_for(lambda: first.cluster.members(first)["n2"]["state"] == "streaming", "n2 to stream")
    wait_for(lambda: first.cluster.members(first)["n2"].get("vote_withheld"), "the withheld vote")
    first.cluster.cli("edit-config", "--force", "-s", "vote_follows_primary=false", node=first)
    wait_for(lambda: "two voters tolerate no failure" in first.rest("/cluster")[1].get("membership", ""),
             "the refused vote")
    assert voters(first) == ["n1"]


def test_join_names_the_former_settings_if_it_fails_after_the_reset(two):
    first, second = two
    first.cluster.cli("remove", "n2", "--force", node=first)
    stop(second)
    text = token(first, "create")["token"]
    with socket.create_server(("127.0.0.1", second.rest_port)):
        result = second.setup("join", text)
    assert (result["code"], result["changed"]) == (1, True) and not os.path.exists(second.config_path)
    options = shlex.split("".join(result["warnings"]).partition("with these options: ")[2])
    assert options, result
    first.cluster.cli("join", text, "--no-start", *options, node=second)
    former, = Path(second.directory).glob("reset-*/pgquorum.yml")
    assert yaml.safe_load(Path(second.config_path).read_text()) == yaml.safe_load(former.read_text())


def test_without_a_majority_and_without_a_raft_directory(two):
    first, second = two
    wait_for(Path(second.data, "pgsql_tmp.pgquorum-members").exists, "the list of members")
    stop(second)
    shutil.rmtree(second.raft)
    reset(second, "--force", "-d", f"127.0.0.1:{first.rest_port}", code=REFUSED)
    stop(first)
    for host in two:
        assert "--ignore-cluster" in reset(host, "--force", "--dissolve", code=UNDECIDED)["error"]
        assert f"pgquorum remove {host}" in reset(host, "--force", "--ignore-cluster")["warnings"][0]


def test_a_witness_and_the_first_host(two):
    first, second = two
    witness = Host(first.cluster, "w")
    witness.join(token(first, "create", "--witness")["token"])
    first.cluster.cli("switchover", "--force", "--candidate", "n2", node=first)
    first.cluster.cli("leave", "--force", node=first)
    stop(first)
    assert first.join(token(second, "create")["token"], "--address", "127.0.0.1")["voter"]


def test_a_member_that_was_lost_in_a_recovery(two):
    first, second = two
    for host in (second, first):  # or n2 would take over, with the vote
        host.stop()
    first.cluster.cli("recover", "--lost", "n1", node=second)
    second.start()
    wait_for(lambda: second.status("/primary") == 200, "n2 to be the primary", 90)
    assert reset(first, "--force")["changed"]


# ---- as root, with the default paths ----


def write_files(host, *options):
    return Path(host.command("init", "--name", "db1", "--ignore-callers", *options)["data_dir"])


def test_the_only_member_with_wal_and_a_tablespace_elsewhere(host):
    """The data directory is a mount point, and only root can write beside the others."""
    data, wal, space = (host.directory / name for name in ("data", "wal", "space"))
    data.mkdir()
    sh("mount", "-t", "tmpfs", "tmpfs", data)
    sh("install", "-d", "-o", "postgres", "-m", "700", space, space / "PG_9_1")
    host.init("--name", "db1", "--data-dir", data, "--ignore-callers")
    host.psql(f"create tablespace far location '{space}'")
    host.psql("create table kept tablespace far as select 42 as answer")
    assert "--dissolve" in host.command("reset", "--force", code=UNDECIDED)["error"]
    stop_agent(host)
    sh("mv", data / "pg_wal", wal)
    sh("runuser", "-u", "postgres", "--", "ln", "-s", wal, data / "pg_wal")
    pg_ctl = "runuser", "-u", "postgres", "--", f"/usr/lib/postgresql/{host.major}/bin/pg_ctl", "-w", "-l", "/dev/null"
    sh(*pg_ctl, "-D", data, "start")  # as after the agent was killed

    assert host.on_terminal("reset", "--dissolve", answers={"Reset db1?": "n"})[0] == 1 and FILE.exists()
    code, screen = host.on_terminal("reset", "--dissolve", answers={"Reset db1?": "y"})
    (old,) = data.iterdir()
    assert code == 0 and f"{data} -> {old}" in screen and f"{data}/new" in screen, screen
    assert os.listdir(wal) == [] and os.listdir(space) == ["PG_9_1"]

    sh(*pg_ctl, "-D", old, "start")
    assert host.psql("insert into kept values (1); select sum(answer) from kept") == "43"
    sh(*pg_ctl, "-D", old, "stop")
    assert os.listdir(wal) == []
    host.init("--name", "db1", "--data-dir", data / "new", "--ignore-callers")


def test_repeated_after_a_kill_at_each_step(host):
    data = write_files(host)
    for path in (data / "one", data / "two", RAFT / "unarchived-1" / "segment", Path(f"{data}.pgquorum-old", "three")):
        sh("runuser", "-u", "postgres", "--", "install", "-D", "/etc/passwd", path)
    places = FILE.parent, data.parent, RAFT.parent
    before = sorted((path.name, content) for path, content in files_below(*places).items())
    renames = "?rename,?renameat,?renameat2"
    kills = 0
    # Each run gets one rename further. While the configuration file is there, it first writes its plan again.
    while (result := sh("strace", "-o", "/dev/null", "-e", f"trace={renames}", "-E", "ASAN_OPTIONS=detect_leaks=0",
                        "-e", f"inject={renames}:signal=KILL:when={3 if FILE.exists() and kills else 2}",
                        host.binary, "reset", "--force", check=False)).returncode != 0:
        kills += 1
        assert kills < 20, result.stderr
        if not FILE.exists():
            assert "run `pgquorum reset` to finish" in host.command("init", code=1)["error"]
    assert kills > 5 and "WAL that the archive lacks" in result.stderr
    after = files_below(*places)
    assert all("reset-" in str(path) for path in after)
    assert sorted((path.name, content) for path, content in after.items() if path.suffix != ".reset") == before
    assert write_files(host) == data


@pytest.mark.gate
def test_root_moves_nothing_that_postgres_could_not(host):
    data = write_files(host)
    roots = host.directory / "roots"
    sh("install", "-D", "/etc/passwd", roots / "file")
    sh("runuser", "-u", "postgres", "--", "ln", "-s", roots, data / "pg_wal")
    assert "does not belong to postgres" in host.command("reset", "--force", code=1)["error"]
    assert FILE.exists()

    FILE.unlink()
    plan = FILE.with_name("pgquorum.yml.reset")
    for steps in ({"directories": [{"from": str(roots)}]}, {"renames": [{"from": str(roots), "to": f"{roots}.moved"}]}):
        plan.write_text(json.dumps({"stamp": "1", **steps}))
        shutil.chown(plan, "postgres")
        assert "cannot move" in host.command("reset", code=1)["error"]
    assert os.listdir(roots) == ["file"] and list(host.directory.glob("roots*")) == [roots]


def test_directories_that_belong_to_root(host):
    data = write_files(host)
    password, neighbour = FILE.with_name("database-app.password"), Path(f"{data}.pgquorum-old")
    sh("install", "-o", "postgres", "-m", "600", "/dev/null", password)
    neighbour.mkdir()
    sh("install", "-d", "-o", "root", "-m", "755", FILE.parent, data.parent)
    assert f"cannot rename {neighbour}" in host.command("reset", "--force", "--dissolve", code=1)["error"]
    assert FILE.exists()

    shutil.chown(data.parent, "postgres")
    moved = {move["from"]: move["to"] for move in host.command("reset", "--force", "--dissolve")["moved"]}
    assert Path(moved[str(password)]).exists() and not password.exists()


def test_only_the_agents_own_neighbours_are_moved(host):
    data = write_files(host)
    ours = [f"{data}.{suffix}" for suffix in ("pgquorum-kept", "pgquorum-files-A0", "salvage-7", "restore-3", "failed")]
    staying = [f"{data}.{suffix}" for suffix in ("pgquorum-old.mine", "salvage-1.reset-1", "unarchived-1")]
    sh("install", "-d", "-o", "postgres", *ours, *staying)
    moved = {move["from"]: move["to"] for move in host.command("reset", "--force", "--dissolve")["moved"]}
    assert all(Path(moved[path]).is_dir() and not Path(path).exists() for path in ours)
    assert all(Path(path).is_dir() for path in staying)


def test_an_adopted_database_stays_and_gets_its_files_back(host):
    data, etc = host.create_main()
    host.psql("create table kept as select 42 as answer")
    names = "postgresql.conf", "pg_hba.conf", "pg_ident.conf"
    originals = [(etc / name).read_bytes() for name in names]
    host.init("--adopt", data, "--stop-existing", "--ignore-callers")
    stop_agent(host)
    assert "data directory" not in targets(host.command("reset", "--force", "--dissolve"))
    assert [(etc / name).read_bytes() for name in names] == originals
    assert (etc / "start.conf").read_text().split()[-1] == "manual"
    sh("pg_ctlcluster", host.major, "main", "start")
    assert host.psql("insert into kept values (1); select sum(answer) from kept") == "43"
    host.init("--adopt", data, "--stop-existing", "--ignore-callers")
    assert host.psql("select count(*) from kept") == "2"


def test_a_removed_adopted_host_joins_beside_its_old_data(host):
    data, _ = host.create_main()
    host.psql("create table kept as select 42 as answer")
    text = host.init("--name", "db1", "--adopt", data, "--stop-existing", "--ignore-callers")["token"]
    witness = json.loads(sh(host.binary, "token", "create", "--witness", "--format=json").stdout)["token"]
    for n, words in enumerate(((text, "--port", 5433, "--data-dir", data.with_name("db2")), (witness,)), 2):
        join = ("-c", host.directory / f"db{n}" / "pgquorum.yml", "join", *words, "--name", f"db{n}",
                "--raft-port", 7008 + n, "--api-port", 8008 + n)
        host.start(host.command(*join)["start_command"], api=f"{ADDRESS}:{8008 + n}")
        host.command(*join)
    sh(host.binary, "switchover", "--force", "--candidate", "db2")
    sh(host.binary, "leave", "--force")
    host.agents[0].terminate()
    host.agents[0].wait()
    control = (data / "global/pg_control").read_bytes()

    text = json.loads(sh(host.binary, *join[:2], "token", "create", "--format=json").stdout)["token"]
    host.start(host.command("join", text)["start_command"])
    assert host.command("join", text)["voter"]
    assert host.config()["postgresql"]["data_dir"] != str(data) and host.psql("table kept") == "42"
    assert (data / "global/pg_control").read_bytes() == control


def test_a_file_of_the_operator_is_left_alone(host):
    write_files(host)
    FILE.write_text(FILE.read_text().split("\n", 1)[1])
    assert "neither `pgquorum init` nor" in host.command("reset", "--force", code=1)["error"]
    assert FILE.exists()


def test_the_service_is_stopped_and_disabled(host):
    """systemctl is a script here, which records its arguments and stops the agent."""
    host.init("--name", "db1", "--ignore-callers")
    calls, runuser = host.directory / "calls", host.agents[-1].pid
    (agent,) = Path(f"/proc/{runuser}/task/{runuser}/children").read_text().split()
    sh("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/usr/local/sbin")
    script = Path("/usr/local/sbin/systemctl")
    script.write_text(f'#!/bin/sh\necho "$*" >> {calls}\n'
                      f'if [ $1 = disable ]; then kill {agent}; while [ -e /proc/{agent} ]; do sleep 0.1; done; fi\n')
    script.chmod(0o755)
    drop_in = Path("/etc/systemd/system/pgquorum.service.d/joined-as-witness.conf")
    sh("install", "-D", "/dev/null", drop_in)
    os.makedirs("/run/systemd/system")

    host.command("reset", "--force", code=UNDECIDED)
    assert not calls.exists() and host.psql("select 1") == "1"
    host.command("reset", "--force", "--dissolve")
    assert [line for line in calls.read_text().splitlines() if not line.startswith("cat")] == [
        "disable --now pgquorum.service", "daemon-reload"]
    assert not FILE.exists() and not drop_in.exists()
