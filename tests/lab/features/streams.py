"""What a standby's WAL stream carries, and the files that it leaves."""

import re
from pathlib import Path

from lab.processes import run, wait_for

MEGABYTE = 1 << 20
SENDER = "select client_port from pg_stat_replication where application_name = %s and state = 'streaming'"


def streamed(standby, upstream):
    """The bytes that its present connection has carried. Both are on loopback."""
    upstream.cluster.wait_caught_up()
    (port,), = wait_for(lambda: upstream.sql(SENDER, standby.name), f"{standby} to stream")
    socket = run(["ss", "-Htni", f"sport = :{port} and dport = :{upstream.pg_port}"]).stdout
    return int(re.search(r"bytes_received:(\d+)", socket)[1])


def end_streams(upstream):
    """Returns once the standbys have connected again, and caught up."""
    ended = {pid for pid, _ in upstream.sql("select pid, pg_terminate_backend(pid) from pg_stat_replication")}
    wait_for(lambda: not ended & {pid for pid, in upstream.sql("select pid from pg_stat_replication")}, "their end")
    write_wal(upstream)


def write_wal(primary, megabytes=0):
    """Returns once the standbys have replayed it. Its end is not zero."""
    primary.sql("select pg_logical_emit_message(true, '', repeat('x', 1 << 16)) from generate_series(0, %s)",
                megabytes * 16)
    primary.cluster.wait_caught_up()


def end_segment(primary):
    """Returns the name of the segment, which the standbys have received in full."""
    write_wal(primary)
    name = primary.value("select pg_walfile_name(pg_switch_wal())")
    write_wal(primary)
    return name


def half_segment(primary):
    """Fills half of a new segment. Returns the file and the offset of a record in the middle of that."""
    end_segment(primary)
    write_wal(primary, 4)
    place, = primary.sql("select * from pg_walfile_name_offset(pg_current_wal_insert_lsn())")
    write_wal(primary, 4)
    return place


def segment(node, name):
    return Path(node.data, "pg_wal", name).read_bytes()


def differing(primary):
    """Ends the segment, and returns the running standbys whose file of it is not the primary's."""
    name = end_segment(primary)
    standbys = [node for node in primary.cluster.databases() if node is not primary and node.running()]
    return [node for node in standbys if segment(node, name) != segment(primary, name)]
