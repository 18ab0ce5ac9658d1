"""What a test can see of the boxes of docs/layouts/appliance.md without logging in."""

import json
import urllib.request

from lab.backends.namespaces import has_address
from lab.features.application import Application
from lab.processes import wait_for

VIP = "10.0.0.100"
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def get(box, route):
    with DIRECT.open(f"http://{box.address}:8008{route}", timeout=5) as answer:
        return json.load(answer)


def alarms(boxes):
    return {(finding["code"], finding["what"]) for box in boxes for finding in get(box, "/findings")["findings"]
            if finding["level"] in ("wrong", "risk")}


def wait_whole(boxes, limit=120):
    """Returns the primary, once it alone has the virtual IP, and the others are its synchronous standbys and vote."""
    def primary():
        (holder,) = [box for box in boxes if has_address(box.pid, VIP)]
        members = {member["name"]: member for member in get(holder, "/cluster")["members"]}
        states = [(members[box.name]["role"], members[box.name]["state"]) for box in boxes if box is not holder]
        voters = get(holder, "/explain")["voters"]
        if set(states) != {("quorum_standby", "streaming")} or (voters["reachable"], voters["all"]) != (len(boxes), 3):
            raise ValueError(states, voters)
        return holder

    return wait_for(primary, "a primary with synchronous standbys", limit)


def wait_no_alarm(boxes, limit=120):
    def none():
        if standing := alarms(boxes):
            raise ValueError(*standing)
        return True

    wait_for(none, "the alarms to end", limit)


def application(shop):
    return Application(lambda: VIP, shop.password, sslmode="require", gssencmode="disable")
