"""The printed table."""

import statistics
from typing import NamedTuple

from survey.clock import Cost

NOTICEABLE_S = 0.1


class Result(NamedTuple):
    label: str
    ours: Cost
    by_hand: Cost

    @property
    def ratio(self) -> float:
        return self.ours.elapsed / self.by_hand.elapsed

    @property
    def noticeable(self) -> bool:
        return self.ours.elapsed - self.by_hand.elapsed >= NOTICEABLE_S


def median(costs: list[Cost]) -> Cost:
    return Cost(*(statistics.median(column) for column in zip(*costs)))


def line(result: Result) -> str:
    times = (result.ours.elapsed, result.by_hand.elapsed, result.ours.cpu, result.by_hand.cpu)
    return f"{result.label:44}{result.ratio:7.1f}" + "".join(f"{seconds:10.3f}" for seconds in times)


def table(results: list[Result]) -> str:
    """Worst first. A ratio of two times that nobody notices comes after all others."""
    ranked = sorted(results, key=lambda result: result.ratio, reverse=True)
    return "\n".join([
        f"{'':44}{'ratio':>7}" + "".join(f"{title:>10}" for title in ("seconds", "by hand", "CPU", "by hand")),
        *(line(result) for result in ranked if result.noticeable),
        f"-- less than {NOTICEABLE_S} s slower than by hand",
        *(line(result) for result in ranked if not result.noticeable),
    ])
