"""Commits and logical senders that wait for a standby, and attempts to end that wait."""

import re
import signal
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import Any

from lab.cluster import ROOT, Node
from lab.features.configuration import set_in_auto_conf
from lab.processes import state, wait_for

SOURCES = Path(ROOT, "src/module")
OLDEST, NEWEST = map(int, re.findall(r"_MAJOR (\d+)", (SOURCES.parent / "pgdata/conf/module_protocol.h").read_text()))
MAJORS = range(OLDEST, NEWEST + 1)
HELD = "wait_event_type = 'Extension'"  # in pg_stat_activity: a sender or a worker that the module keeps waiting


def has_module(node: Node) -> bool:
    return "/commit-module-" in Path(f"/proc/{node.postmaster()}/maps").read_text()


def pending_and_blocked(pid: int, number: int) -> tuple[bool, bool]:
    found = re.findall(r"^(SigPnd|ShdPnd|SigBlk):\s*(\w+)", Path(f"/proc/{pid}/status").read_text(), re.M)
    has = {name: bool(int(mask, 16) & 1 << (number - 1)) for name, mask in found}
    return has["SigPnd"] or has["ShdPnd"], has["SigBlk"]


def holds_a_cancel(pid: int) -> bool:
    """Whether that process blocks a SIGINT that has arrived."""
    return all(pending_and_blocked(pid, signal.SIGINT))


def await_standby(node: Node, name: str) -> None:
    """Returns once commits wait for that standby, or for none."""
    set_in_auto_conf(node, "synchronous_standby_names", name)
    node.sql("select pg_reload_conf()")
    wait_for(lambda: node.value("show synchronous_standby_names") == name, "the reload")
    node.sql("checkpoint")  # the checkpointer tells the sessions


def waits_for_standby(node: Node, pid: int) -> bool:
    return bool(node.sql("select 1 from pg_stat_activity where wait_event = 'SyncRep' and pid = %s", pid))


def terminate(node: Node, pid: int) -> bool:
    """pg_terminate_backend(). Whether the process has then seen the signal, and waits for a standby again."""
    assert node.value("select pg_terminate_backend(%s)", pid)

    def has_reacted() -> bool:
        try:
            return not pending_and_blocked(pid, signal.SIGTERM)[0] and state(pid) == "S"
        except (FileNotFoundError, ProcessLookupError):
            return True

    wait_for(has_reacted, "the termination to arrive")
    return waits_for_standby(node, pid)


def begin_commit(pool: Executor, node: Node, session: Any, statement: str) -> Future[None]:
    """Returns once the commit waits for a standby."""
    pid = session.get_backend_pid()
    done = pool.submit(session.cursor().execute, statement)
    wait_for(lambda: done.done() or waits_for_standby(node, pid), "the commit to wait")
    assert not done.done(), "the commit has not waited"
    return done


def cancel_in_vain(session: Any, commit: Future[None]) -> None:
    session.cancel()
    wait_for(lambda: commit.done() or holds_a_cancel(session.get_backend_pid()), "the cancel request to arrive")
    assert not commit.done()
