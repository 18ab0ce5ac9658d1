"""Commits that wait for a standby, and cancel requests for them."""

import re
import signal
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import Any

from lab.cluster import Node
from lab.processes import wait_for


def has_module(node: Node) -> bool:
    return "/commit-module-" in Path(f"/proc/{node.postmaster()}/maps").read_text()


def holds_a_cancel(pid: int) -> bool:
    """Whether that process blocks a SIGINT that has arrived."""
    found = re.findall(r"^(SigPnd|ShdPnd|SigBlk):\s*(\w+)", Path(f"/proc/{pid}/status").read_text(), re.M)
    masks = {name: int(mask, 16) for name, mask in found}
    return bool((masks["SigPnd"] | masks["ShdPnd"]) & masks["SigBlk"] & 1 << (signal.SIGINT - 1))


def begin_commit(pool: Executor, node: Node, session: Any, statement: str) -> Future[None]:
    """Returns once the commit waits for a standby."""
    waiting = f"select 1 from pg_stat_activity where wait_event = 'SyncRep' and pid = {session.get_backend_pid()}"
    done = pool.submit(session.cursor().execute, statement)
    wait_for(lambda: done.done() or node.sql(waiting), "the commit to wait")
    assert not done.done(), "the commit has not waited"
    return done


def cancel_in_vain(session: Any, commit: Future[None]) -> None:
    session.cancel()
    wait_for(lambda: commit.done() or holds_a_cancel(session.get_backend_pid()), "the cancel request to arrive")
    assert not commit.done()
