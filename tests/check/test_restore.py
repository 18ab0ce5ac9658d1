"""The restore checker finds each planted difference."""

import restore

MB = 1 << 20


def test_rows():
    live = {"a": ["(1)", "(2)", "(2)"], "b": []}
    assert restore.differences(live, {"a": ["(2)", "(1)", "(2)"], "b": []}) == []
    assert restore.differences(live, {"a": ["(1)", "(2)", "(3)"], "c": []}) == [
        "b was not restored",
        "c is not on the primary",
        "a: 1 rows were not restored, such as (2)",
        "a: 1 rows are not on the primary, such as (3)",
    ]


def test_files_across_timelines():
    """Timeline 2 begins and ends within one segment, 3 is skipped, and 5 begins at a segment boundary."""
    history = "1\t0/FFF00100\tx\n\n# comment\n2\t0/FFF00200\tx\n4\t1/100000\tx\n"
    assert restore.needed_files(history, 5, "0/FFE00028", "1/100028", MB) == [
        "00000005.history",
        "000000010000000000000FFE",
        "000000040000000000000FFF",
        "000000040000000100000000",
        "000000050000000100000001",
    ]
    assert restore.needed_files("", 1, "0/100028", "0/100030", MB) == ["000000010000000000000001"]
