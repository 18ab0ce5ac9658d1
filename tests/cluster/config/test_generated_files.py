"""Configuration files that are symbolic links, and pg_hosts.conf."""

import os
import shutil
from pathlib import Path

import pytest

from lab.features.certificates import Authority
from lab.features.replicas import CALLER
from lab.processes import freeze, run, wait_for


def test_a_link_stays_and_its_target_is_written(make_cluster):
    cluster = make_cluster().start()
    old = cluster.settle()
    cluster.make_directory(Path(old.directory, "etc"))
    links = {Path(old.data, "postgresql.conf"): Path(old.directory, "etc", "main.conf"),
             Path(old.data, "pg_hba.conf"): Path("..", "etc", "hba.conf")}
    for link, target in links.items():
        cluster.give(shutil.copy(link, link.parent / target))
        os.symlink(target, f"{link}.link")
        os.replace(f"{link}.link", link)

    def assert_linked(*texts):
        assert {link: link.readlink() for link in links} == links
        assert all(text in link.read_text() for text, link in zip(texts, links, strict=True))

    rule = "host app app 192.0.2.1/32 reject"
    rules = [rule, *old.config()["postgresql"]["pg_hba"]]
    old.extra = {"postgresql": {"parameters": {"work_mem": "7MB"}, "pg_hba": rules}}
    old.write_config()
    assert old.rest("/reload", "POST", {})[0] == 202
    wait_for(lambda: old.value("show work_mem") == "7MB", "the new value")
    assert_linked("7MB", rule)

    same_data = old.watch_data()  # pg_rewind refuses a link where its source has a file
    cluster.wait_caught_up()
    freeze(lambda: old.backends("walsender"))
    old.sql("create table lost ()")
    old.kill_all()
    new = cluster.wait_primary(other_than=old)
    old.start()
    assert cluster.settle() is new and same_data() and "pg_rewind has copied" in old.log()
    assert_linked(f"port={new.pg_port}", rule)


@pytest.mark.postgresql("sni")
def test_pg_hosts(make_cluster):
    cluster = make_cluster(size=2, ttl=30)
    authority = Authority(cluster, "authority")
    files = {name: authority.issue(name) for name in ("any", "standby")}
    lines = {name: f"* {issued['certfile']} {issued['keyfile']}" for name, issued in files.items()}
    cluster.dcs["postgresql"] |= {"parameters": {"ssl": "on", "ssl_sni": "on"}, "pg_hosts": [lines["any"]],
                                  "pg_hosts_replica": [lines["standby"]]}
    for node in cluster.nodes:
        node.extra = {"restapi": CALLER}
        node.write_config()
    primary = cluster.start().settle()
    (standby,) = cluster.standbys()

    def presents(node):
        command = ["openssl", "s_client", "-starttls", "postgres", "-connect", f"{node.address}:{node.pg_port}"]
        shown = run(command, input="", check=False).stdout
        return next((name for name in files if f"subject=CN={name}\n" in shown.replace(" = ", "=")), None)

    assert (presents(primary), presents(standby)) == ("any", "standby")
    cluster.switchover()
    wait_for(lambda: (presents(primary), presents(standby)) == ("standby", "any"), "the certificates of the new roles")

    assert files["any"]["keyfile"] not in str(primary.rest("/config")[1])  # a line can have a passphrase command
    for bad in ("* only-two-fields", "* /no/such.crt /no/such.key", "* misspelled.crt misspelled.key"):
        refused = cluster.cli("edit-config", "--force", "-s", f"postgresql.pg_hosts=['{bad}']", check=False)
        assert refused.returncode == 1 and "pg_hosts" in refused.stdout + refused.stderr
    cluster.cli("edit-config", "--force", "-s", f"postgresql.pg_hosts=['{lines['standby']}']")
    wait_for(lambda: presents(standby) == "standby", "the changed list")
