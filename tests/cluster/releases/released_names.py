"""The names that users' programs rely on: commands, options, keys, variables, routes, metrics, obstacles, and reason
and finding codes. stored/names.txt lists those of the last release. To write it for a new release, run this in
its tree:

    PYTHONPATH=tests scripts/python tests/cluster/releases/released_names.py
"""

import re
import runpy
import subprocess
from pathlib import Path

from lab.cluster import BINARY, ROOT

LIST = Path(__file__).parent / "stored" / "names.txt"
HEADING = "# The names of the last release. A name may go only with a line in the changelog; see released_names.py."


def released():
    return {line for line in LIST.read_text().splitlines() if line and not line.startswith("#")}


def options(text):
    """Those of the option lines, and of the prose that `run --help` has instead."""
    lines = re.findall(r"^ {2,6}(?:(-\w)\b,? *)?(--[\w-]+)?", text, re.M)
    prose = re.findall(r"--[\w-]+", text) if "Options:" not in text else []
    return {option for line in lines for option in line if option} | set(prose)


def command_names(program):
    def help_text(*command):
        return subprocess.run([program, *command, "--help"], capture_output=True, text=True, check=True).stdout

    overview = help_text()
    if "help --all" in overview:
        overview = subprocess.run([program, "help", "--all"], capture_output=True, text=True, check=True).stdout
    common = options(overview)
    yield from (f"option {option}" for option in common)
    for command in re.findall(r"^  ([a-z][\w-]*) ", overview, re.M):
        text = help_text(command)
        subcommands = re.findall(r"^  ([a-z][\w-]*) ", text.partition("Subcommands:\n")[2].split("\n\n")[0], re.M)
        actions = re.findall(r"[{|] ?([a-z]+)\b", text.splitlines()[0]) + subcommands
        text += "".join(help_text(command, subcommand) for subcommand in subcommands)
        yield from (f"command {command} {action}".strip() for action in ["", *actions])
        yield from (f"option {command} {option}" for option in options(text) - common)
        if subprocess.run([program, command, "--group=0", "--help"], capture_output=True).returncode == 0:
            yield f"option {command} --group"  # accepted, but not in the help


def table_names():
    """(kind, name) from the program's tables, as scripts/reference reads them."""
    reference = runpy.run_path(f"{ROOT}/scripts/reference")
    c_array = reference["c_array"]
    yield from (("key", key[0]) for key in c_array("config_keys.c", "keys"))  # also those that are only accepted
    for path, _, _ in reference["keys"]():
        if ".ROLE." in path:
            yield from (("key", path.replace("ROLE", role)) for role in ("superuser", "replication", "rewind"))
    health = "".join(re.findall(r"\b(?:is|has)\(path, (.*?)\)", reference["source"]("http/status/health.c")))
    yield from (("route", f"GET /{path}") for path in re.findall(r'"/?([\w-]*)"', health))
    findings = Path(ROOT, "include/pgquorum/agent/findings/findings.def").read_text()
    yield from (("finding", code) for code in re.findall(r"^FINDING\((\w+),", findings, re.M))
    for kind in ("route", "metric"):
        yield from ((kind, row[0].strip("`")) for row in reference[f"{kind}s"]().rows)
    for kind in ("obstacle", "reason"):
        yield from ((kind, code) for code in reference[f"{kind}s"]())


def variable_names(program):
    """The program names each variable that it reads and cannot use."""
    suffixes = [suffix for suffix, _ in runpy.run_path(f"{ROOT}/scripts/reference")["variable_names"]()]
    invalid = {f"PGQUORUM_{suffix}".encode(): b"\xff" for suffix in suffixes}
    said = subprocess.run([program, "validate-config", "/nonexistent"], env=invalid, capture_output=True, text=True)
    read = re.findall(r"^error: environment variable PGQUORUM_(\w+):", said.stderr, re.M)
    return (f"variable {suffix}" for suffix in read)


def present(program):
    """A table's entry counts only if the built program contains it as a string."""
    built = Path(program).read_bytes()
    linked = {f"{kind} {name}" for kind, name in table_names() if name.rpartition("/")[2].encode() + b"\0" in built}
    return linked | set(command_names(program)) | set(variable_names(program))


if __name__ == "__main__":
    LIST.write_text("".join(f"{line}\n" for line in (HEADING, *sorted(present(BINARY)))))
