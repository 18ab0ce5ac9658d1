"""Values that pass `postgres -C` and a reload, but with which no session or no server starts."""

import re
from pathlib import Path

import pytest

from lab.features.configuration import edit, start_again, store
from lab.plain_postgres import major
from lab.processes import preload, run, wait_for

CERTIFICATE = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-subj",
               "/CN=test", "-keyout", "server.key", "-out", "server.crt"]
# A library that takes as long to load as the file HOLD exists, and then turns out to be none of PostgreSQL's.
SLOW_LIBRARY = """
#include <fcntl.h>
#include <unistd.h>
__attribute__((constructor)) static void load(void)
{
    close(creat("LOADING", 0600));
    while (access("HOLD", F_OK) == 0)
        usleep(10000);
}
"""


def started(make_cluster, size=1, **dcs):
    """The local files override no text parameter of the log."""
    parameters = {"log_directory": "log", "log_filename": "postgresql.log"}
    cluster = make_cluster(size=size, ttl=20, dcs={"postgresql": {"parameters": parameters}, **dcs})
    cluster.dcs["postgresql"]["pg_hba"] = cluster.nodes[0].config()["postgresql"]["pg_hba"]
    for node in cluster.nodes:
        node.extra = {"postgresql": {"pg_hba": None, "parameters": dict.fromkeys([*parameters, "log_line_prefix"])},
                      "restapi": {"authentication": {"username": "admin", "password": "admin"}}}
        node.write_config()
    primary = cluster.start().wait_healthy()
    wait_loaded(primary)
    return cluster, primary


def wait_loaded(node):
    wait_for(lambda: node.rest("/config-status")[1].get("loaded"), "the configuration to be loaded")


def refused(node):
    return set(node.rest("/config-status")[1]["refused"])


def assert_refused(cluster, why, **parameters):
    status, text = edit(cluster, "--dry-run", parameters=parameters)
    assert status == 1 and why in text, text


def assert_accepted(cluster, **parameters):
    status, text = edit(cluster, "--dry-run", parameters=parameters)
    assert re.findall(".*(?:refused|not checked).*", text) == [] and status == 0


def test_only_the_bad_values_are_refused(make_cluster):
    cluster, node = started(make_cluster)
    bad = {"local_preload_libraries": "auto_explain", "log_filename": "missing/log",
           "data_directory": cluster.directory, "recovery_end_command": "./missing %r"}
    if major() >= 15:
        bad |= {"wal_consistency_checking": "heep", "superuser_reserved_connections": 100}
    assert_refused(cluster, "$libdir/plugins", local_preload_libraries="$libdir/auto_explain")
    assert_refused(cluster, '"pgbakrest" is not found', restore_command="pgbakrest archive-get %f %p")
    # The first is valid only with the second.
    assert_accepted(cluster, superuser_reserved_connections=150, max_connections=200, shared_buffers="4TB")
    store(cluster, parameters={**bad, "work_mem": "7MB", "session_preload_libraries": "auto_explain",
                               "auto_explain.log_min_duration": "9s", "not_installed.setting": "x"})
    wait_for(lambda: refused(node), "the report")
    assert refused(node) == set(bad)
    start_again(cluster, node)
    assert [node.value(f"show {name}") for name in ("work_mem", "auto_explain.log_min_duration")] == ["7MB", "9s"]
    wait_for(lambda: refused(node) == set(bad), "the trials, for which a start has only two seconds")


def test_trial_runs_no_command_of_the_user(make_cluster):
    cluster, node = started(make_cluster)
    run([*CERTIFICATE, "-passout", "pass:secret"], cwd=node.data)
    ran, pid_file = Path(node.directory, "ran"), Path(node.directory, "external.pid")
    commands = dict.fromkeys(["archive_command", "restore_command", "archive_cleanup_command", "recovery_end_command",
                              "ssl_passphrase_command"], f"touch {ran}; echo secret")
    settings = {**commands, "ssl": "on", "archive_mode": "always", "external_pid_file": str(pid_file),
                "log_filename": "other.log"}
    source = SLOW_LIBRARY.replace("HOLD", "").replace("LOADING", str(ran))
    settings["shared_preload_libraries"] = preload(cluster.directory, "library", source)["LD_PRELOAD"]
    assert_accepted(cluster, **settings)
    assert_refused(cluster, "no valid ciphers", **settings, ssl_ciphers="TYPO")
    assert_refused(cluster, "could not load server certificate", **settings, ssl_cert_file="typo.crt")
    assert_refused(cluster, "could not load private key", ssl="on")
    assert not ran.exists() and not pid_file.exists() and not Path(node.data, "log", "other.log").exists()
    assert list(Path(node.data).glob("*.candidate*")) == []


def test_trial_without_memory_refuses_nothing(make_cluster):
    cluster, node = started(make_cluster)
    programs = Path(node.directory, "bin")
    programs.mkdir()
    for program in Path(node.config()["postgresql"]["bin_dir"]).iterdir():
        (programs / program.name).symlink_to(program)
    real = (programs / "postgres").readlink()
    (programs / "postgres").unlink()
    (programs / "postgres").write_text(
        f'#!/bin/sh\ncase "$*" in *auto_explain*) echo "FATAL:  could not load library: Cannot allocate memory" >&2;'
        f' exit 1;; esac\nexec {real} "$@"\n')
    (programs / "postgres").chmod(0o755)
    node.extra["postgresql"]["bin_dir"] = str(programs)
    node.write_config()
    start_again(cluster, node)
    wait_loaded(node)
    assert_refused(cluster, "could not access file", session_preload_libraries="typo")
    assert_accepted(cluster, session_preload_libraries="auto_explain")


def test_failover_and_start_do_not_wait_for_a_trial(make_cluster):
    cluster, primary = started(make_cluster, size=2)
    (standby,) = cluster.standbys()
    hold, loading = Path(standby.directory, "hold"), Path(standby.directory, "loading")
    hold.touch()
    source = SLOW_LIBRARY.replace("HOLD", str(hold)).replace("LOADING", str(loading))
    library = preload(cluster.directory, "slow", source)["LD_PRELOAD"]
    cluster.wait_caught_up()
    standby.extra["postgresql"]["parameters"]["session_preload_libraries"] = library
    standby.write_config()
    standby.stop()
    standby.start()  # a trial that is waited for ends without a verdict, and the library then locks out every client
    cluster.wait_healthy()
    loading.unlink()
    primary.kill_postmaster()
    assert cluster.wait_primary(other_than=primary) is standby
    assert standby.value("show session_preload_libraries") == ""
    wait_for(loading.exists, "another trial")
    hold.unlink()
    wait_for(lambda: refused(standby) == {"session_preload_libraries"}, "the verdict")


@pytest.mark.postgresql("oauth")
def test_oauth_entry_and_its_validator(make_cluster):
    cluster, node = started(make_cluster)
    hba = node.rest("/config")[1]["postgresql"]["pg_hba"]
    oauth = [*hba, 'local nobody nobody oauth issuer="https://127.0.0.1" scope=openid']
    assert edit(cluster, pg_hba=oauth)[0] == 1
    status, text = edit(cluster, pg_hba=oauth, parameters={"oauth_validator_libraries": "validator"})
    assert status == 0, text
    assert_refused(cluster, "oauth_validator_libraries", oauth_validator_libraries=None)
    status, text = edit(cluster, pg_hba=hba, parameters={"oauth_validator_libraries": None})
    assert status == 0, text


def with_tls(make_cluster):
    cluster, node = started(make_cluster)
    run([*CERTIFICATE, "-nodes"], cwd=node.data)
    assert edit(cluster, parameters={"ssl": "on"})[0] == 0
    return cluster, node


def test_every_default_is_accepted(make_cluster):
    cluster, node = with_tls(make_cluster)
    for column in ("boot_val", "setting"):
        values = dict(node.sql(f"select name, {column} from pg_settings where context <> 'internal'"
                               f" and {column} is not null"))
        # The agent has a minimum for two, PostgreSQL takes no empty lc_messages from a file, and TLS stays on.
        for name in ("wal_keep_size", "wal_keep_segments", "lc_messages", "ssl"):
            values.pop(name, None)
        assert len(values) > 250
        assert_accepted(cluster, **values)


@pytest.mark.parametrize("value", ["no_such_thing", "/nonexistent/no_such_thing"])
def test_a_bad_value_for_each_text_parameter(make_cluster, value):
    cluster, node = with_tls(make_cluster)
    contexts = dict(node.sql("select name, context from pg_settings where vartype = 'string' order by 1"))
    configured = node.rest("/config")[1]["postgresql"]["parameters"]
    accepted = []
    for name in contexts:
        status, text = edit(cluster, "--dry-run", parameters={name: value})
        assert status == 0 or "refused: " in text, text
        accepted += [name] if status == 0 else []
    assert "application_name" in accepted and "ssl_ciphers" not in accepted
    # The fallback for one parameter that needs a restart would hide the effect of another. The others have none.
    alone = [[name] for name in accepted if contexts[name] == "postmaster"]
    for names in [[name for name in accepted if [name] not in alone], *alone]:
        print(names)  # the culprit of a timeout
        status, text = edit(cluster, parameters=dict.fromkeys(names, value))
        assert status == 0, text
        start_again(cluster, node)
        node.connect(sslmode="require").close()
        store(cluster, parameters={name: configured.get(name) for name in names})
        wait_for(lambda: node.rest("/config")[1]["postgresql"]["parameters"] == configured, "the former values")
