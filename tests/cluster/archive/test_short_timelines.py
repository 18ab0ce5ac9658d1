"""With archiving on, each promotion renames the former timeline's last segment to .partial."""

from pathlib import Path

from lab.processes import wait_for


def test_standby_streams_after_two_promotions_in_one_segment(make_cluster):
    """The archive is away, so it cannot supply the segment."""
    parameters = {"archive_mode": "on", "archive_command": "/bin/false"}
    cluster = make_cluster(size=3, ttl=10, dcs={"primary_start_timeout": 0, "postgresql": {"parameters": parameters}})
    first = cluster.start().settle()
    second, absent = cluster.standbys()
    first.sql("create table kept as select 1 as id")
    cluster.wait_caught_up()
    absent.stop()
    first.sql("insert into kept values (2)")

    for old, new in ((first, second), (second, first)):
        cluster.wait_known_caught_up([new])
        old.kill_postmaster()
        assert cluster.wait_primary(other_than=old) is new
        cluster.settle([first, second])
    first.sql("insert into kept values (3)")
    assert list(Path(first.data, "pg_wal").glob("00000002*.partial")), "timeline 2 has ended in its first segment"
    assert len({file.name[:24] for file in Path(first.data, "pg_wal").glob("00000002" + "?" * 16 + "*")}) == 1

    absent.start()
    wait_for(lambda: absent.value("select count(*) from kept") == 3, "the standby to cross both timelines")
    assert "has already been removed" not in absent.log()
    assert not list(Path(first.data, "pg_wal/archive_status").glob("00000002" + "?" * 16 + ".ready"))
