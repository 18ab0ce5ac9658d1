"""Prints a report, perhaps beside a release's. A report has a `label`, `settings` and the `results` of its rounds."""

import math

from scorecard.columns import COLUMNS, NEVER, failures

MARK = "!"


def check_comparable(ours, released):
    """Takes the settings of both."""
    for key, value in ours.items():
        if released.get(key) != value:
            raise ValueError(f"the runs differ in {key}: {value} and {released.get(key)}")


def merged(reports):
    """Several runs of one program as one."""
    for report in reports:
        check_comparable({"label": report["label"]}, reports[0])
        check_comparable(report["settings"], reports[0]["settings"])
    return {**reports[0], "results": [result for report in reports for result in report["results"]]}


def by_event(report):
    found = {}
    for result in report["results"]:
        found.setdefault(result["event"], []).append(result)
    return found


def figure(column, results):
    values = column.values(results)
    if not values:
        return "-"
    value = column.summary(values)
    return NEVER if value == math.inf else f"{value:.{column.digits}f}"


def cell(column, ours, released):
    text = figure(column, ours)
    if released:
        text += f" ({figure(column, released)})"
    return f"{MARK} {text}" if column.is_worse(ours, released) else text


def aligned(rows):
    """As a table of Markdown."""
    widths = [max(map(len, column)) for column in zip(*rows)]
    for name, *cells in (rows[0], ["-" * width for width in widths], *rows[1:]):
        yield f"| {name.ljust(widths[0])} | {' | '.join(map(str.rjust, cells, widths[1:]))} |"


def notes(result):
    found = [f"FAILED: {text}" for text in failures(result)] + result.get("remarks", [])
    return found + [f"{key}: {', '.join(result[key])}" for key in ("hanging", "alarms") if result.get(key)]


def render(report, released=None):
    theirs = {}
    if released:
        check_comparable(report["settings"], released["settings"])
        theirs = by_event(released)
    rows = [["Event", "Rounds", *(column.title for column in COLUMNS)]]
    for name, results in sorted(by_event(report).items()):
        rows.append([name, str(len(results)), *(cell(column, results, theirs.get(name, [])) for column in COLUMNS)])
    settings = ", ".join(f"{key} {value}" for key, value in report["settings"].items())
    lines = [f"{report['label']}; {settings}", "", *aligned(rows), ""]
    for result in sorted(report["results"], key=lambda result: result["event"]):
        if found := notes(result):
            lines.append(f"- {result['event']}: {'; '.join(found)}")
    failed = sum(bool(failures(result)) for result in report["results"])
    lines += ["", f"Failed rounds: {failed} of {len(report['results'])}."]
    if released:
        marked = sum(text.startswith(MARK) for row in rows for text in row)
        lines.append(f"In parentheses: {released['label']}. Cells that are worse beyond the noise ({MARK}): {marked}. "
                     f"Events that it has not run: {len(by_event(report).keys() - theirs.keys())}.")
    return "\n".join(lines)
