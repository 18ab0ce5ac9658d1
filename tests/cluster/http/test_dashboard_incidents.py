"""What the dashboard says during maintenance and incidents, in Chromium, on clusters made by `init`."""

import contextlib
import itertools
import os
import threading
from pathlib import Path

import psycopg2

from lab import story
from lab.processes import freeze, run, thaw, thawing, wait_for


def costs_are_on_the_first_screen(cluster, page):
    page.open(cluster.primary())
    page.shows("#members", "takes over in about")
    script = "return [...document.querySelectorAll(arguments[0])].map((e) => e.getBoundingClientRect().bottom)"
    bottoms = page.driver.execute_script(script, "#members td[data-label='If it were lost now']")
    assert len(bottoms) == 3 and max(bottoms) <= 768


def the_runbooks_have_an_index(cluster, page):
    node = cluster.primary()
    page.driver.get(f"http://{node.address}:{node.rest_port}/docs/runbooks/")
    page.shows("h1", "Troubleshooting")
    page.driver.find_element("partial link text", "deleted").click()
    page.shows("h1", "Getting rows or a table back")


def a_lock_queue_is_in_the_banner(cluster, page):
    def wait_for_lock():
        with contextlib.suppress(psycopg2.Error):
            primary.sql("select * from prices")

    primary = cluster.primary()
    primary.sql("create table prices (cents int)")
    page.open(cluster.standbys()[0])
    page.level("ok")
    with contextlib.closing(primary.connect()) as holder:
        holder.cursor().execute("begin; lock prices")
        for _ in range(6):
            threading.Thread(target=wait_for_lock, daemon=True).start()
        (level,) = wait_for(lambda: page.read("[data-finding=sessions_blocked]", "className"), "the finding")
        assert level in ("risk", "wrong")
        assert page.read("#verdict", "className")[0] in ("risk", "wrong")
    wait_for(lambda: page.read("[data-finding=sessions_blocked]") == [], "the end of the queue")


def a_switchover_is_in_the_banner_and_withdraws_a_question(cluster, page):
    old, (new, other) = cluster.primary(), cluster.standbys()
    page.open(other)
    page.shows("#summary", "Healthy")
    assert f"the standby {new.name}" in page.ask("Restart", new)
    frozen = freeze(lambda: old.backends("checkpointer"))  # the primary stays open until its checkpoint has ended
    switchover = threading.Thread(target=cluster.switchover, args=(new,))
    switchover.start()
    try:
        page.shows("#summary", f"{old.name} accepts writes, and prepares to stop")
        assert "Healthy" not in page.read("#summary")[0]
        assert "not running" not in other.rest("/findings")[1]["summary"]
    finally:
        thaw(frozen)
        switchover.join()
    page.shows("#said", "withdrawn")
    assert page.read("#dialog", "open") == [False]
    page.shows("#summary", f"The primary, {new.name}, is running")


def a_restart_names_its_cost_and_its_end(cluster, page):
    primary, (other, standby) = cluster.primary(), cluster.standbys()
    page.log_in(other)
    page.shows("#marks", "pgquorum started")
    assert f"on {standby.name} has restarted" not in page.read("#marks")[0]
    page.shows("#members", "takes over in about")
    question = page.press("Restart", primary, confirm=False)
    assert f"the primary, {primary.name}" in question and "writes stop" in question
    assert "takes over in about" in page.read("#cost", "textContent")[0]
    postmaster = standby.postmaster()
    assert "only" not in page.press("Restart", standby)
    page.shows("#said", "restarted successfully")
    assert standby.postmaster() != postmaster
    page.shows("#marks", f"PostgreSQL on {standby.name} has restarted")


def a_pause_is_marked(cluster, page):
    page.log_in(cluster.primary())
    for label, text in ("Pause", "Automatic failover was paused"), ("Resume", "Automatic failover was resumed"):
        page.press(label)
        page.shows("#said", text)
        assert cluster.primary().rest("/config")[1].get("pause", False) == (label == "Pause")
        page.shows("#marks", text)


def a_failing_reinitialization_is_one_alarm_with_its_reason(cluster, page):
    primary, (standby, _) = cluster.primary(), cluster.standbys()
    unreadable = [Path(node.data, "global", "unreadable") for node in cluster.nodes if node is not standby]
    for path in unreadable:
        run(["install", "-m", "0", "/dev/null", path])
    page.log_in(primary)
    page.press("Reinitialize", standby)
    page.shows("#said", "started")
    page.authorize({})
    down = f"PostgreSQL on {standby.name} does not run"
    wait_for(lambda: page.events(down), "the alarm", 120)
    page.shows("[data-finding=postgres_down]", "could not open file [hidden]: Permission denied")
    page.shows("#events", "could not open file …: Permission denied")
    failures = standby.log().count("clone failed")
    wait_for(lambda: standby.log().count("clone failed") > failures, "another attempt", 120)
    page.wait_refresh()
    assert len(page.events(down)) == 1 and page.events("Resolved") == []

    for path in unreadable:
        os.unlink(path)
    ended = f"{standby.name} runs on a new base backup"
    wait_for(lambda: ended in page.read("#said")[0], "the report of its end", 180)
    page.shows("#marks", ended)
    page.shows("#events", f"Resolved: postgres down ({standby.name})")
    assert len(page.events(down)) == len(page.events("Resolved: postgres down")) == 1


STEPS = (
    costs_are_on_the_first_screen,
    the_runbooks_have_an_index,
    a_lock_queue_is_in_the_banner,
    a_restart_names_its_cost_and_its_end,
    a_switchover_is_in_the_banner_and_withdraws_a_question,
    a_pause_is_marked,
    a_failing_reinitialization_is_one_alarm_with_its_reason,
)


def test_maintenance(cluster, page):
    page.resize(1366, 768)
    for step in STEPS:
        with story.step(step.__name__):
            cluster.settle()
            step(cluster, page)


def shows_its_own_loss(page, old, new):
    """The page of a former primary that has returned."""
    page.open(old)
    page.shows("#events", f"Resolved: member unreachable ({old.name})")
    assert len(page.events(f"{old.name} is unreachable")) == 1
    assert len(page.events(f"Failover from {old.name} to {new.name}")) == 1
    assert len(page.events("Resolved: no primary")) <= 1
    for healthy in old.cluster.nodes:
        if healthy is not old:
            assert [text for text in page.events("unreachable") if text.startswith(healthy.name)] == []


def test_a_lost_primary_is_one_alarm(cluster, page):
    old = story.with_long_lease(cluster).settle()  # so that the failover takes long enough for an alarm
    page.open(cluster.standbys()[0])
    page.shows("[data-finding=slow_failover]", "30 seconds")
    old.kill_all()
    new = cluster.wait_primary(other_than=old)
    page.shows("#events", "Resolved: no primary")
    page.shows("#events", f"{old.name} is unreachable")
    assert [text for text in page.events("Resolved") if "unreachable" in text] == []

    (last,) = [node for node in cluster.nodes if node not in (old, new)]
    question = page.press("Reinitialize", last, confirm=False)
    assert f"{new.name} has the only current copy" in question and "no member could take over" in question
    assert "1 of 3 voters would be left" in page.read("#cost", "textContent")[0]

    old.start()
    cluster.settle()
    shows_its_own_loss(page, old, new)


def test_a_silent_primary_is_lost_before_its_failover(cluster, page):
    """The loss is confirmed only after the failover, but is listed at the time of the last contact."""
    old = cluster.settle()
    page.open(cluster.standbys()[0])
    page.level("ok")
    with thawing(old.freeze_all()):
        page.shows("#events", f"{old.name} is unreachable")
        page.shows("#events", f"Failover from {old.name}")
        rows = "\n".join(page.read("#events td"))  # newest first
        assert rows.index("Failover from") < rows.index(f"{old.name} is unreachable")
    shows_its_own_loss(page, old, cluster.settle())


def test_a_short_alarm_is_listed_once(cluster, page):
    """Each member judges once a second, so one can see the end before another has seen the start."""
    def reports(member, *seconds):
        alarm = {"code": "no_primary", "level": "wrong"}
        return {"member": member, "events": [{kind: alarm, "time": f"2030-01-01T00:00:{second:02}Z"}
                                             for kind, second in zip(itertools.cycle(("began", "resolved")), seconds)]}

    def joined(*members):
        return page.driver.execute_script("return eventsOf(arguments[0]).map((e) => +e.time.slice(17, 19))", members)

    page.open(cluster.primary())
    assert joined(reports("a", 1, 2), reports("b", 3, 4)) == [1, 2]
    assert joined(reports("a", 1, 2, 9), reports("b", 3, 4, 10)) == [1, 2, 9]
