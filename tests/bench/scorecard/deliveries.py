"""Compares the rows that a consumer has received with the table's. A row is known by its ID."""

import re
from collections import Counter
from collections.abc import Iterable


def decoded_rows(text: str, table: str) -> list[int]:
    """The rows in the output of test_decoding. A slot may repeat a transaction, which then counts once. A row that
    comes again in another transaction counts again, since only one of the two can have survived."""
    rows, transaction = set(), ""
    for line in text.split("\n")[:-1]:  # the last one may be incomplete
        if line.startswith("BEGIN "):
            transaction = line
        elif found := re.match(rf"table public\.{table}: INSERT: id\[bigint\]:(\d+) ", line):
            rows.add((int(found[1]), transaction))
    return sorted(number for number, _ in rows)


def missing(received: Iterable[int], table: Iterable[int]) -> list[int]:
    return sorted(set(table) - set(received))


def phantom(received: Iterable[int], table: Iterable[int]) -> list[int]:
    """The rows that the table lacks, and each further copy of a row that it has."""
    return sorted((Counter(received) - Counter(table)).elements())
