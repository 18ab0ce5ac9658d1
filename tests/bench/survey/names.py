"""The commands and routes that the program has, as scripts/reference finds them."""

import re
import runpy
from pathlib import Path

from lab.cluster import ROOT


def names_in_usage(usage: str) -> list[str]:
    """A command or subcommand, and the keywords among its arguments. It does not count alone if one is required."""
    command = re.split(r" [^a-z]", usage)[0]
    keywords = re.findall(r"\b[a-z][a-z-]*", usage.removeprefix(command))
    optional = not keywords or re.search(rf"\[[^]]*\b{keywords[0]}\b", usage)
    alone = [command] if optional else []
    return alone + [f"{command} {keyword}" for keyword in keywords]


def of_program(program: str) -> list[str]:
    reference = runpy.run_path(f"{ROOT}/scripts/reference")
    usages = re.findall(r"^`pgquorum (.*)`$", reference["commands"](Path(program)), re.M)
    routes = [row[0].strip("`") for row in reference["routes"]().rows]
    return [name for usage in usages for name in names_in_usage(usage)] + routes


def problems(present: list[str], timed: set[str], excused: set[str]) -> list[str]:
    return [
        *(f"`{name}` is neither timed nor excused" for name in present if name not in timed | excused),
        *(f"`{name}` is no command or route" for name in sorted((timed | excused) - set(present))),
        *(f"`{name}` is both timed and excused" for name in sorted(timed & excused)),
    ]
