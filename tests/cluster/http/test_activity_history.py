"""What has happened can be looked up afterwards: in the dashboard, with `activity --since` and with `logs --since`."""

import contextlib
import json
import os
import re
import threading
from pathlib import Path

import psycopg2

from lab.processes import run, wait_for

HOSTILE = "<img src=x onerror=alert()>"


def execute_in_background(session, statement):
    def execute():
        with contextlib.suppress(psycopg2.Error):
            session.cursor().execute(statement)

    threading.Thread(target=execute, daemon=True).start()


def history(cluster, *options):
    return json.loads(cluster.cli("activity", "--since", "1 hour ago", "-f", "json", *options).stdout)


def lock_queue(primary):
    primary.sql(f'create table "{HOSTILE}" (card text)')
    with contextlib.ExitStack() as stack:
        holder, waiter = (stack.enter_context(contextlib.closing(primary.connect(application_name=name)))
                          for name in ("migration", "web"))
        holder.cursor().execute(f'begin; lock table "{HOSTILE}"')
        execute_in_background(waiter, f"""insert into "{HOSTILE}" values ('4111-1111')""")
        with contextlib.suppress(psycopg2.Error):
            primary.sql("select 1 / 0")
        wait_for(lambda: all(primary.rest("/samples?details=true")[1][key] for key in ("waits", "errors")), "a sample")
        holder.close()


def test_a_lock_queue_a_switchover_and_a_restart(make_cluster, page):
    cluster = make_cluster(ttl=10)
    for node in cluster.nodes:
        node.extra = {
            "postgresql": {"parameters": {"log_line_prefix": "%m [%p] %q%e %u@%d "}},
            "restapi": {"authentication": {"username": "admin", "password": "dashboard secret"}},
        }
        node.write_config()
    first = cluster.start().settle()
    lock_queue(first)
    cluster.switchover()
    second = cluster.primary()
    for node in (first, *(node for node in cluster.standbys() if node is not first)):
        node.stop()
        node.start()
        cluster.settle()

    text = cluster.cli("activity", "--since", "10 minutes ago", node=second).stdout
    assert f"History of {first.name}" in text and f"the agent of {first.name} stopped" in text
    assert re.search(r"1 session\(s\) wait for a lock of process \d+ \(application migration", text)
    assert re.search(r"migration .* blocks others .*lock table", text) and "22012" in text
    assert f"the primary changed from {first.name} to {second.name} (switchover)" in text
    assert "4111" not in text and b"4111-" not in Path(first.raft, "activity-history").read_bytes()
    assert [each["member"] for each in history(cluster, "--member", second.name)["members"]] == [second.name]
    assert "has no sample of that period" in cluster.cli("activity", "--until", "2 days ago").stdout
    assert re.search(rf"Disk of {first.name}: \d+% used, .* free; ", cluster.cli("status", check=False).stdout)
    assert second.metric("disk_free_bytes") > 0 and second.metric("connection_limit") > 0

    page.open(second)
    page.shows("#marks", f"Switchover from {first.name} to {second.name}")
    page.shows("#marks", "pgquorum started on")
    page.shows("#moment", "1 session waiting for a lock")
    assert "migration" not in page.read("#moment")[0] and HOSTILE not in page.read("#moment")[0]
    page.authorize()
    page.shows("#moment", f'lock table "{HOSTILE}"')
    assert page.read("img") == []
    page.driver.find_element("css selector", "#periods [data-key=Week]").click()
    page.shows("#load", "in the worst minute")
    page.shows("#moment", "Click a chart")
    page.driver.find_element("css selector", "#load svg").click()
    page.shows("#moment", "No session was seen")

    first.stop()
    page.driver.find_element("css selector", "#periods [data-key=Hour]").click()
    page.shows("#gaps", f"No history of {first.name}")
    cluster.cli("edit-config", "--force", "-s", "activity_history=off", node=second)
    page.shows("#gaps", f"No history of {second.name}: activity_history is off")


def test_a_parallel_statement_runs_and_a_period_ends_now(make_cluster):
    cluster = make_cluster(size=1)
    node = cluster.start().wait_primary()
    setting = "force_parallel_mode" if int(node.value("show server_version_num")) < 160000 else "debug_parallel_query"
    node.sql("create function endless() returns int parallel safe language plpgsql"
             " as 'begin loop perform pg_sleep(1); end loop; end'")

    def causes():
        (member,) = history(cluster, "--until", "in 30 days")["members"]
        return [row["causes"] for row in member["statements"] if "select endless" in row["quote"]["query"]]

    with contextlib.closing(node.connect()) as session:
        session.cursor().execute(f"set {setting} = on; set statement_timeout = 0")
        execute_in_background(session, "select endless()")
        try:
            assert list(wait_for(causes, "a sample of the statement")[0]) == ["cpu"]
        finally:
            session.cancel()


def test_logs_of_a_period(make_cluster):
    cluster = make_cluster(size=0)
    home = Path(cluster.directory)
    files = {
        "log/pgquorum.log.1": "2026-03-01 21:59:59,999 INFO: before\n2026-03-01 22:00:00,000 INFO: rotated\n",
        "log/pgquorum.log": "2026-03-01 22:30:00,000 WARNING: current\n2026-03-01 23:00:01,000 INFO: after\n",
        "data/log/postgresql-Sun.log": "2026-03-01 21:10:00.1 UTC [7] ERROR:  two\n\t2020-01-01 00:00:00 lines\n"
                                       "2026-03-01 22:10:00.1 UTC [7] LOG:  after\n\tits second line\n",
        "data/log/postgresql-Mon.log": "2026-03-02 00:00:00.1 UTC [7] LOG:  after\n",
        "data/current_logfiles": "stderr log/postgresql-Mon.log\n",
        "node.yml": f"scope: main\nlog: {{dir: {home}/log}}\npostgresql: {{data_dir: {home}/data}}\n",
    }
    for age, (name, text) in enumerate(files.items()):
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(text)
        cluster.give(home / name)
        os.utime(home / name, (1800000000 + age, 1800000000 + age))

    def logs(*options, **more):
        env = {"PATH": str(home), "TZ": "CET-1"}
        return run([cluster.binary, "-c", home / "node.yml", "logs", *options], env=env, **more)

    period = ("--since", "2026-03-01 22:00", "--until", "2026-03-01 23:00")
    assert [line.split()[-1] for line in logs(*period).stdout.splitlines()] == ["rotated", "current", "two", "lines"]
    assert "current" not in logs("--since", "yesterday").stdout
    assert "must be before" in logs("--since", "in 1 hour", check=False).stderr
    assert "cannot read the time" in logs("--since", "soon", check=False).stderr

    (home / "journalctl").write_text('#!/bin/sh\necho "{\\"__CURSOR\\": \\"c\\", \\"MESSAGE\\": \\"$5 $6\\"}"\n')
    (home / "journalctl").chmod(0o755)
    assert logs(*period).stdout.splitlines()[0].endswith("--since=@1772398800 --until=@1772402401")
