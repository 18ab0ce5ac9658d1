"""`doctor --bundle`, `doctor --quiet` and /verdict on clusters made by `init`."""

import contextlib
import re
from pathlib import Path

import psycopg2

from lab.features import s3
from lab.features.backups import UNSCHEDULED, backup
from lab.features.configuration import cli
from lab.host import init_cluster, token
from lab.ports import free_ports
from lab.processes import environment, wait_for

PASSPHRASE, APPLICATION = "a passphrase for backups", "pw-of-the-application"


def bundle(cluster, name, node=None):
    """The text, and the warnings."""
    result = cluster.cli("doctor", "--bundle", name, node=node)
    path = Path(cluster.directory, name)
    assert path.stat().st_mode & 0o777 == 0o600
    return path.read_text(), result.stderr


def parts(text):
    return dict(re.findall(r"^==== ([^\n]*)\n(.*?)(?=^==== |\Z)", text, re.M | re.S))


def passwords(document):
    for key, value in document.items():
        if isinstance(value, dict):
            yield from passwords(value)
        elif key.endswith("password"):
            yield value


def test_bundle_has_the_logs_and_no_secret(make_cluster):
    cluster = init_cluster(make_cluster, size=2, witness=True)
    primary = cluster.primary()
    standby = cluster.node("n2" if primary.name == "n1" else "n1")
    variables = environment(PGQUORUM_S3_KEY=s3.KEY, PGQUORUM_S3_SECRET=s3.SECRET, PGQUORUM_BACKUP_PASSPHRASE=PASSPHRASE)
    backup(cluster, "setup", *s3.Bucket(cluster).options, *UNSCHEDULED, env=variables)
    url = f"http://127.0.0.1:{free_ports(1)[0]}/topic"  # nothing listens, so the test message fails
    cluster.cli("notify", "url", input=url + "\n", check=False)
    managed = [s3.KEY, s3.SECRET, PASSPHRASE, url]
    known = [*managed, *(each for node in cluster.nodes for each in passwords(node.file()))]
    key_files = Path(cluster.directory).glob("[nw]*/**/*.key")
    keys = [line for path in key_files for line in path.read_text().splitlines()[1:-1]]
    secrets = [*known, *keys, APPLICATION, cluster.token, token(primary, "create")["token"]]
    assert keys and len(set(known)) > 5
    cluster.cli("edit-config", "--force", "-p", "log_statement=all", "-p", f"app.source=host=a password={APPLICATION}")
    wait_for(lambda: primary.value("SHOW log_statement") == "all", "the new settings")
    for node in (primary, standby):
        own = [f'TABLE "{each}"' for each in (*managed, *passwords(node.file()))]
        for statement in (f"CREATE ROLE app PASSWORD\n'{APPLICATION}'", f'ALTER ROLE app PASSWORD "{APPLICATION}"',
                          f"SELECT dblink('postgresql://app:{APPLICATION}@/db')", *own):
            with contextlib.suppress(psycopg2.Error):
                node.sql(statement)
    assert APPLICATION in standby.whole_log() and s3.SECRET in standby.whole_log()

    text, warnings = bundle(cluster, "all.txt", cluster.node("w1"))
    assert [line for line in text.splitlines() for secret in secrets if secret in line] == [] and warnings == ""
    found = parts(text)
    for node in cluster.nodes:
        assert f"node {node} of cluster main" in found[f"{node}: agent"] and '"scope"' in found[f"{node}: /cluster"]
    assert 'ERROR:  relation "[hidden]" does not exist' in found[f"{standby}: postgresql"]
    assert "STATEMENT:  [hidden]" in found[f"{standby}: postgresql"] and "CREATE ROLE" not in text
    assert primary.status("/logs") == 403
    assert cluster.cli("doctor", "--bundle", "all.txt", check=False).returncode == 1
    assert Path(cluster.directory, "all.txt").read_text() == text


def test_bundle_tells_secrets_from_names(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    (node,), server = cluster.nodes, f"smtp://127.0.0.1:{free_ports(1)[0]}"
    cluster.cli("notify", "command", "true")
    cluster.cli("notify", "mail", "dba@example.com", "--server", server, "--user", "dba", input="of-mail", check=False)
    forms = ("N'%s'", "U&'%s'", "text'%s'", "$ä$%s$ä$")
    for value in ('"of-mail"', '"dba@example.com"', *(form % APPLICATION for form in forms)):
        with contextlib.suppress(psycopg2.Error):
            node.sql(f"SELECT {value} FROM missing")
    wait_for(lambda: node.whole_log().count(APPLICATION) == len(forms), "the statements in the log")
    text, _ = bundle(cluster, "names.txt")
    assert APPLICATION not in text and "of-mail" not in text
    assert '"quorum": true' in text and 'relation "missing" does not exist' in text
    assert 'SELECT "dba@example.com" FROM' in cluster.cli("logs", "-n", "100").stdout


def test_members_are_lost_one_by_one(cluster):
    first, second, third = cluster.primary(), *cluster.standbys()
    wait_for(lambda: cli(cluster, "doctor", "--quiet") == (0, ""), "doctor --quiet to be silent")
    cluster.cli("edit-config", "--force", "-p", "logging_collector=on")
    cluster.cli("restart", first.name, "--force")
    cluster.settle()
    third.kill_all()
    wait_for(lambda: first.rest("/verdict") == (503, f"{third} is unreachable\n"), "the verdict")
    assert first.rest("/verdict", "HEAD") == (503, "")
    quiet = cluster.cli("doctor", "--quiet", node=first, check=False)
    assert quiet.returncode == 1 and "member_unreachable" in quiet.stdout
    assert not re.search("^(ok|note)", quiet.stdout, re.M)

    text, warnings = bundle(cluster, "agent down.txt", third)
    assert f"the logs of {third} are missing" in warnings
    assert "ready to accept connections" in parts(text)[f"{first}: postgresql_file"]

    second.freeze_all()
    wait_for(lambda: not first.rest("/cluster")[1]["quorum"], "the loss of the majority")
    found = parts(bundle(cluster, "no majority.txt", first)[0])
    assert "no_majority" in found["this host: doctor"] and {f"{first}: agent", f"{second}: missing"} <= set(found)

    first.kill_all()
    second.kill_all()
    assert "starting PostgreSQL" in parts(bundle(cluster, "none.txt", first)[0])["this host: postgresql_file"]


def test_logs_need_credentials_on_loopback_too(make_cluster):
    assert make_cluster(size=1).start().wait_healthy().status("/logs") == 403
