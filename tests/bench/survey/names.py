"""The commands and routes that the program has, as scripts/reference finds them."""

import re
import runpy
from pathlib import Path

from lab.cluster import ROOT


def names_in_usage(usage: str) -> list[str]:
    """A command and its subcommands. It does not count alone if one of those is required."""
    command, *subcommands = re.findall(r"\b[a-z][a-z-]*", usage)
    optional = not subcommands or re.search(rf"\[[^]]*\b{subcommands[0]}\b", usage)
    alone = [command] if optional else []
    return alone + [f"{command} {subcommand}" for subcommand in subcommands]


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
