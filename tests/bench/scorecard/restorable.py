"""Which moments a restore can reach, judged by the names of the files in the archive. Positions are WAL bytes."""

import math

SEGMENT = 16 << 20


def position(lsn):
    high, low = lsn.split("/")
    return int(high, 16) << 32 | int(low, 16)


def timeline_starts(timeline, history):
    """Where `timeline` and each of its ancestors begins, by the text of its history file."""
    forks = [line.split() for line in history.splitlines() if line.strip() and not line.startswith("#")]
    timelines = [*(int(fork[0]) for fork in forks), timeline]
    return dict(zip(timelines, [0, *(position(fork[1]) for fork in forks)]))


def missing_files(starts, begin, end, archived):
    """What a recovery from `begin` to `end` needs and does not find: the position from which it does, by name."""
    needed = {}
    for number in range(begin // SEGMENT, end // SEGMENT + 1):
        timeline = max(each for each, start in starts.items() if start // SEGMENT <= number)
        needed[f"{timeline:08X}{number >> 8:08X}{number & 0xFF:08X}"] = number * SEGMENT
    newest = max(starts)
    if starts[newest] > begin:
        needed[f"{newest:08X}.history"] = starts[newest]
    return {name: start for name, start in needed.items() if name not in archived}


def unrestorable_seconds(commits, missing, backups):
    """From the first commit behind a gap to the last one, or to the end of a backup that began after all gaps.

    `commits` are pairs of a time and a position, and `backups` the times of a start and an end."""
    if not missing:
        return 0
    behind = [time for time, at in commits if at >= min(missing.values())]
    passed = min((time for time, at in commits if at >= max(missing.values()) + SEGMENT), default=math.inf)
    until = min([max(behind), *(end for start, end in backups if start >= passed)])
    return max(1, round(until - min(behind)))
