"""Secrets that the agents manage: who gets them, and that the Raft log has only their IDs."""

import json
from pathlib import Path

from lab.host import Host, token
from lab.processes import run, wait_for


def hand_over(node, text, witness=""):
    body = json.dumps({"name": "test", "text": text, "witness": witness})
    return run(["curl", "-sS", "--unix-socket", f"{node.raft}/api.sock", "-d", body, "http://localhost/secrets"]).stdout


def holds(node, secret):
    return Path(node.raft, "secrets", secret).exists()


def test_members_get_the_secrets_that_they_may_have(make_cluster):
    cluster = make_cluster(size=0)
    first, second, witness = (Host(cluster, name) for name in ("n1", "n2", "w"))
    first.complete("init", "--address", "127.0.0.1", "--ignore-callers")
    witness.join(token(first, "create", "--witness")["token"])
    private, shared, unused = (json.loads(hand_over(first, f"opaque text {i}", who))["id"]
                               for i, who in enumerate(("other", "w", "*")))
    assert "a witness may not have" in hand_over(witness, "opaque text")
    cluster.cli("edit-config", "--force", "-s", f"note=a{private} {shared}", node=first)
    wait_for(lambda: holds(witness, shared), "the witness to get its secret")
    second.join(token(first, "create")["token"])
    wait_for(lambda: holds(second, private) and holds(second, shared), "a later host to get both")
    assert not holds(witness, private) and not holds(witness, unused) and not holds(second, unused)
    stored = Path(second.raft, "secrets", private)
    assert json.loads(stored.read_text())["text"] == "opaque text 0" and stored.stat().st_mode & 0o777 == 0o600

    second.stop()
    stored.write_text(stored.read_text().replace("opaque", "damage"))
    second.start()
    wait_for(lambda: "opaque text 0" in stored.read_text(), "a damaged file to be replaced")
    first.stop()
    first.start()
    cluster.settle()
    assert holds(first, unused), "S119: a secret of no notification channel was deleted"
    for node in cluster.nodes:
        assert b"opaque text" not in Path(node.raft, "log").read_bytes() and "opaque text" not in node.whole_log()
