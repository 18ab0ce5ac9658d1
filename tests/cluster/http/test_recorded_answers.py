"""What the commands print and request, on answers of this release, of 0.9.0 and of Patroni (record_answers.py).

After an intended change of a message, PGQUORUM_TEST_REWRITE=1 writes the files in recorded/ anew. Review their diff."""

import difflib
import json
import os
import re
import subprocess

import pytest

from lab.cluster import BINARY
from lab.features import recordings
from lab.processes import PATIENCE

RELEASES = ["0.10.0", "0.9.0"]
# A question reads the end of its input, and the mock refuses every change.
COMMANDS = """
list
list -e -f json
list -e -f tsv --site east
topology
status
status -f json
doctor
explain
explain -f json
version {scope}
dsn
dsn -f uri -r replica
vip -f json
history -f tsv
reserve
restore status
restore status -f json
restore --to latest
upgrade status
upgrade --to 99
procedure attach
procedure cancel
switchover --force -f json
failover --candidate n2
restart --pending --force
restart --rolling -r replica --force
reload -r primary --force
reinit n2 --wait --force
flush restart --force
flush switchover --force
remove n2
demote-cluster --restore-command true --accept-data-loss --force
""".strip().splitlines()


def of_a_newer_release():
    """It has a state, a role and a key that this one does not know."""
    text = json.dumps(recordings.load("0.10.0")["restore"])
    for known, unknown in [("streaming", "hibernating"), ("quorum_standby", "observer"), ("changed", "touched")]:
        text = text.replace(f'\\"{known}\\"', f'\\"{unknown}\\"')
    return json.loads(text)


def with_state(nodes):
    """Patroni has no /state, without which a command would stop before it reads the other answers."""
    return [{**node, "answers": node["answers"] | {"/state": [200, "{}"]}} for node in nodes]


MOMENTS = {f"{source}-{moment}": nodes for source in RELEASES for moment, nodes in recordings.load(source).items()}
MOMENTS |= {f"patroni-{moment}": with_state(nodes) for moment, nodes in recordings.load("patroni").items()}
MOMENTS["newer"] = of_a_newer_release()


def transcript(nodes, directory):
    with recordings.Replay(nodes) as replay:
        own = next(node for node in nodes if node["answers"] is not None)
        scope = json.loads(own["answers"]["/patroni"][1])["patroni"]["scope"]
        address = f"127.0.0.1:{replay.ports[own['ports'][0]]}"
        config = directory / "pgquorum.yml"
        config.write_text(json.dumps({"scope": scope, "name": own["name"], "restapi": {"connect_address": address}}))
        parts, table = [], ""
        for command in COMMANDS:
            words = command.format(scope=scope).split()
            done = subprocess.run(["pgquorum", "-c", config, "-d", address, *words], executable=BINARY, text=True,
                                  stdin=subprocess.DEVNULL, capture_output=True, env={"TZ": "UTC"}, check=False,
                                  timeout=60 * PATIENCE)
            out, err = (text.replace(table, "(the table)\n") if table else text for text in (done.stdout, done.stderr))
            parts.append(f"$ {command}\n{out}")
            parts += [f"! {line}\n" for line in err.splitlines()]
            parts += [f"> {change}\n" for change in replay.changes]
            parts.append(f"= {done.returncode}\n")
            table = table or done.stdout
            replay.changes.clear()
        return re.sub(r'(?<=pgquorum version )\S+| +$', "", replay.as_recorded("".join(parts)), flags=re.M)


@pytest.mark.parametrize("moment", MOMENTS)
def test_the_commands_print_what_they_did(moment, tmp_path):
    printed = transcript(MOMENTS[moment], tmp_path)
    expected = recordings.DIRECTORY / f"{moment}.txt"
    if os.environ.get("PGQUORUM_TEST_REWRITE"):
        expected.write_text(printed)
        pytest.skip(f"wrote {expected.name}")
    difference = "\n".join(difflib.unified_diff(expected.read_text().splitlines(), printed.splitlines(), lineterm=""))
    assert not difference, difference
