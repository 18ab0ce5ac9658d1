"""An application's roles: the owner's code never runs as a superuser, and a dropped role's password stays invalid."""

import json
import re
from pathlib import Path

import psycopg2
import pytest

from lab.cluster import ROOT
from lab.features.major_upgrade import old_cluster
from lab.features.shadows import CALLERS, SHADOWS
from lab.host import init_cluster
from lab.processes import run
from lab.sql import query

UNQUALIFIED_CALL = re.compile(r"(?<![.\w])pg_\w+\(")


def create(node):
    words = ("database", "create", "shop", "--read-only-user", "reports", "--format=json")
    return json.loads(node.cluster.cli(*words, node=node).stdout)


def password(made, who=""):
    return Path(made[f"{who}password_file"]).read_text().strip()


def reindex_statement():
    """From the table of findings, since only a major upgrade raises this one."""
    definitions = Path(ROOT, "include/pgquorum/agent/findings/findings.def").read_text()
    row = definitions.split("FINDING(reindex_needed")[1].split("FINDING")[0]
    return "".join(map(json.loads, re.findall(r'"[^"]*"', row))).split("in that database: ")[1]


def test_no_superuser_calls_the_owners_functions(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    (node,) = cluster.nodes
    made = create(node)

    def as_owner(*statements):
        return query(made["uri"], *statements, password=password(made))

    index_file = "select pg_relation_filenode('t_pkey')"
    before = as_owner("create table t (id int primary key)", SHADOWS, index_file)
    run([node.binary, "generate-config", "--dsn", node.dsn(dbname="shop")])
    assert as_owner(CALLERS) == []

    node.sql(f"alter database shop set pgquorum.reindex = '{{{before[0][0]}}}'")
    cluster.cli("psql", "-d", "shop", "--set=ON_ERROR_STOP=1", node=node, input=reindex_statement())
    assert as_owner(index_file) != before and as_owner(CALLERS) == []

    for options in (["--dry-run"], [], ["--dry-run"]):
        cluster.cli("database", "create", "shop", "--read-only-user", "second", *options, node=node)
    assert as_owner(CALLERS) == []

    # The control: `pgquorum psql` is an ordinary session.
    cluster.cli("psql", "-d", "shop", "-c", "select pg_get_userbyid(10)", node=node)
    assert as_owner(CALLERS) == [("postgres",)]


def test_advice_names_the_schema_of_its_functions():
    texts = [paragraph for page in Path(ROOT, "docs/runbooks").glob("*.md")
             for paragraph in page.read_text().split("\n\n") if "SET search_path = pg_catalog" not in paragraph]
    tables = [Path(ROOT, f"include/pgquorum/agent/{name}.def") for name in ("findings/findings", "policy/reasons")]
    for source in (*tables, *Path(ROOT, "src/agent/findings").glob("*.c")):
        texts += re.findall(r'"[^"\n]*"', source.read_text())
    assert any("pg_catalog.pg_terminate_backend(" in text for text in texts)
    assert [text for text in texts if UNQUALIFIED_CALL.search(text)] == []


def test_a_dropped_role_gets_a_new_password(make_cluster):
    (node,) = init_cluster(make_cluster, size=1).nodes
    made = create(node)
    owners, leaked = password(made), password(made, "read_only_")
    query(node.dsn(dbname="shop"), "drop owned by reports", "drop role reports")
    made = create(node)
    with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
        query(made["read_only_uri"], "select", password=leaked)
    assert query(made["read_only_uri"], "select user", password=password(made, "read_only_")) == [("reports",)]
    assert password(made) == owners and "new password" in made["warnings"][0]

    # No role is left whose password could not be stored.
    Path(made["password_file"]).with_name("database-blocked.password").mkdir()
    assert "cannot write" in node.cluster.cli("database", "create", "blocked", node=node, check=False).stderr
    assert node.value("select to_regrole('blocked')") is None


def test_a_password_file_of_a_script_is_kept(make_cluster):
    (node,) = init_cluster(make_cluster, size=1).nodes
    file = Path(node.directory, "database-shop.password")
    file.write_text("from the script\n")
    made = create(node)
    warning = made["warnings"][0]
    assert "`pgquorum database password shop --prompt`" in warning and f"{file}.former" in warning
    node.cluster.cli("database", "password", "shop", "--prompt", input=Path(f"{file}.former").read_text())
    assert query(made["uri"], "select user", password="from the script") == [("shop",)]


@pytest.mark.parametrize("version", [12, 18])
def test_a_locale_and_an_encoding(make_cluster, version):
    cluster = old_cluster(make_cluster, version, size=1)
    (node,) = cluster.nodes

    def say(*words, code=0):
        result = cluster.cli("database", "create", *words, check=False)
        assert result.returncode == code, result
        return result.stdout + result.stderr

    def language(name):
        return node.sql("select pg_encoding_to_char(encoding), datcollate, datctype from pg_database"
                        " where datname = %s", name)

    say("synapse", "--locale", "C", "--encoding", "UTF8")
    say("legacy", "--locale", "C", "--encoding", "latin1")
    say("plain")
    assert language("synapse") + language("legacy") == [("UTF8", "C", "C"), ("LATIN1", "C", "C")]
    assert "nothing is missing" in say("synapse", "--locale", "POSIX", "--encoding", "utf-8", "--dry-run")
    assert "nothing is missing" in say("plain", "--locale", "C.utf8", "--dry-run")
    assert "exists with the encoding UTF8 and the locale C.UTF-8" in say("plain", "--locale", "C", code=1)
    assert "exists with the encoding LATIN1" in say("legacy", "--encoding", "UTF8", code=1)
    assert "n1: " in say("other", "--locale", "xx_XX'.UTF-8", code=1)
    assert "no encoding" in say("other", "--encoding", "UTF9'", code=1)
    say("other", "--locale", "", code=2)
    assert node.value("select to_regrole('other')") is None
    assert "does not match locale" in say("other", "--encoding", "LATIN1", code=1) and language("other") == []
