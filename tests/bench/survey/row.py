"""A line of the tables."""

import dataclasses
import re
from collections.abc import Callable
from typing import Any

# A script for bash, with the functions of steps.sh and the variables of site.py, or a function of the Site.
Step = str | Callable[[Any], object]


@dataclasses.dataclass(frozen=True)
class Row:
    label: str  # the command or route, and perhaps options or a remark in parentheses
    ours: Step
    by_hand: Step
    before: Step = ""  # not timed
    after: Step = ""  # not timed

    @property
    def name(self) -> str:
        return re.split(r" [-(]", self.label)[0]


def command(words: str, by_hand: Step, arguments: str = "", **untimed: Step) -> Row:
    return Row(words, f"pgquorum {words} {arguments}", by_hand, **untimed)


def route(label: str, by_hand: Step, suffix: str = "", body: str = "", at: str = "$API", **untimed: Step) -> Row:
    method, path = label.split()[:2]
    data = f"--data '{body}'" if body else ""
    return Row(label, f'api {method} "{at}{path}{suffix}" {data}', by_hand, **untimed)
