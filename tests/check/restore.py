"""Checks a restore from the archive: the WAL that it needs, and its rows against those of the live primary."""

from collections import Counter


def segment_number(lsn, segment_bytes):
    high, low = lsn.split("/")
    return (int(high, 16) << 32 | int(low, 16)) // segment_bytes


def needed_files(history, timeline, first_lsn, last_lsn, segment_bytes):
    """The names of the files that recovery reads between two positions. `history` is the text of the history file
    of `timeline`. A segment in which a timeline begins is read from that timeline."""
    lines = [line.split() for line in history.splitlines() if line.strip() and not line.startswith("#")]
    timelines = [int(line[0]) for line in lines] + [timeline]
    starts = [0] + [segment_number(line[1], segment_bytes) for line in lines]
    per_prefix = (1 << 32) // segment_bytes
    names = [f"{timeline:08X}.history"] if lines else []
    for number in range(segment_number(first_lsn, segment_bytes), segment_number(last_lsn, segment_bytes) + 1):
        owner = max(each for each, start in zip(timelines, starts) if start <= number)
        names.append(f"{owner:08X}{number // per_prefix:08X}{number % per_prefix:08X}")
    return names


def differences(live, restored):
    """Both arguments map the name of each table to a list of its rows."""
    found = [f"{table} was not restored" for table in live.keys() - restored.keys()]
    found += [f"{table} is not on the primary" for table in restored.keys() - live.keys()]
    for table in sorted(live.keys() & restored.keys()):
        wanted, got = Counter(live[table]), Counter(restored[table])
        for rows, problem in ((wanted - got, "were not restored"), (got - wanted, "are not on the primary")):
            if rows:
                found.append(f"{table}: {rows.total()} rows {problem}, such as {min(rows)}")
    return found
