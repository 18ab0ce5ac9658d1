"""Counts what a command has reported."""

import re
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

REASON_LINES = 6
QUOTED_LINES = 20


@dataclass
class Result:
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    problems: list[str] = field(default_factory=list)  # failures and skips, for the summary
    passed_tests: list[str] = field(default_factory=list)  # from JUnit files only

    def fail(self, name: str, *lines: str) -> "Result":
        self.failed += 1
        self.problems.append("\n    ".join([f"  failed: {name}", *(line[:400] for line in lines)]))
        return self

    def skip(self, name: str, reason: str) -> "Result":
        self.skipped += 1
        self.problems.append(f"  skipped: {name}: {reason}")
        return self

    def __str__(self) -> str:
        return f"{self.passed} passed, {self.failed} failed" + (f", {self.skipped} skipped" if self.skipped else "")


def quote(output: str) -> list[str]:
    """The lines that name what failed, or else the last lines."""
    telling = r"FAILED|NOT FOUND|^failed|^wrongly|error:|ERROR|SUMMARY:|Assertion|runtime error|VIOLATION"
    lines = output.splitlines()
    return [line for line in lines if re.search(telling, line)][:QUOTED_LINES] or lines[-REASON_LINES:]


def count_case(case: ElementTree.Element, result: Result) -> None:
    name = " ".join(dict.fromkeys([case.get("classname", ""), case.get("name", "")])).strip()  # ctest has it twice
    output = case.findtext("system-out") or ""
    failures, skip = [*case.iter("failure"), *case.iter("error")], case.find("skipped")
    if failures or case.get("status") == "fail":
        message = failures[0].get("message", "") if failures else ""  # ctest's is no more than "Failed"
        result.fail(name, *(message.splitlines() if len(message) > len("Failed") else quote(output))[:REASON_LINES])
    elif case.get("status") == "notrun":  # ctest did not find the program
        result.fail(name, "it was not run")
    elif skip is not None or case.get("status") == "disabled":
        result.skip(name, skip.get("message", "") if skip is not None else "disabled")
    elif words := re.search(r"(.*)\n\[  SKIPPED \] (.*)", output):  # cmocka exits with 0 all the same
        result.skip(name, f"{words[2]}: {words[1]}")
    else:
        result.passed += 1
        result.passed_tests.append(name)


def count_junit(name: str, path: Path, result: Result) -> None:
    try:
        for case in ElementTree.parse(path).iter("testcase"):
            count_case(case, result)
    except (OSError, ElementTree.ParseError) as error:
        result.fail(f"{name}: no result: {error}")


def count_last_line(name: str, output: str, result: Result) -> None:
    if counts := re.findall(r"^(\d+) passed, (\d+) failed(?:, |$)", output, re.MULTILINE):
        result.passed, failed = map(int, counts[-1])
        if failed:
            result.fail(name, *quote(output)).failed = failed
