"""The names in a procedure's record: its kind, steps, requests and JSON keys. A record outlives a package upgrade, so
stored/procedures.txt lists those that were released. To add the names of a new release, run this in its tree:

    PYTHONPATH=tests /usr/bin/python3 tests/cluster/released_procedures.py VERSION \\
        >>tests/cluster/stored/procedures.txt

One word can be a step, a key and a job's argument, so each is recognized by the code around it. When that code changes
its form, change PLACES, and not the list.
"""

import re
import sys
from pathlib import Path

from lab.cluster import ROOT

LIST = Path(__file__).parent / "stored" / "procedures.txt"
KINDS = "src/agent/procedures"
STEP = (
    r'\{("\w+"), \w+\},|procedure_go\(c, ([^;]*);|\.step = ("\w+")|steps\[\] = (\{".*)'
    r'|(?:same_text|strcmp)\([\w>-]*step, ("\w+")'
)
DATA = r'\((?:c->)?data, ("\w+")|json_object_update_new\(c->data, ([^;]*);'
ARGUMENT = r'\((?:c->)?arguments, ("\w+")\)|json_unpack\(arguments, ([^;]*?)\) !='
REQUEST = r'same_text\(request, ("\w+")'
LOOKUP = r"\b(?:member_\w+|procedure_flag|at|json_object_get)\([^()]*\)"  # of a value, in another object
FILES = {kind: f"{KINDS}/{kind}.c" for kind in "backup backup_setup backup_verify rolling_restart".split()}
FILES["session_switchover"] = f"{KINDS}/session_switchover.c"
FILES.update({kind: f"{KINDS}/{kind}*.c" for kind in "single_restart restore upgrade rotate".split()})
ROLES = {"step": STEP, "data": DATA, "argument": ARGUMENT, "request": REQUEST}

# The kind, the role of the names, the files, and a pattern whose groups contain the names as string literals.
PLACES = [
    *((kind, role, files, pattern) for kind, files in FILES.items() for role, pattern in ROLES.items()),
    ("any", "name", "include/pgquorum/procedure.h", r'#define PROCEDURE_\w+ ("\w+")'),
    ("any", "argument", f"{KINDS}/procedure.c", ARGUMENT),
    ("any", "data", f"{KINDS}/procedure.c", DATA),
    ("backup", "type", FILES["backup"], r'strcmp\(type, ("\w+")'),
    ("backup", "result", "src/backup/pgbackrest.c", r'json_pack\(("[^"]*", "label",)([^;]*);'),
    ("backup_setup", "phase", FILES["backup_setup"], r'strcmp\(phase, ("\w+")'),
    ("backup_verify", "result", "src/backup/proof.c", r"json_object_(?:set|update)_new\(result, ([^;]*);"),
    ("restore", "place", FILES["restore"], r'#define PLACE_\w+ ("\w+")'),
    ("restore", "plan", "src/backup/copy_plan.c", r"plan = json_pack\(([^;]*);"),
    ("restore", "data", "src/backup/restore_jobs.c", r'json_pack\("[^"]*", ("(?:socket|taken|lsn)"[^;]*);'),
    ("upgrade", "data", "src/upgrade/rehearse.c", r'json_add\w*\(r(?:\.|->)result, ("\w+")'),
    ("rotate", "step", "include/pgquorum/rotation.h", r'ROTATION_REVOKE ("\w+")'),
    ("rotate", "argument", "include/pgquorum/rotation.h", r"rotation_parts\[ROTATION_PARTS\] = (.*)"),
    ("rotate", "nested", FILES["rotate"], r'\(rotated, ([^;]*?)\)|json_pack\(([^;]*);'),
]


def released():
    """(kind, role, name)"""
    rows = [line.split() for line in LIST.read_text().splitlines() if line and not line.startswith("#")]
    return {(kind, role, name) for kind, role, *names in rows for name in names}


def present(read=Path.read_text):
    found = set()
    for kind, role, files, pattern in PLACES:
        for path in Path(ROOT).glob(files):
            for match in re.finditer(pattern, read(path)):
                text = re.sub(LOOKUP, "", " ".join(match.groups("")))
                found |= {(kind, role, name) for name in re.findall(r'"(\w+)"', text)}
    return found


if __name__ == "__main__":
    new = sorted(present() - released())
    print(f"\n# {sys.argv[1]}")
    for row in sorted({each[:2] for each in new}):
        print(*row, *(each[2] for each in new if each[:2] == row))
