#!/usr/bin/env -S sh -c 'exec "${0%/*}/../../../scripts/python" "$0" "$@"'
"""Kill -9 at every step of join, replace, remove and recover, of every node that takes part (kill_point.c).

    PYTHONPATH=tests tests/cluster/membership/kill_points.py [--only join] [--whom new] [--by 3] [--databases]

Whoever dies is started again, as systemd would. The operation must go on by itself or be as if it had never begun; there
are never fewer voters than before, and everyone that is shown as a voter knows that it is one. All the time clients
write. The last line is "N kills, N failed". test_kill_points.py does a few of them.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import time
import traceback

from lab.cluster import Cluster
from lab.processes import environment, run, wait_for

HERE = os.path.dirname(os.path.realpath(__file__))
VICTIMS = ("new", "leader", "other")


def build(directory):
    """The library that kills; the nodes' user must be able to read it."""
    library = os.path.join(directory, "kill_point.so")
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, os.path.join(HERE, "kill_point.c")], check=True)
    os.chmod(library, 0o755)
    return library


class Walk:
    """Two databases and a witness; more witnesses, or databases, come and go."""

    def __init__(self, databases=False):
        self.verb = "run" if databases else "witness"
        self.cluster = Cluster(size=3)
        self.library = build(self.cluster.directory)
        self.cluster.nodes[2].verb = "witness"
        self.number = 3
        for node in self.cluster.nodes:
            self.prepare(node)
            # Who dies while it rewinds has data that nobody can use: else an operator would have to say so.
            node.extra = {"postgresql": {"remove_data_directory_on_rewind_failure": True}}
        self.databases = self.cluster.nodes[:2]

    def start(self):
        self.cluster.start()
        self.cluster.wait_healthy(self.databases)
        wait_for(lambda: len(self.voters()) == 3, "three voters")

    def prepare(self, node):
        node.environ = {"LD_PRELOAD": self.library, "KILL_POINT": self.point(node)}

    @staticmethod
    def point(node):
        return os.path.join(node.directory, "kill_point")

    def arm(self, node, edge):
        with open(self.point(node), "w", encoding="ascii") as file:
            file.write(str(edge))
        self.cluster.give(self.point(node))

    def disarm(self, node):
        """False: the node was killed."""
        try:
            os.unlink(self.point(node))
            return True
        except FileNotFoundError:
            return False

    def voters(self):
        """As the Raft leader has them; ValueError when nobody leads."""
        for node in self.cluster.nodes:
            if not node.running():
                continue
            try:
                raft = node.rest("/raft")[1]
            except OSError:
                continue
            if raft.get("state") == "leader":
                return sorted(server["name"] for server in raft["servers"] if server["role"] == "voter")
        raise ValueError("no Raft leader")

    def revive(self):
        for node in self.cluster.nodes:
            if node.process is not None and not node.running():
                assert node.process.returncode == -9, f"{node} ended by itself: {node.log()[-2000:]}"
                node.start()

    def effective(self, names):
        """Everyone that is shown as a voter runs, and says so itself."""
        for name in names:
            raft = self.cluster.node(name).rest("/raft")[1]
            roles = {server["id"]: server["role"] for server in raft["servers"]}
            if roles.get(raft["id"]) != "voter" or not raft["caught_up"]:
                return False
        return True

    def victim(self, which, new):
        if which == "new":
            return new
        leader = next(n for n in self.cluster.nodes if n.running() and n.rest("/raft")[1].get("state") == "leader")
        others = [n for n in self.cluster.nodes if n.running() and n not in (leader, new)]
        return leader if which == "leader" else others[-1]

    def newcomer(self):
        self.number += 1
        node = self.cluster.add_node(f"n{self.number}")
        node.verb = self.verb
        self.prepare(node)
        return node

    def until(self, expected, least):
        """The operation ends, whoever dies meanwhile."""

        def done():
            self.revive()
            voters = self.voters()
            assert len(voters) >= least, f"fewer voters than before: {voters}"
            return voters == sorted(expected) and self.effective(voters)

        wait_for(done, f"the voters {sorted(expected)}", 180)

    def order(self, *words):
        """Repeated as an operator would: the node that took it may have died."""

        def given():
            self.revive()
            answer = self.cluster.cli(*words, "--force", node=self.databases[0], check=False)
            text = answer.stdout + answer.stderr
            return answer.returncode == 0 or "Not yet" in text or "no member" in text or "under way" in text or "is being replaced" in text

        wait_for(given, f"'{' '.join(words)}' to be taken", 120)

    # ---- operations: True when the victim died ----
    def join(self, which, edge):
        before = self.voters()
        new = self.newcomer()
        victim = self.victim(which, new)
        self.arm(victim, edge)
        new.start()
        self.until([*before, new.name], len(before))
        return not self.disarm(victim)

    def replace(self, which, edge):
        before = self.voters()
        old, new = self.cluster.nodes[-1], self.newcomer()
        victim = self.victim(which, new)
        self.arm(victim, edge)
        new.start()
        self.order("replace", old.name, new.name)
        self.until([name for name in [*before, new.name] if name != old.name], len(before))
        killed = not self.disarm(victim)
        self.forget(old)
        return killed

    def remove(self, which, edge):
        before = self.voters()
        old = self.cluster.nodes[-1]
        victim = self.victim(which, old)
        self.arm(victim, edge)
        self.order("remove", old.name)
        self.until([name for name in before if name != old.name], len(before) - 1)
        killed = not self.disarm(victim)
        self.forget(old)
        return killed

    def forget(self, node):
        self.cluster.drop_node(node)
        shutil.rmtree(node.directory)

    # ---- recover: the command itself dies ----
    def recover(self, by):
        """Every edge of it, on a copy of the same Raft directory each time."""
        survivor = self.databases[0]
        for node in self.cluster.nodes:
            node.kill_all()
        image = survivor.raft + ".image"
        shutil.copytree(survivor.raft, image, ignore=shutil.ignore_patterns("*.sock"))
        lost = [word for node in self.cluster.nodes if node is not survivor for word in ("--lost", node.name)]
        edge = kills = 0
        while True:
            edge += by
            shutil.rmtree(survivor.raft)
            shutil.copytree(image, survivor.raft)
            for root, _, names in os.walk(survivor.raft):
                for path in (root, *(os.path.join(root, name) for name in names)):
                    self.cluster.give(path)
            self.arm(survivor, edge)
            first = run([self.cluster.binary, "-c", survivor.config_path, "recover", *lost], check=False,
                        cwd=self.cluster.directory, env=environment(**survivor.environ))
            if self.disarm(survivor):
                assert first.returncode == 0, first.stderr
                break
            kills += 1
            seen = self.cluster.cli("raft", "inspect", node=survivor).stdout
            members = len(re.findall(r"^  \d+ +voter ", seen, re.M))
            assert members in (1, len(self.cluster.nodes)), seen
            if members > 1:
                assert "Done" in self.cluster.cli("recover", *lost, node=survivor).stdout, "it can be run again"
        survivor.start()
        wait_for(lambda: survivor.status("/primary") == 200, "the survivor to open", 120)
        return kills


def walk_all(walk, only, whom, by):
    kills = 0
    with walk.cluster.writers(each=False) as writers:
        for which in [whom] if whom else VICTIMS:
            edge, left = 1, {"join", "replace", "remove"}
            while left:
                for operation in ("join", "replace", "remove"):
                    # All three, for each needs the one before; only some are disturbed.
                    wanted = operation in left and (not only or only == operation)
                    began = time.monotonic()
                    killed = getattr(walk, operation)(which, edge if wanted else 1 << 20)
                    if not killed:
                        left.discard(operation)
                        continue
                    kills += 1
                    print(f"passed  {operation}, {which} killed at edge {edge} ({time.monotonic() - began:.0f} s)", flush=True)
                edge += by
        writers.wait_writes(10)
    everyone, walk.cluster.nodes = walk.cluster.nodes, walk.databases
    walk.cluster.verify(writers)
    walk.cluster.nodes = everyone
    return kills


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default="", choices=["join", "replace", "remove", "recover"])
    parser.add_argument("--whom", default="", choices=VICTIMS, help="only this node is killed")
    parser.add_argument("--by", type=int, default=1, help="every so manieth edge")
    parser.add_argument("--databases", action="store_true", help="new members have a PostgreSQL")
    options = parser.parse_args()
    walk = Walk(options.databases)
    kills, failed = 0, 1
    try:
        walk.start()
        if options.only != "recover":
            kills += walk_all(walk, options.only, options.whom, options.by)
        if options.only in ("", "recover"):
            died = walk.recover(options.by)
            print(f"passed  recover killed at {died} edges", flush=True)
            kills += died
        failed = 0
    except Exception:
        print(f"FAILED  {traceback.format_exc()}\n{walk.cluster.report()}")
    finally:
        walk.cluster.close()
    print(f"{kills} kills, {failed} failed")
    return failed


if __name__ == "__main__":
    sys.exit(main())
