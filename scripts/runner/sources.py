"""The functions of the C sources, found by the project's layout: a body's braces stand at the start of their lines."""

import functools
import re
from dataclasses import dataclass

from .layer import ROOT, project_files

NAME = re.compile(r"\b([a-z]\w*)\(")
ATTRIBUTE = re.compile(r"__attribute__\(\(.*?\)\)+")


@dataclass(frozen=True)
class Function:
    name: str
    lines: range
    static: bool


@functools.cache
def functions(path: str) -> list[Function]:
    lines, found = (ROOT / path).read_text().split("\n"), []
    for brace in (index for index, line in enumerate(lines) if line == "{" and "}" in lines[index:]):
        first = next((index for index in range(brace - 1, 0, -1) if not lines[index].startswith(" ")), 0)
        head = ATTRIBUTE.sub("", " ".join(lines[first:brace]))
        if name := NAME.search(head):
            found.append(Function(name[1], range(first + 1, lines.index("}", brace) + 2), "static " in head))
    return found


@functools.cache
def product_files() -> list[str]:
    return [path for path in project_files() if re.fullmatch(r"(src|include)/.*\.[ch]", path)]


@functools.cache
def definitions() -> dict[str, dict[str, Function]]:
    """For each name, the files of the product that define it."""
    found: dict[str, dict[str, Function]] = {}
    for path in product_files():
        for function in functions(path):
            found.setdefault(function.name, {})[path] = function
    return found
