"""For tests of findings: a cluster made by `init` and `join`, and the check that every interface shows a finding."""

import json
import re

from lab.processes import wait_for


def in_api(node):
    return {(row["code"], row["level"], row["member"]): row["what"] for row in node.rest("/findings")[1]["findings"]}


def in_metrics(node):
    pattern = r'^pgquorum_finding\{.*,code="(.*)",level="(.*)",member="(.*)"\} 1$'
    samples = re.findall(pattern, node.rest("/metrics")[1], re.M)
    return {(code, level, member or None) for code, level, member in samples}


def in_doctor(node, *options):
    """Also checks that the exit code is 1 exactly if something is wrong."""
    result = node.cluster.cli(*options, "doctor", "--format=json", node=node, check=False)
    rows = json.loads(result.stdout)
    assert result.returncode == any(row["Level"] == "wrong" for row in rows), result
    return {(row["Code"], row["Level"], row.get("Member")): row["Finding"] for row in rows if row["Level"] != "ok"}


def seen_everywhere(node, code, level, member=None, words="", page=None):
    """Waits until `node` shows the finding in its API, in its metrics, in `doctor` and, with the fixture `page`, on its
    dashboard. `member` is the node that it is about, and `words` must occur in doctor's text, which is returned."""
    key = (code, level, member and member.name)

    def shown(read):
        found = read(node)
        if key not in found:
            raise ValueError(found)
        return found

    wait_for(lambda: shown(in_api), f"{key} in GET /findings of {node}")
    wait_for(lambda: shown(in_metrics), f"{key} in the metrics of {node}")
    what = wait_for(lambda: words in (text := shown(in_doctor)[key]) and text, f"{key} with {words!r} in doctor")
    if page:
        page.open(node)
        wait_for(lambda: page.read(f'[data-finding="{code}"][data-level="{level}"]'), f"{key} on the page of {node}")
    return what


def gone_everywhere(node, code):
    def codes():
        return {key[0] for read in (in_api, in_metrics, in_doctor) for key in read(node)}

    wait_for(lambda: code not in codes(), f"{code} to end on {node}")
