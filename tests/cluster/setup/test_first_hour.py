"""What the owner of a new cluster sees: the end of `join`, and calm screens after planned work."""

import contextlib
import json
import re
import shlex
from pathlib import Path

import psycopg2

from lab.host import Host, init_cluster
from lab.processes import wait_for
from lab.sql import query


def test_the_third_join_ends_with_one_string_and_the_next_steps(make_cluster):
    cluster = make_cluster(size=0)
    first, second, third = (Host(cluster, name) for name in ("n1", "n2", "n3"))
    made = first.complete("init", "--address", first.address, "--ignore-callers", "--database", "app")
    assert "Before production" not in second.join(made["token"])["stderr"]
    joined = third.join(made["token"])
    said = joined["stderr"]
    assert re.findall(r"postgresql://\S+", said) == [joined["uri"]] and "framework_uri" in joined
    assert "None yet" not in said and "Replace earlier strings" in said and "restart HAProxy" in said
    steps = re.findall(r"^ +sudo pgquorum ([^#\n]+)", said, re.M)
    assert [step.split()[0] for step in steps] == ["vip", "backup", "notify"]

    cluster.settle()
    backups = f"{third.directory}/backups"  # in place of /var/lib/pgbackrest
    cluster.cli(*shlex.split(steps[1].strip() + backups), "--force")
    cluster.settle()
    said = third.setup("join", made["token"])["stderr"]
    assert "backup setup" not in said and "notify url" in said


def test_an_import_ends_with_one_string(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    dump = Path(cluster.directory, "dump.sql")
    dump.write_text("CREATE TABLE public.t AS SELECT 1 AS n;")

    def imported(name):
        done = cluster.cli("database", "import", dump, "--dbname", name, "--format=json")
        result, (uri,) = json.loads(done.stdout), re.findall(r"postgresql://\S+", done.stderr)
        assert query(uri, "select n from t", password=Path(result["password_file"]).read_text().strip()) == [(1,)]
        return {field for field in result if result[field] == uri}

    assert imported("alone") == {"plain_uri"}
    Host(cluster, "n2").join(cluster.token)
    cluster.settle()
    assert imported("listed") == {"uri"}


def test_only_the_errors_of_other_sessions_count(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    primary = cluster.settle()
    wait_for(lambda: primary.rest("/samples")[1]["figures"]["connections"][-1], "a sample of the sessions")
    assert primary.value("select pg_terminate_backend(pid) from pg_stat_activity"
                         " where application_name = 'pgquorum heartbeat'")
    wait_for(lambda: "57P01" in primary.log(), "the end of the agent's session")
    with contextlib.suppress(psycopg2.Error):
        primary.sql("select 1 / 0")  # with the same role
    wait_for(lambda: "22012" in str(primary.rest("/clients")), "the error of a client")
    assert "57P01" not in cluster.cli("activity").stdout


def test_planned_work_leaves_no_alarm(cluster, page):
    first = cluster.settle()
    outcome = cluster.cli("switchover", "--force").stdout.partition("Successfully")[2]
    assert re.search(rf"\| {first.name} .*\| streaming ", outcome) or "has not yet rejoined" in outcome
    cluster.settle()
    cluster.cli("restart", "--rolling", "--force")
    primary = cluster.settle()

    past = cluster.cli("activity", "--since", "1 hour ago").stdout
    assert "(switchover)" in past and not re.search("wrong:|resolved:|does not run|holds the lock", past), past
    page.open(primary)
    page.shows("#marks", "Switchover from")
    assert page.read("#events .wrong, #marks .icon.wrong") == []
    restore = {"cause": "restore", "from": "n1", "to": "n2", "total_ms": 1}
    assert page.driver.execute_script("return changeText(arguments[0])[0].textContent", restore).startswith("Restore")


def test_the_dashboard_explains_a_login_and_fits_a_phone(cluster, page):
    primary = cluster.settle()
    primary.sql("create database a_long_name_without_a_hyphen_or_a_blank_in_it")
    with contextlib.suppress(psycopg2.Error):
        primary.sql("select 1 / 0")
    page.driver.execute_cdp_cmd(
        "Emulation.setDeviceMetricsOverride", {"width": 360, "height": 700, "deviceScaleFactor": 1, "mobile": False}
    )
    page.open(primary)
    wait_for(lambda: primary.sql("select pg_sleep(1)") and primary.rest("/samples?details=true")[1]["statements"],
             "a sampled statement")
    page.shows("#moment", "Costliest statements")
    page.shows("#databases", "a_long_name")
    assert page.read("html", "scrollWidth")[0] <= 360

    page.shows("#databases button", "Log in")
    page.driver.find_element("css selector", "#databases button").click()
    page.shows("#said", "A login needs HTTPS")
    assert page.read("#said a", "href") == [f"https://{primary.address}:{primary.rest_port}/dashboard"]
    page.button("Pause").click()
    page.shows("#dialog", "restapi.authentication")


def test_the_advised_restart_works_on_one_host(make_cluster):
    cluster = init_cluster(make_cluster, size=1)
    said = cluster.cli("edit-config", "--force", "-p", "max_connections=123").stdout
    advised = re.search(r"pgquorum (restart .*)", said)[1]
    assert "restarts in place" in cluster.cli(*advised.split(), "--force").stdout
    assert cluster.settle().value("SHOW max_connections") == "123"
