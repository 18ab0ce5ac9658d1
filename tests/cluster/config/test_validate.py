"""validate-config, as the user that would run the agent. No server is started."""

import random

import pytest
import yaml

from lab.processes import environment, run

pytestmark = pytest.mark.gate


@pytest.fixture
def validate(make_cluster):
    node = make_cluster(size=1).nodes[0]

    def check(extra, *options):
        node.extra = extra
        node.write_config()
        return run([node.binary, "validate-config", *options], check=False, cwd=node.directory,
                   env=environment(PATRONICTL_CONFIG_FILE=node.config_path))

    return check


def test_verdict(validate):
    result = validate({})
    assert (result.returncode, result.stderr) == (0, "")
    assert result.stdout.endswith("/pgquorum.yml: valid (0 errors, 0 warnings)\n")
    result = validate({"log": {"level": "LOUD", "levle": 1}})
    assert result.returncode == 1 and result.stdout.endswith(": not valid (1 error, 1 warning)\n")
    assert sorted(line.split(":")[0] for line in result.stderr.splitlines()) == ["error", "warning"]
    result = validate({}, "--print")
    assert "valid (" in result.stderr and "valid (" not in result.stdout


def test_pyyaml_reads_printed_texts_as_the_same_texts(validate):
    texts = ["no", "0123", "1e3", "1.0e+3", "12:30", "~", "null", "", "0x1F", "1_0", ".inf", "2026-01-31", "<<", "="]
    parts = [*texts, *"a01.-+:_ #'\"\\\n\r\t[]{},&*!|>%@`?\x01\x1b\x7f\x85\xa0\xfc\u2028\ufeff\U0001f418", "k " * 600]
    choose = random.Random(1)
    texts += ["".join(choose.choices(parts, k=choose.randint(1, 4))) for _ in range(1500)]
    tags = {text: text for text in texts}
    result = validate({"tags": tags}, "--print")
    assert result.returncode == 0, result.stderr
    assert yaml.safe_load(result.stdout)["tags"] == tags


def test_too_much_to_print_is_an_error(validate):
    shared = ["x" * 1000] * 500  # PyYAML writes aliases for it
    result = validate({f"own{i}": shared for i in range(10)}, "--print")
    assert (result.returncode, result.stdout) == (1, "") and "too large to be printed" in result.stderr


def test_default_file(make_cluster):
    binary = make_cluster(size=1).binary
    assert run([binary, "validate-config"], check=False, cwd="/").stdout.startswith("/etc/p")


def test_warnings(validate):
    cases = [
        ({"raft": {"self_addr": "192.0.2.1:7008", "bind_addr": "127.0.0.1:7008"},
          "restapi": {"connect_address": "192.0.2.1:8008"}}, "raft.self_addr: 192.0.2.1 is not an address of this"),
        ({"postgresql": {"listen": "127.0.0.1,192.0.2.1:5432"}}, "postgresql.listen: 192.0.2.1 is not an address"),
        ({"raft": {"data_dir": "/usr/pgquorum/raft"}}, "raft.data_dir: cannot create /usr/pgquorum/raft in /usr"),
        ({"log": {"dir": "/usr"}}, "log.dir: cannot write to /usr"),
        ({"postgresql": {"pgpass": "/dev/null/a/pgpass"}}, "postgresql.pgpass: cannot create /dev/null/a"),
        ({"postgresql": {"callbacks": {"on_start": "/no/such --x"}}}, "callbacks.on_start: /no/such does not exist"),
        ({"bootstrap": {"dcs": {"postgresql": {"pre_promote": "'/bin/true"}}}}, "pre_promote: is not a command"),
        ({"raft": {"password": "change-me-long-random"}}, "raft.password is a sample value"),
        ({"postgresql": {"authentication": {"replication": {"password": "qzx"}}}}, "replication.password is shorter"),
    ]
    for extra, words in cases:
        result = validate(extra, "-i")
        assert result.returncode == 0 and words in result.stderr, (extra, result)
        assert "qzx" not in result.stderr and "change-me" not in result.stderr
    assert validate({"postgresql": {"callbacks": {"on_start": "true 'a b'"}, "pgpass": ""}}).stderr == ""
