"""The API password can run programs on every host, so it must not cross the network in clear."""

import base64
import contextlib
import http.client
import signal
import ssl
from pathlib import Path

import pytest
import yaml

from lab.features import stored
from lab.features.packets import packets_with
from lab.host import Host, token, voters
from lab.processes import run, wait_for

COMMANDS = (["list"], ["doctor"], ["show-config"], ["history"], ["explain"], ["token", "list"], ["pause"], ["resume"],
            ["edit-config", "--force", "-p", "archive_cleanup_command=/bin/true"], ["reload", "main", "--force"])


def basic(host):
    return base64.b64encode("{username}:{password}".format(**host.file()["restapi"]["authentication"]).encode())


def run_commands(host):
    for words in COMMANDS:
        result = host.cluster.cli(*words, node=host, check=words != ["doctor"])
        assert "does not answer" not in result.stdout and "Failed" not in result.stdout


def over_tls(host, ca_file, path, headers):
    """The status of a POST by a client that verifies the certificate and its address."""
    context = ssl.create_default_context(cafile=ca_file)
    with contextlib.closing(http.client.HTTPSConnection(host.address, host.rest_port, context=context)) as connection:
        connection.request("POST", path, "{}", headers)
        return connection.getresponse().status


def test_new_cluster(make_cluster):
    cluster = make_cluster(size=0)
    first, second, witness = (Host(cluster, name) for name in ("n1", "n2", "w"))
    result = first.complete("init", "--address", "127.0.0.1", "--ignore-callers")
    ca_file, login = result["api_ca_file"], {"Authorization": b"Basic " + basic(first)}
    assert result["dashboard"] == f"https://127.0.0.1:{first.rest_port}/dashboard"
    with packets_with(basic(first)) as found:
        second.join(result["token"])
        witness.join(token(second, "create", "--witness")["token"])
        run_commands(second)
        run_commands(witness)
    assert not found
    authority_key = Path(first.directory, "postgresql-ca.key").read_text().split("-----")[2]
    assert not any(authority_key in path.read_text() for path in Path(witness.config_path).parent.glob("*.key"))

    for host in cluster.nodes:
        assert [host.status(path) for path in ("/liveness", "/metrics", "/dashboard")] == [200] * 3
        assert host.status("/primary") == (200 if host is first else 503)
        for headers in ({}, login):
            status, text = host.rest("/reload", "POST", {}, headers=headers)
            assert status == 403 and "https://" in text
        assert [over_tls(host, ca_file, "/reload", headers) for headers in ({}, login)] == [401, 202]
    assert over_tls(witness, ca_file, "/members/n2/reload", login) == 202, "as the dashboard sends it"

    def elsewhere(ctl, *words, node=f"127.0.0.1:{witness.rest_port}"):
        path = Path(cluster.directory, "ctl.yml")
        path.write_text(yaml.safe_dump({"ctl": {"authentication": first.file()["restapi"]["authentication"], **ctl}}))
        result = run([cluster.binary, "-c", path, "-d", node, *words], check=False)
        return result.returncode, result.stdout + result.stderr

    with packets_with(basic(first)) as found:
        assert elsewhere({}, "version", "main")[1].count(": pgquorum ") == 3
        assert "does not answer" not in elsewhere({}, "doctor")[1]
        code, text = elsewhere({}, "pause")
        assert code == 1 and "set ctl.cacert" in text
        assert elsewhere({}, "list", node=f"https://127.0.0.1:{first.rest_port}")[0] == 1
        assert elsewhere({"cacert": ca_file}, "pause")[0] == 0
        assert elsewhere({"cacert": ca_file}, "resume", node=f"https://127.0.0.1:{second.rest_port}")[0] == 0
    assert not found

    # The certificate does not name a new address.
    moved = f"127.0.0.2:{second.rest_port}"
    second.edit({"restapi": {"listen": moved, "connect_address": moved}})
    wait_for(lambda: moved in cluster.members(first)["n2"]["api_url"], "the new address")
    wait_for(lambda: cluster.cli("version", "main", node=first).stdout.count(": pgquorum ") == 3, "n2 to be asked")
    stranger = Host(cluster, "stranger").setup("init", "--address", "127.0.0.1", "--ignore-callers")
    other_ca = str(Path(stranger["config_file"]).with_name("postgresql-ca.crt"))
    code, text = elsewhere({"cacert": other_ca}, "list", node=f"https://{moved}")
    assert code == 1 and "certificate of" in text


@pytest.mark.postgresql("stored_clusters")
def test_cluster_of_0_2_0(make_cluster):
    """It stays with plain HTTP, also on the hosts that join it now."""
    cluster = stored.unpacked(make_cluster, "0.2.0-one-host")
    first = cluster.start().settle()
    second, third = (Host(cluster, name) for name in ("n2", "n3"))
    second.join(token(first, "create")["token"])
    third.join(token(second, "create")["token"])
    wait_for(lambda: voters(first) == ["n1", "n2", "n3"], "three voters")
    assert not any("certfile" in host.file()["restapi"] for host in cluster.nodes)
    with packets_with(basic(first)) as found:
        run_commands(second)
    assert not found
    assert third.rest("/reload", "POST", {}, headers={"Authorization": b"Basic " + basic(first)})[0] == 202

    # Without its agent, a member needs the password.
    third.process.send_signal(signal.SIGSTOP)
    with packets_with(basic(first)) as found:
        cluster.cli("-d", f"127.0.0.1:{second.rest_port}", "pause", node=third)
    third.process.send_signal(signal.SIGCONT)
    assert found and all(b"PATCH /config" in packet for packet in found)
