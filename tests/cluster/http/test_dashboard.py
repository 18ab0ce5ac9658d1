"""The dashboard in Chromium, against a real cluster."""

import contextlib
import os
from pathlib import Path

import psycopg2
import pytest

from lab import isolation
from lab.backends.vip import IPV4, Machine, VipCluster
from lab.cluster import PASSWORD
from lab.features.dashboard import ADMIN
from lab.features.pgbouncers import one_per_node, running, wait_routed
from lab.host import Host
from lab.processes import wait_for

HOSTILE = "<img src=x onerror=\"document.title='injected'\">"


def row(node):
    return f"#members tr[data-key='{node.name}']"


def with_password(cluster):
    for node in cluster.nodes:
        node.extra = {
            "tags": {"rack": HOSTILE, "clonefrom": True},
            "restapi": {"authentication": {"username": "admin", "password": "dashboard secret"}},
        }
        node.write_config()
    cluster.start().wait_healthy()
    return cluster


def test_errors_and_a_statement_to_copy(make_cluster, page):
    cluster = make_cluster(size=1)
    node = cluster.nodes[0]
    node.extra = {
        "postgresql": {"parameters": {"log_line_prefix": "%m [%p] %q%e %u@%d "}},
        "restapi": {"authentication": {"username": "admin", "password": "dashboard secret"}},
    }
    node.write_config()
    cluster.start().wait_primary()
    node.sql('create database "a`b"')
    node.sql('alter database "a`b" set default_transaction_read_only = on')
    page.open(node)
    page.shows("#databases", "a`b")
    with contextlib.suppress(psycopg2.Error):
        node.sql(f"select $${HOSTILE}$$::int")
    page.shows("#databases", "1 × a value is invalid (22P02)")
    page.shows("#databases button", "Log in")
    assert HOSTILE not in page.read("#databases")[0]
    page.authorize()
    page.shows("#databases", HOSTILE)
    assert page.read("img") == []

    wait_for(lambda: page.read("[data-finding=read_only] .statement"), "the statement", 90)
    page.driver.find_element("css selector", "[data-finding=read_only] button").click()
    node.sql(page.driver.execute_script("return getSelection().toString()"))
    assert node.value("select count(*) from pg_db_role_setting where setdatabase <> 0") == 0


def test_healthy_cluster_and_its_buttons(make_cluster, page):
    cluster = with_password(make_cluster(ttl=10))
    first, (second, third) = cluster.primary(), cluster.standbys()
    page.open(second)
    wait_for(lambda: len(page.read(".box.ok")) == 3, "three healthy members")
    page.level("risk")
    page.shows("[data-finding=asynchronous][data-level=risk]", "synchronous_mode=quorum")
    page.shows(".box.leader", first.name)
    page.shows("#facts", "Failures tolerated\n1 member")
    page.shows("#facts", "a second, 0 sessions waiting")
    page.shows(row(third), "% used")
    page.shows(row(third), f"rack: {HOSTILE}")
    page.shows("#slots summary", "internal slots")
    assert third.name not in page.read("#slots")[0]
    page.driver.find_element("css selector", "#slots summary").click()
    page.shows("#slots", third.name)
    assert page.read("img") == []
    with contextlib.closing(psycopg2.connect(page.read("#uri")[0], user="postgres", password=PASSWORD)) as client:
        assert client.info.port == first.pg_port

    page.authorize()
    assert first.name in page.press("Switch over", second, confirm=False)
    assert page.read("#said") == [""]
    page.press("Switch over", second)
    assert cluster.wait_primary(other_than=first) is second
    page.shows(".box.leader", second.name)
    page.shows("#events", f"Switchover from {first.name} to {second.name}")
    page.shows("#events", "promote ")
    cluster.wait_healthy()

    page.press("Pause")
    page.shows("[data-finding=paused]", "automatic failover is off")
    assert first.rest("/config")[1]["pause"] is True
    page.press("Resume")
    wait_for(lambda: page.read("[data-finding=paused]") == [], "the end of the pause")
    assert "pause" not in second.rest("/config")[1]

    # The node that serves the page forwards these.
    postmasters = {node: node.postmaster() for node in cluster.nodes}
    page.press("Restart", third)
    page.shows("#said", "restarted successfully")
    assert [node for node in cluster.nodes if node.postmaster() != postmasters[node]] == [third]
    assert "API: POST /restart by admin@127.0.0.1" in third.log()
    marker = Path(first.data, "left_by_the_test")
    marker.touch()
    page.press("Reinitialize", first)
    wait_for(lambda: not marker.exists(), "new data")
    cluster.wait_healthy()

    third.extra["restapi"]["authentication"]["password"] = "another secret"
    third.write_config()
    assert second.rest(f"/members/{third.name}/reload", "POST", {}, headers=ADMIN)[0] == 202
    wait_for(lambda: second.rest(f"/members/{third.name}/reload", "POST", {}, headers=ADMIN)[0] == 401, "a refusal")


def test_keyboard(make_cluster, page):
    cluster = with_password(make_cluster(size=2, ttl=10))
    (standby,) = cluster.standbys()
    page.open(standby)
    page.authorize()
    button = page.button("Switch over", standby)
    wait_for(lambda: page.type(page.keys.TAB) or page.focused() == button, "the focus to reach the button")
    page.driver.execute_script("getSelection().selectAllChildren(document.getElementById('uri'))")
    page.wait_refresh()
    assert page.focused() == button
    assert page.driver.execute_script("return getSelection().toString()") == page.read("#uri")[0]

    page.type(page.keys.ENTER)
    assert page.focused().text == "Cancel"
    page.type(page.keys.ESCAPE)
    assert (page.focused(), page.read("#said")) == (button, [""])
    page.type(page.keys.ENTER, page.keys.TAB, page.keys.ENTER)
    page.shows(".box.leader", standby.name)
    assert page.focused().get_attribute("data-key") == standby.name  # the button is gone, and its row has the focus

    page.resize(360, 700)
    assert page.read("html", "scrollWidth")[0] <= 360


def test_one_finding_on_all_members_is_one_row(cluster, page):
    page.open(cluster.primary())
    cluster.cli("edit-config", "--force", "-p", "max_files_per_process=900")
    wait_for(lambda: (rows := page.read("[data-finding=pending_restart]")) and len(rows) == 1 and
             all(node.name in rows[0] for node in cluster.nodes), "one row with all members")


def test_degraded_leaderless_and_stale(shared, page):
    primary = shared.primary()
    watched, other = shared.standbys()
    page.open(watched)
    page.shows("#facts", "3 of 3 voters")

    other.kill_all()
    page.shows(f"[data-finding=member_unreachable][data-member={other.name}]", "unreachable")
    page.shows("#facts", "Failures tolerated\nNone")
    page.shows("#picture .broken", "no contact")
    page.shows("#events", "→ unreachable")
    assert page.read(f"{row(other)} button") == []
    assert page.read(f"{row(other)} [data-label=Disk]") == ["unknown"]

    primary.kill_all()
    page.shows("[data-finding=no_majority][data-level=wrong]", "1 of 3 voters")
    page.level("wrong")
    page.shows(row(primary), "last known primary")
    assert page.read(".box.leader") == []
    assert "Switch over" not in page.read("#members button")

    primary.start()
    other.start()
    shared.wait_healthy()
    page.level("ok", "risk")
    watched.freeze_agent()  # its socket still accepts connections
    page.level("unknown")
    page.shows("#summary", f"{watched.name} does not answer")
    assert "stale" in page.driver.title
    assert page.read("header button, #members button") == []
    assert f"http://{other.address}:{other.rest_port}/dashboard" in page.read("#summary a", "href")
    watched.kill_all()
    watched.start()
    page.level("ok", "risk")


def test_refused_member(shared, page):
    watched, other = shared.standbys()
    other.kill_all()
    other.extra = {"raft": {"password": "not the secret of this cluster"}}
    other.write_config()
    other.start()
    page.open(watched)
    page.shows(row(other), "refused")
    page.shows(row(other), "raft.password")


def test_the_uri_is_that_of_dsn(make_cluster, page):
    host = Host(make_cluster(size=0), "n1")
    host.complete("init", "--address", "127.0.0.1", "--ignore-callers")
    host.cluster.cli("edit-config", "--force", "-s", "ttl=10")
    uri = host.cluster.cli("dsn", "-f", "uri").stdout.strip()
    assert "channel_binding=require&sslmode=require" in uri and "tcp_user_timeout=9000" in uri
    page.open(host)
    page.shows("#uri", uri)


def test_runbook_opens_and_events_have_no_placeholder(make_cluster, page):
    cluster = make_cluster(size=2).start()
    primary, (standby,) = cluster.wait_healthy(), cluster.standbys()
    standby.prevent_start()
    standby.kill_postmaster()
    wait_for(lambda: "[hidden]" in str(primary.rest("/activity")), "an event with a concealed value")
    page.open(primary)
    page.shows("#events", "PostgreSQL did not start")
    page.shows("#events", "Not a directory")
    assert "[hidden]" not in page.read("#events")[0]
    page.driver.find_element("css selector", "[data-finding=postgres_down] a").click()
    page.shows("h2[id='lag']", "Lag")
    page.shows("pre", "journalctl")
    assert page.read("td") and not any(mark in page.read("article")[0] for mark in ("<!--", "```", "]("))
    page.driver.find_element("css selector", "article a[href*='/failover.html']").click()
    wait_for(lambda: page.driver.title == "Switchover and failover - pgquorum", "the linked page")

    dashboard = f"http://{primary.address}:{primary.rest_port}/dashboard"
    page.driver.get(f"{dashboard}?page=/docs/start/concepts.md#compared-with-other-tools")
    page.shows("h2:target", "Compared with other tools")
    wait_for(lambda: (widths := page.read("img", "naturalWidth")) and all(widths), "the figures")
    page.driver.get(f"{dashboard}?page=//example.invalid/docs/x.md")
    wait_for(lambda: page.driver.title == "Manual - pgquorum", "the index")


def test_cascade(make_cluster, page):
    cluster = make_cluster(size=2).start()
    cluster.wait_healthy()
    (upstream,) = cluster.standbys()
    cluster.add_node("far", tags={"replicatefrom": upstream.name}).start()
    page.open(cluster.primary())
    page.shows(f"#picture li[data-key={upstream.name}] li[data-key=far] .link", "lag ")


def test_pgbouncer(make_cluster, page):
    cluster = make_cluster(size=1)
    poolers = one_per_node(cluster)
    (pooler,) = poolers.values()
    with running([pooler]):
        page.open(wait_routed(cluster.start(), poolers))
        page.shows("#members", "PgBouncer active")
        pooler.kill()
        page.shows("#members", "PgBouncer unreachable")
        page.shows("[data-finding=pgbouncer_failing]", "PgBouncer at [hidden]: ")  # a local path


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_virtual_ip(page):
    with VipCluster(size=2, ttl=10) as cluster:
        cluster.start().wait_healthy()
        (second,) = cluster.standbys()
        page.open(second)
        page.shows(".box.leader .vip", IPV4)
        page.shows("#uri", f"postgresql://{cluster.host}:5432/")
        cluster.cli("switchover", "--force")
        page.shows("#events", "route ")
        wait_for(lambda: [box.split()[0] for box in page.read(".box:has(.vip)")] == [second.name], "its new holder")
        stranger = Machine(cluster.network, 50)
        try:
            stranger.ip("address", "add", IPV4, "dev", "eth0")
            page.shows("[data-finding=vip_conflict]", f"machine ({stranger.mac})")
        finally:
            stranger.close()
