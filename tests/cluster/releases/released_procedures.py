"""The names in a procedure's record: its kind, steps, requests and JSON keys. A record outlives a package upgrade, so
stored/procedures.txt lists those that were released. To add the names of a new release, run this in its tree:

    PYTHONPATH=tests scripts/python tests/cluster/releases/released_procedures.py VERSION \\
        >>tests/cluster/releases/stored/procedures.txt

Most names come from the tables in include/pgquorum/. The others are recognized by the code around them; when that
changes its form, change PLACES, and not the list.
"""

import re
import sys
from pathlib import Path

from lab.cluster import ROOT

LIST = Path(__file__).parent / "stored" / "procedures.txt"
KINDS = "src/agent/procedures"
TABLES = "include/pgquorum/agent/procedures/procedure_data.h"
RESULTS = "include/pgquorum/agent/job_results.h"
STEPS = "include/pgquorum/agent/procedures/procedure_steps.def"
DAMAGE = "include/pgquorum/agent/policy/damage.h"  # what a member stores about its last scrub
COMPARISON = "include/pgquorum/agent/policy/comparison.h"  # a part of a scrub's result
# The tables and steps that each kind uses.
MACHINES = {"rolling_restart": "restart", "single_restart": "restart", "session_switchover": "restart",
            "backup": "backup", "backup_setup": "setup", "backup_verify": "proof", "restore": "restore",
            "upgrade": "upgrade backup", "rotate": "rotate", "site_switchover": "site", "scrub": "scrub",
            "reboot": "reboot"}
# The list has them, but no release reads them from a record.
NEVER_READ = {("rolling_restart", "argument", "alone"), ("restore", "argument", "plan"), ("restore", "data", "lsn"),
              ("upgrade", "data", "lines"), ("backup", "result", "broken")}
LOOKUP = r"\b(?:member_\w+|at|json_object_get)\([^()]*\)"  # of a value, in another object

# The kind, the role of the names, the files, and a pattern whose groups contain the names as string literals.
PLACES = [
    ("any", "name", "include/pgquorum/agent/procedures/procedure.h", r'#define PROCEDURE_\w+ ("\w+")'),
    ("backup", "type", f"{KINDS}/backup.c", r'strcmp\(type, ("\w+")'),
    ("backup_setup", "phase", f"{KINDS}/backup_setup.c", r"phases\[\] = (.*)"),
    ("restore", "place", TABLES, r'#define PLACE_\w+ ("\w+")'),
    ("rotate", "argument", "include/pgquorum/agent/procedures/rotation.h", r"rotation_parts\[ROTATION_PARTS\] = (.*)"),
    ("rotate", "nested", f"{KINDS}/rotate.c", r'\(rotated, ([^;]*?)\)|json_pack\(([^;]*);'),
    *((kind, "request", f"{KINDS}/kinds.c", r'_REQUEST\] = ("\w+")') for kind in ("restore", "upgrade")),
    *((kind, "step", STEPS, rf'STEP\({machine}, \w+, ("\w+")')
      for kind, machines in MACHINES.items() for machine in machines.split()),
]


def keys(text, table):
    """Those of the tables that it includes, too."""
    match = re.search(rf"#define {table}\(X\)((?:.*\\\n)*.*)", text)
    body = match[1] if match else ""
    included = (keys(text, other) for other in re.findall(r"(\w+)\(X\)", body))
    return set(re.findall(r"X\(\w+, (\w+)\)", body)).union(*included)


def released():
    """(kind, role, name)"""
    rows = [line.split() for line in LIST.read_text().splitlines() if line and not line.startswith("#")]
    return {(kind, role, name) for kind, role, *names in rows for name in names} - NEVER_READ


def present(read=Path.read_text):
    text = read(Path(ROOT, TABLES))
    found = {("any", "data", name) for name in keys(text, "COMMON_DATA")}
    found |= {("scrub", "result", name) for name in keys(text, "SCRUB_RESULT")}
    found |= {("scrub", "damage", name) for name in keys(read(Path(ROOT, DAMAGE)), "DAMAGE_RECORD")}
    found |= {("scrub", "comparison", name) for name in keys(read(Path(ROOT, COMPARISON)), "COMPARISON")}
    for kind, role, table in [("backup", "result", "BACKUP_ROW"), ("backup_verify", "result", "PROOF_RESULT"),
                              ("restore", "plan", "RESTORE_PLAN")]:
        found |= {(kind, role, name) for name in keys(read(Path(ROOT, RESULTS)), table)}
    for kind, machines in MACHINES.items():
        own = machines.upper().split()
        found |= {(kind, "argument", name) for name in keys(text, f"{own[0]}_ARGUMENTS")}
        found |= {(kind, "data", name) for table in ("COMMON", *own) for name in keys(text, f"{table}_DATA")}
    found |= {("any", role, name) for _, role, name in found if name in ("scheduled", "timeout")}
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
