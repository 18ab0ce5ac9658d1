"""What `backup setup` and `init --from-backup` tell an owner who loses all hosts. The tests follow that advice."""

import json
import re
import shlex
from pathlib import Path

import pytest

from lab.features import s3
from lab.features.backups import UNSCHEDULED, archive, backup, backup_json, new_directory, printed_restore, rows
from lab.features.certificates import Company
from lab.features.notifications import Receiver
from lab.host import Host, init_cluster
from lab.processes import environment, run, wait_for
from lab.sql import query

HERE = ("--address", "127.0.0.1", "--ignore-callers")
APPLICATION, CONTRACTOR = "10.20.0.0/16", "10.66.0.0/16"


class NewHost(Host):
    """Its owner works in the cluster's directory, and has the bucket's keys."""

    def run_setup(self, words, **more):
        variables = environment(PGQUORUM_S3_KEY=s3.KEY, PGQUORUM_S3_SECRET=s3.SECRET)
        return super().run_setup(words, cwd=self.cluster.directory, env=variables, **more)


def lose(cluster):
    cluster.primary().sql("CREATE TABLE t AS SELECT 1 AS n")
    archive(cluster)
    cluster.nodes[0].kill_all()


def not_back(result):
    return {entry["subject"]: entry for entry in result["not_back"]}


def follow(host, command, input="", **values):
    """Runs a printed command, with the values in place of its words in capitals."""
    sudo, program, *words = shlex.split(command)
    assert (sudo, program) == ("sudo", "pgquorum")
    filled = [part for word in words for part in values.get(word.removesuffix("..."), [word])]
    return host.cluster.cli(*filled, node=host, input=input, limit=300).stdout


@pytest.mark.parametrize("kind", ["directory", "member", "s3"])
def test_the_command_that_setup_prints(make_cluster, kind):
    original = init_cluster(make_cluster, size=1, options=("--scope", "shop.eu"))
    directory = new_directory(original, "it's a disk" if kind == "directory" else "disk")
    if kind == "s3":
        options = [*s3.Bucket(original).options, "--s3-region=eu-west-1", "--stanza=orders", "--encrypt"]
    else:
        options = [f"--repository={'member:n1' * (kind == 'member')}{directory}"]
    variables = environment(PGQUORUM_S3_KEY=s3.KEY, PGQUORUM_S3_SECRET=s3.SECRET)
    first = backup(original, "setup", *options, *UNSCHEDULED, env=variables)
    again = backup(original, "setup", "--keep=90d", "--format=json")
    command = printed_restore(first.stdout)
    assert printed_restore(again.stderr) == command and json.loads(again.stdout) and s3.SECRET not in first.stdout
    lose(original)

    host = NewHost(make_cluster(size=0), "m1")
    if kind == "s3":
        Path(host.cluster.directory, "passphrase.txt").write_text(re.search(r"passphrase  (\S+)", first.stderr)[1])
    result = host.complete(*command, *HERE)
    assert rows(host) == [1] and result["scope"] == "shop.eu"
    assert backup_json(host.cluster, "list")["backups"][-1]["timeline"] == 2
    assert "--original-gone" in printed_restore(result["stderr"])
    assert not {"name", "backups", "jobs"} & not_back(result).keys()
    assert all(command in result["stderr"] for entry in result["not_back"] for command in entry["commands"])


def test_the_list_of_what_is_not_back(make_cluster):
    original = init_cluster(make_cluster, size=1, options=("--scope", "shop", "--allow", CONTRACTOR))
    repository = new_directory(original)
    with Receiver() as chat:
        chat.subscribe(original, "heartbeat")
        wait_for(lambda: "heartbeat" in Path(original.nodes[0].data, "patroni.dynamic.json").read_text(), "the copy")
        backup(original, "setup", "--repository", repository, *UNSCHEDULED)
        original.cli("allow", APPLICATION)
        original.cli("allow", "--remove", CONTRACTOR)
        (taken,) = backup_json(original, "list")["backups"]
        lose(original)

        host = NewHost(make_cluster(size=0), "m1")
        command = ("init", "--from-backup", repository, "--stanza=shop", *HERE)
        first = host.setup(*command)
        last = host.complete(*command, changed=False)
        entries = not_back(last)
        assert entries == not_back(first) and entries["rules"]["text"] in str(first["warnings"])
        assert all(result["stderr"].endswith("docs/restore/cluster.md#what-is-not-back.\n") for result in (first, last))
        assert entries["jobs"]["commands"] == ["sudo pgquorum restore allow-jobs"]
        assert {"rules", "settings", "trust", "address", "notifications", "name", "backups"} <= entries.keys()
        shown = re.search(r"as of the backup of (\S+ \d\d:\d\d:\d\d[-+]\d{4})\.", entries["rules"]["text"])[1]
        assert host.value("SELECT %s::timestamptz = %s::timestamptz", shown, taken["start"])

        show, remove, admit = entries["rules"]["commands"]
        assert CONTRACTOR in follow(host, show) and APPLICATION not in follow(host, show)
        follow(host, remove, NETWORK=[CONTRACTOR])
        follow(host, admit, NETWORK=[APPLICATION])
        assert CONTRACTOR not in follow(host, show) and APPLICATION in follow(host, show)
        assert "synchronous_mode" in follow(host, entries["settings"]["commands"][0])
        assert f":{host.pg_port}/" in follow(host, entries["address"]["commands"][1])
        for line in entries["replication"]["commands"][1:]:
            follow(host, line)

        authority = Path(host.cluster.directory, "ca.crt")
        authority.write_text(run(shlex.split(entries["trust"]["commands"][0])[1:]).stdout)
        assert query(host.dsn(sslmode="verify-full", sslrootcert=authority), "SELECT 1")
        (notify,) = entries["notifications"]["commands"]
        assert "heartbeat: the test was delivered" in follow(host, notify, input=chat.url)
    follow(host, entries["backups"]["commands"][0], REPOSITORY=[repository], NAME=["new"])
    assert backup_json(host.cluster, "list")["stanza"] == "new"

    host.stop()  # as systemd would for `reset`
    follow(host, entries["name"]["commands"][0] + " --force")
    host.cluster.nodes.clear()
    renamed = host.complete(*command, *shlex.split(entries["name"]["text"].split("`init` with ")[1]))
    assert rows(host) == [1] and host.rest("/cluster")[1]["scope"] == "shop" and "name" not in not_back(renamed)


def test_an_own_certificate_is_not_back(make_cluster):
    original = init_cluster(make_cluster, size=1)
    company = Company(original, "company")
    files = company.issue("localhost", "-addext", "keyUsage=digitalSignature")
    original.cli("certificate", "install", "--name=localhost", "--force", *files)
    wait_for(lambda: '"certificate"' in Path(original.nodes[0].data, "patroni.dynamic.json").read_text(), "the copy")
    said = backup(original, "setup", "--repository", new_directory(original), *UNSCHEDULED).stdout
    lose(original)

    host = NewHost(make_cluster(size=0), "m1")
    (install,) = not_back(host.complete(*printed_restore(said), *HERE))["trust"]["commands"]
    follow(host, install, FILE=["--name=localhost", "--force", *files])
    dsn = host.dsn(host="localhost", hostaddr="127.0.0.1", sslmode="verify-full", sslrootcert=company.root)
    assert query(dsn, "SELECT 1")
