"""The manual's shell examples and their markers (CONTRIBUTING.md). tests/packages/test_examples.py runs them."""

import dataclasses
import re
import textwrap
from pathlib import Path

DOCS = Path(__file__).resolve().parents[3] / "docs"
PAGES = sorted(str(page.relative_to(DOCS)) for page in DOCS.rglob("*.md") if page.parent.name != "internals")
BLOCK = re.compile(r"^(?: *<!-- ([^\n]*) -->\n)? *```(sh|console)\n(.*?)^ *```", re.M | re.S)
OUTPUT = re.compile(r"\n\n```output\n(.*?)^```", re.M | re.S)
MARKER = re.compile(r'run on ([\w ]+)(?:; given ([^;]+))?(?:; declines "([^"]+)")?(?:; prints "([^"]+)")?'
                    r"(?:; may fail: (.+))?|not run: (.+)")


@dataclasses.dataclass
class Example:
    line: int
    heading: str
    commands: str
    hosts: list
    given: str | None
    declines: str | None
    prints: str | None
    may_fail: str | None
    not_run: str | None
    shown: list  # the lines of an `output` block that follows


def typed(transcript):
    """The lines after a prompt, with those that continue a quotation or follow a backslash."""
    commands = []
    for line in transcript.splitlines():
        if commands and (commands[-1].count('"') % 2 or commands[-1].endswith("\\")):
            commands[-1] += f"\n{line}"
        elif line.startswith("$ "):
            commands.append(line[2:])
    return "\n".join(commands)


def parse(text):
    for block in BLOCK.finditer(text):
        line = text.count("\n", 0, block.start()) + 1
        marker = MARKER.fullmatch(block[1] or "run on node1")
        if marker is None:
            raise ValueError(f"line {line}: unknown marker: {block[1]}")
        body = textwrap.dedent(block[3]).strip()
        commands = typed(body) if block[2] == "console" else body
        if not commands:
            raise ValueError(f"line {line}: no command; use ```text for output")
        *_, heading = "", *re.findall(r"^#+ (.*)", text[:block.start()], re.M)
        output = OUTPUT.match(text, block.end())
        shown = output[1].splitlines() if output else []
        yield Example(line, heading, commands, (marker[1] or "").split(), *marker.groups()[1:], shown)


def outline(line):
    """Without what differs between runs: colours, numbers, WAL positions, the token and the widths of columns."""
    line = re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", line)
    line = re.sub(r"pgq1_\S+|\b[0-9A-F]+/[0-9A-F]+\b|\d+(\.\d+)?", "0", line)
    return re.sub(r"-+", "-", " ".join(line.split()))


def not_printed(shown, output):
    """The lines that a page shows, but the command has not printed. `...` stands for lines that the page leaves out."""
    printed = {outline(line) for line in output.splitlines()}
    return [line for line in shown if line.strip() not in ("", "...") and outline(line) not in printed]


def examples(page):
    return list(parse((DOCS / page).read_text()))
