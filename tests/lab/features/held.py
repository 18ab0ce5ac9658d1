"""A primary in a stall: the commit module holds two sessions and a logical sender."""

import contextlib
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

import psycopg2

from lab.cluster import Cluster, Node
from lab.features.canceled_commits import begin_commit
from lab.features.configuration import configure
from lab.features.slot_consumer import Consumer
from lab.features.slots import declare_slot
from lab.processes import PATIENCE, wait_for

APPLICATION = {"user": "shop", "password": "secret"}
HELD_SENDER = "select 1 from pg_stat_activity where backend_type = 'walsender' and wait_event_type = 'Extension'"
QUEUED = "select 1 from pg_stat_activity where wait_event = 'object'"


def make_strict(cluster: Cluster) -> Node:
    """Adds the slot cdc, the table events and a role that may write to it. Returns the primary."""
    primary = declare_slot(cluster)
    primary.sql("create role shop login password 'secret'; grant all on events to shop")
    configure(cluster, "-s", "synchronous_mode_strict=true")
    wait_for(lambda: primary.value("show synchronous_standby_names"), "strict mode")
    primary.sql("checkpoint")  # the checkpointer tells the sessions
    return primary


@dataclass
class Stall:
    sessions: list[Any]
    commits: list[Future[None]]
    consumer: Consumer

    def is_held(self) -> bool:
        return not any(commit.done() for commit in self.commits) and not self.consumer.seen

    def wait_failed(self) -> None:
        """Neither the clients nor the consumer have learned of the commits."""
        assert all(isinstance(commit.exception(60 * PATIENCE), psycopg2.Error) for commit in self.commits)
        assert not self.consumer.seen


@contextlib.contextmanager
def stall(primary: Node, **login: Any) -> Iterator[Stall]:
    """Needs a primary whose commits wait. The second commit is queued behind the first, for the lock of NOTIFY."""
    sessions = [primary.connect(**(login or APPLICATION)) for _ in range(2)]
    statement = "set synchronous_commit = on; insert into events values (1); notify events"
    pool = ThreadPoolExecutor()
    consumer = Consumer(primary.dsn(), "cdc", "events")
    consumer.start()
    try:
        wait_for(lambda: consumer.sessions, "the consumer to connect")
        first = begin_commit(pool, primary, sessions[0], statement)
        second = pool.submit(sessions[1].cursor().execute, statement)
        wait_for(lambda: primary.sql(QUEUED) and primary.sql(HELD_SENDER), "a queued commit and a held sender")
        yield Stall(sessions, [first, second], consumer)
    except BaseException:
        primary.kill_all()  # or the pool's threads would never end
        raise
    finally:
        consumer.stop()
        pool.shutdown(wait=False)
