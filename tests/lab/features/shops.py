"""Sessions that show that planned work leaves no commit in doubt, and cuts no short transaction."""

import contextlib
import math
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg2

from lab.checkers import OK, Op
from lab.processes import wait_for
from lab.writer import Session, Writers

SHOPS = 4
OPEN_SECONDS = 0.05  # that a short transaction waits for its client


def insert_until_an_error(connection: Any, shop: int) -> int:
    """Returns the number of acknowledged rows. A shop is nearly always in a transaction."""
    acknowledged = 0
    with contextlib.suppress(psycopg2.Error), contextlib.closing(connection):
        while True:
            connection.cursor().execute("insert into sales values (%s); select pg_sleep(0.02)", (shop,))
            acknowledged += 1
    return acknowledged


@contextlib.contextmanager
def nothing_in_doubt(connect: Callable[[], Any], ask: Callable[[str], list[Any]]) -> Iterator[None]:
    """The block must end the sessions of `connect`. `ask` runs a statement on the primary of the moment."""
    counts = "select shop, count(*) from sales group by 1"
    ask("create table sales (shop int)")
    pool = ThreadPoolExecutor(SHOPS)
    shops = {shop: pool.submit(insert_until_an_error, connect(), shop) for shop in range(SHOPS)}
    wait_for(lambda: len(ask(counts)) == SHOPS, "a row of every shop")
    yield
    wait_for(lambda: all(work.done() for work in shops.values()), "an error in every shop")
    assert dict(ask(counts)) == {shop: work.result() for shop, work in shops.items()}


class ShopSession(Session):
    in_block = False  # it writes between BEGIN and COMMIT
    begun = False  # the server has answered its BEGIN, and not yet its COMMIT

    def row(self, statement: str, values: Sequence[Any]) -> Any:
        if not self.in_block:
            return super().row(statement, values)
        with self as cursor:
            cursor.execute("begin")
            self.begun = True
            cursor.execute(statement, values)
            row = cursor.fetchone()
            time.sleep(OPEN_SECONDS)
            cursor.execute("commit")
            self.begun = False
            return row


class Shop(Writers):
    """Each of `dsns` has a session that writes a row in one statement, and one that does so in a short transaction.
    They wait for any answer, and reconnect after an error."""

    def __init__(self, dsns: Sequence[str], table: str, interval: float,
                 session: type[ShopSession] = ShopSession) -> None:
        super().__init__([*dsns, *dsns], table, interval, limit=math.inf, stays=False, session=session)
        for each in self.sessions[len(dsns):]:
            each.in_block = True
        self.failed_after_begin: set[int] = set()

    def write(self, session: ShopSession) -> Op:
        session.begun = False
        op = super().write(session)
        if session.begun:
            self.failed_after_begin.add(op.id)
        return op

    def failed(self, since: float, until: float) -> list[Op]:
        return [op for op in self.history if op.outcome != OK and op.ended and since <= op.ended <= until]

    def in_doubt(self, present: Collection[int], since: float = 0, until: float = math.inf) -> list[Op]:
        """The writes that have happened, although their client saw them fail. `present` are the table's IDs."""
        return [op for op in self.failed(since, until) if op.id in present]

    def cut(self, present: Collection[int], since: float = 0, until: float = math.inf) -> list[Op]:
        """The transactions that were rolled back after they had begun."""
        return [op for op in self.failed(since, until) if op.id not in present and op.id in self.failed_after_begin]
