"""The virtual IP is on at most one host, outside the overlap that docs/connect/address.md#a-virtual-ip states."""

from itertools import groupby

LATE = 0.45  # seconds by which the kernel's lifetime may end after the lease


def stated_overlap(ttl):
    """A lifetime is at least a second, so with a lease of one second it does not fit."""
    return LATE + (1 if ttl < 2 else 0)


def overlaps(samples):
    """Runs of consecutive samples with several holders. A sample's result has `holders`, and `unattended` for those of
    them on which neither agent nor guard was running."""
    return [list(run) for several, run in groupby(samples, lambda op: len(op.result["holders"]) > 1) if several]


def violations(samples, ttl):
    problems = []
    for run in overlaps(samples):
        first, seconds = run[0].result, run[-1].begun - run[0].ended
        if len(first["holders"]) - len(first["unattended"]) > 1:
            problems.append(f"on several hosts, whose agents or guards ran, in {len(run)} samples from: {run[0]}")
        elif seconds > stated_overlap(ttl):
            problems.append(f"on several hosts for {seconds:.2f} s from: {run[0]}")
    return problems
