"""Sessions that write until their first error, to show that planned work leaves no commit in doubt."""

import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg2

from lab.processes import wait_for

SHOPS = 4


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
