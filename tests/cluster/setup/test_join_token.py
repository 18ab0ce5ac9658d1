"""`pgquorum token` and `pgquorum join TOKEN`, without systemd: the tests start the agents."""

import base64
import contextlib
import hashlib
import hmac
import json
import os
import re
import shutil
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml

from lab import isolation
from lab.cluster import PASSWORD, merge
from lab.host import CHECK_FAILED, REFUSED, Host, token, voters
from lab.plain_postgres import bin_dir, major
from lab.processes import environment, preload, run, wait_for


def token_bytes(text):
    return base64.urlsafe_b64decode(text.removeprefix("pgq1_") + "==")


def edited(text, offset):
    """A well-formed token that differs in one bit."""
    data = bytearray(token_bytes(text)[:-4])
    data[offset] ^= 1
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return "pgq1_" + base64.urlsafe_b64encode(data + struct.pack("<I", crc ^ 0xFFFFFFFF)).decode().rstrip("=")


@pytest.fixture
def founder(make_cluster):
    """The only member of a cluster that was configured by hand."""
    cluster = make_cluster(size=1, ttl=20).start()
    return cluster.wait_healthy()


def expect_refusal(host, code, words, *arguments, **more):
    founder = host.cluster.nodes[0]

    def cluster_side():
        return [(row["id"], row["used"]) for row in token(founder, "list")], list(founder.cluster.members())

    before = cluster_side(), host.files()
    result = host.setup("join", *arguments, **more)
    assert (result["code"], result["ok"], result["changed"]) == (code, False, False), result
    assert words in result["error"]
    assert (cluster_side(), host.files()) == before


def test_two_hosts_join_at_once_and_show_their_progress(founder):
    cluster = founder.cluster
    cluster.cli("edit-config", "--force", "--set", "postgresql.basebackup.max-rate=600k")  # of compressed bytes
    text = token(founder, "create", "--uses=2", "--ttl=2d")["token"]
    hosts = [Host(cluster, name) for name in ("n2", "n3")]
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(lambda host: host.join(text), hosts))
    for result in results:
        assert re.search(r"base backup: \d+%, \d+ of \d+ MB", result["stderr"]), result
    assert any(re.search(r" MB, about \d+ \w+ left", result["stderr"]) for result in results), results
    wait_for(lambda: voters(founder) == ["n1", "n2", "n3"], "three voters")
    expect_refusal(Host(cluster, "n4"), REFUSED, "used up", text)


def test_an_abandoned_join_does_not_stop_the_first_host_and_a_witness_completes_the_cluster(founder):
    cluster = founder.cluster
    second, witness = Host(cluster, "n2"), Host(cluster, "w")
    database_token = token(founder, "create")["token"]
    second.join(database_token)
    second.kill_all()
    cluster.patch({"loop_wait": 2}, founder)  # needs a majority
    founder.sql("create table written_alone ()")
    second.start()
    cluster.wait_healthy([founder, second])
    assert voters(founder) == ["n1"]

    witness_token = token(second, "create", "--witness")["token"]
    assert witness.join(witness_token)["failures_tolerated"] == 1
    assert voters(founder) == ["n1", "n2", "w"]
    config = yaml.safe_load(Path(witness.config_path).read_text())
    assert config["raft"].pop("password") == "raft " + PASSWORD
    assert "postgresql" not in config and PASSWORD not in json.dumps(config)

    shown = "".join(json.dumps(node.rest(path)[1]) + node.whole_log()
                    for node in cluster.nodes for path in ("/state", "/config", "/raft", "/cluster"))
    stored = b"".join(path.read_bytes() for path in Path(founder.raft).iterdir() if path.is_file())
    assert PASSWORD not in shown
    for text, role in ((database_token, b"database"), (witness_token, b"witness")):
        secret = token_bytes(text)[:20]
        proof = hmac.digest(secret, b"pgquorum join " + role, "sha256")
        key = hmac.digest(secret, b"pgquorum join tls", "sha256")
        assert hashlib.sha256(proof).digest() in stored
        assert not any(value in stored for value in (secret, proof, text.encode()))
        assert not any(value in shown for value in (secret.hex(), proof.hex(), key.hex(), text))


def test_bad_tokens_change_nothing(founder):
    host = Host(founder.cluster, "n2")
    expired, good = token(founder, "create", "--ttl=1s"), token(founder, "create")
    expect_refusal(host, REFUSED, "does not know this token", edited(good["token"], 0))
    expect_refusal(host, REFUSED, "the token is wrong", edited(good["token"], 20))  # its role
    expect_refusal(host, REFUSED, "the name n1 belongs", good["token"], "--name=n1")
    expect_refusal(host, REFUSED, "n1 is running", good["token"], "--replace=n1")
    wait_for(lambda: token(founder, "list")[0]["state"] == "expired", "the token to expire")
    expect_refusal(host, REFUSED, "has expired", "-", input=expired["token"] + "\n")
    for method, path in (("GET", "/tokens"), ("POST", "/tokens"), ("DELETE", "/tokens/" + good["id"])):
        assert founder.rest(path, method)[0] == 403

    # An interruption after the token was used: the data directory cannot be created.
    assert host.setup("join", good["token"], "--data-dir=/usr/no/such/place", "--ignore-disk-space")["code"] == 1
    assert token(founder, "list")[1]["state"] == "used up"
    expect_refusal(Host(founder.cluster, "other", name="n2", like=host), REFUSED, "used up", good["token"])
    token_file = Path(founder.directory, "token")
    token_file.write_text(good["token"] + "\n")
    assert host.complete("join", "--token-file", token_file)["role"] == "database"
    assert not [name for name in host.files() if name.endswith(".joining")]


def test_missing_programs_and_pasted_tokens(make_cluster):
    cluster = make_cluster(size=0)
    first, second = Host(cluster, "n1"), Host(cluster, "n2")
    first.setup("init", "--address", "127.0.0.1", "--ignore-callers")
    file, script = Path(first.config_path), Path(cluster.directory, "on role change")
    signature, _, rest = file.read_text().partition("\n")
    file.write_text(signature + "\n" + yaml.safe_dump(merge(yaml.safe_load(rest), {"postgresql": {
        "callbacks": {"on_role_change": f"'{script}' --password=secret", "on_stop": "true"},
        "parameters": {"archive_command": "no-such-archiver %p", "archive_cleanup_command": "KEY=secret cleanup",
                       "recovery_end_command": "cd /tmp && true"}}})))
    text = first.complete("init", changed=False)["token"]

    callback = f"on_role_change runs {script}."
    expect_refusal(second, CHECK_FAILED, callback, f'"{text}"')
    script.write_text("#!/bin/sh\n")
    expect_refusal(second, CHECK_FAILED, callback, "sudo", "pgquorum", "join", text)
    expect_refusal(second, 2, "extra argument (n2)", text, "n2")
    script.chmod(0o755)
    expect_refusal(second, CHECK_FAILED, "archive_command runs no-such-archiver.", "-",
                   input=f"\n    sudo pgquorum join {text[:30]}\n{text[30:]}\n")
    assert second.setup("join", f"{text[:30]}\n{text[30:]}", "--ignore-programs")["code"] == 0

    file.write_text(file.read_text().replace("no-such-archiver", "true"))
    cluster.cli("reload", "main", "n1", "--force")
    third = Host(cluster, "n3")
    wait_for(lambda: third.setup("join", text)["code"] == 0, "a join without the option")


def programs_with(cluster, postgres):
    """A directory with PostgreSQL's programs, where `postgres` is that shell script."""
    directory = Path(cluster.directory, hashlib.sha256(postgres.encode()).hexdigest()[:8])
    directory.mkdir()
    for program in Path(bin_dir()).iterdir():
        if program.name != "postgres":
            (directory / program.name).symlink_to(program)
    (directory / "postgres").write_text(f"#!/bin/sh\n{postgres}\n")
    (directory / "postgres").chmod(0o755)
    return directory


def with_glibc_version(cluster, version):
    """An environment in which the C library reports that version."""
    source = f'const char *gnu_get_libc_version(void) {{ return "{version}"; }}'
    return environment(**preload(cluster.directory, "glibc_version", source))


def test_tablespaces_count_towards_disk_space(founder):
    host, location = Host(founder.cluster, "n2"), Path(founder.directory, "space")
    text = token(founder, "create")["token"]
    run(["mkdir", location])
    founder.sql(f"create tablespace space location '{location}'")
    (current,) = location.iterdir()
    most = shutil.disk_usage(location).free * 2 // 3

    def fill(directory, size):
        (directory / "sparse").touch()
        os.truncate(directory / "sparse", size)

    fill(current, 2 * most)
    expect_refusal(host, CHECK_FAILED, f"the tablespace {location} needs", text)
    fill(current, most)
    fill(Path(founder.data), most)  # each fits alone
    expect_refusal(host, CHECK_FAILED, f"the tablespace {location} needs", text)
    fill(current, 0)
    fill(Path(founder.data), 0)
    (location / "PG_11_201809051").mkdir()  # left by pg_upgrade, and not copied
    fill(location / "PG_11_201809051", 2 * most)
    assert host.setup("join", text)["code"] == 0


def test_a_host_that_differs_is_refused(founder):
    cluster, host = founder.cluster, Host(founder.cluster, "n2")
    text = token(founder, "create")["token"]
    newer = programs_with(cluster, f"echo 'postgres (PostgreSQL) {major() + 1}.0'")
    expect_refusal(host, CHECK_FAILED, f"PostgreSQL {major()} is needed", text, "--bin-dir", newer)
    expect_refusal(host, CHECK_FAILED, "architecture is", text, before=["setarch", "linux32"])

    large = Path(founder.data, "sparse")
    large.touch()
    os.truncate(large, shutil.disk_usage(host.directory).total)
    expect_refusal(host, CHECK_FAILED, "MB of disk space", text)
    large.unlink()

    other_glibc = with_glibc_version(cluster, "2.17")
    expect_refusal(host, CHECK_FAILED, "glibc is 2.17 here", text, env=other_glibc)
    other_icu = programs_with(cluster, f'exec {bin_dir()}/postgres "$@" # libicui18n.so.9')
    expect_refusal(host, CHECK_FAILED, "ICU is 9 here", text, "--bin-dir", other_icu)
    result = host.setup("join", text, "--bin-dir", other_icu, "--ignore-collation")
    assert result["code"] == 0 and "ICU is 9 here" in result["warnings"][0]


@contextlib.contextmanager
def blocked(port, verdict):
    rules = f"table ip join_test {{ chain input {{ type filter hook input priority 0; " \
            f"tcp dport {port} tcp flags syn {verdict}; }}; }}"
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete", "table", "ip", "join_test"], check=True)


def test_blocked_ports(founder):
    if os.geteuid() != 0 or isolation.obstacle():
        pytest.skip("a packet filter needs root and a network namespace of the test's own")
    host = Host(founder.cluster, "n2")
    text = token(founder, "create")["token"]
    for port, verdict, words in (
        (founder.peer_port, "reject", "this host cannot reach the Raft port"),
        (founder.pg_port, "reject", "this host cannot reach the PostgreSQL port of n1"),
        (founder.rest_port, "reject", "this host cannot reach the REST API port of n1"),
        (host.peer_port, "drop", "n1 cannot reach this host's Raft port"),
        (host.pg_port, "reject", "n1 cannot reach this host's PostgreSQL port"),
        (host.rest_port, "reject", "n1 cannot reach this host's REST API port"),
    ):
        with blocked(port, verdict):
            result = host.setup("join", text)
        assert result["code"] == CHECK_FAILED and words in result["error"], result
    assert host.files() == [] and token(founder, "list")[0]["used"] == 0


def test_all_closed_ports_are_named_at_once(founder):
    if os.geteuid() != 0 or isolation.obstacle():
        pytest.skip("a packet filter needs root and a network namespace of the test's own")
    host = Host(founder.cluster, "n2")
    own = (host.peer_port, host.rest_port, host.pg_port)
    with blocked("{{ {}, {}, {}, {} }}".format(founder.pg_port, *own), "reject"):
        result = host.setup("join", token(founder, "create")["token"])
    assert result["code"] == CHECK_FAILED
    assert re.findall(r"cannot reach .*?:(\d+): ", result["error"]) == [str(port) for port in (founder.pg_port, *own)]


def test_a_lost_host_is_replaced(make_cluster):
    cluster = make_cluster(dcs={"synchronous_mode": "quorum"}).start()
    lost = cluster.wait_healthy()
    cluster.wait_quorum()
    member = next(node for node in cluster.nodes if node is not lost)
    text = token(member, "create", "--uses=3")["token"]
    names = [node.name for node in cluster.nodes if node is not lost]

    # The primary, by a host with its name and address; that one by its name elsewhere; that one by another name.
    for label, name, same_address, options in (("a", lost.name, True, []),
                                               ("b", lost.name, False, ["--replace", lost.name]),
                                               ("c", "n4", False, ["--replace", lost.name])):
        cluster.drop_node(lost)
        wait_for(lambda: all(cluster.members(node)[lost.name]["state"] == "unreachable" for node in cluster.nodes),
                 f"{lost} to be unreachable")
        if options:
            wait_for(lambda: cluster.members()[lost.name]["role"] == "replica", "a smaller synchronous set")
        lost = Host(cluster, label, name, lost if same_address else None)
        assert lost.join(text, *options)["voter"]
        assert cluster.members(lost)[name]["role"] == "quorum_standby"
        wait_for(lambda: voters(member) == sorted([*names, name]), "three voters")
        cluster.wait_healthy()


def test_the_second_host_is_replaced_and_stays_without_a_vote(make_cluster):
    cluster = make_cluster(size=0)
    first, lost = Host(cluster, "n1"), Host(cluster, "n2")
    first.complete("init", "--address", "127.0.0.1")
    text = token(first, "create", "--uses=3")["token"]
    lost.join(text)
    for label, name, same_address, options in (("a", "n2", True, []), ("b", "n3", False, ["--replace=n2"])):
        cluster.drop_node(lost)
        wait_for(lambda: cluster.members(first)["n2"]["state"] == "unreachable", "n2 to be unreachable")
        lost = Host(cluster, label, name, lost if same_address else None)
        assert not lost.join(text, "--timeout=30", *options)["voter"]
        assert (voters(first), sorted(cluster.members(first))) == (["n1"], ["n1", name])


def test_a_join_that_is_killed_at_each_file_and_then_outlives_the_only_voter(make_cluster):
    cluster = make_cluster(size=0)
    first, second = Host(cluster, "n1"), Host(cluster, "n2")
    text = first.complete("init", "--address", "127.0.0.1")["token"]
    renames = "?rename,?renameat,?renameat2"
    kills = 0
    while not os.path.exists(second.config_path):
        kills += 1
        assert kills < 12
        with contextlib.suppress(json.JSONDecodeError):
            second.setup("join", text, before=["strace", "-e", f"trace={renames}", "-E", "ASAN_OPTIONS=detect_leaks=0",
                                               "-e", f"inject={renames}:signal=KILL:when={kills}"])
    assert kills > 5 and token(first, "list")[0]["used"] == 1
    second.complete("join", text, changed=False)

    cluster.drop_node(first)
    second.stop()
    cluster.cli("recover", "--lost", "n1", node=second)
    second.start()
    wait_for(lambda: second.status("/primary") == 200, "n2 to be the primary", 90)
    assert voters(second) == ["n2"]
