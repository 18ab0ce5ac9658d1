"""Archive commands that a test can watch, slow down and break."""

import glob
import hashlib
import os
import re

from lab.cluster import ROOT
from lab.processes import wait_for

# Takes nothing in the place of another file; the same file again is right (PostgreSQL's manual, 26.3.1).
TAKE = """archive=$1 path=$2 name=$3
test ! -e $archive/closed || exit 1
test ! -e $archive/$name || exec cmp -s $path $archive/$name
cp $path $archive/$name.$$ && ln $archive/$name.$$ $archive/$name
taken=$?
rm -f $archive/$name.$$
exit $taken
"""


class Archive:
    """A cluster with 1 MB segments that archives with the command of the manual, unless the archive is closed."""

    def __init__(self, make_cluster, command=None, size=3, prepare=None, **parameters):
        self.cluster = make_cluster(size=size, dcs={"postgresql": {"parameters": {"wal_keep_size": "16MB"}}})
        self.path = os.path.join(self.cluster.directory, "archive")
        self.closed = os.path.join(self.cluster.directory, "closed")
        self.expected = {}
        self.cluster.make_directory(self.path)
        with open(os.path.join(ROOT, "docs", "backup", "own-tools.md"), encoding="utf-8") as file:
            documented = re.search(r"^test -e DIR/%f .*", file.read(), re.M).group()
        parameters = {"archive_command": command or f"test ! -e CLOSED || exit 1; {documented}", **parameters}
        parameters = {k: v.replace("CLOSED", self.closed).replace("DIR", self.path) for k, v in parameters.items()}
        for node in self.cluster.nodes:
            node.extra = {
                "bootstrap": {"initdb": ["data-checksums", {"auth-host": "scram-sha-256"}, {"wal-segsize": "1"}]},
                "postgresql": {"parameters": {"archive_mode": "on", **parameters}},
            }
            node.write_config()
        if prepare:
            prepare(self.cluster)
        self.first = self.cluster.start().wait_healthy()
        self.first.sql("create table t (a int)")

    def close(self):
        wait_for(lambda: not glob.glob(f"{self.first.data}/pg_wal/archive_status/*.ready"), "an idle archiver")
        open(self.closed, "w", encoding="utf-8").close()

    def open(self):
        os.unlink(self.closed)

    def write(self, node, count):
        """Completes segments and notes their contents."""
        names = []
        for _ in range(count):
            node.sql("insert into t values (1)")
            names.append(node.value("select pg_walfile_name(pg_switch_wal())"))
            self.expected[names[-1]] = digest(os.path.join(node.data, "pg_wal", names[-1]))
        return names

    def wait_complete(self):
        def complete():
            return all(digest(os.path.join(self.path, name)) == value for name, value in self.expected.items())

        wait_for(complete, "every segment in the archive, with its contents")

    def switch_over(self):
        new = self.cluster.standbys()[0]
        body = {"leader": self.cluster.wait_primary().name, "candidate": new.name}
        assert new.rest("/switchover", "POST", body, timeout=60)[0] == 200
        assert self.cluster.wait_healthy() is new
        return new

    def doctor(self):
        return self.cluster.cli("doctor", check=False).stdout


def digest(path):
    with open(path, "rb") as file:
        return hashlib.sha256(file.read()).hexdigest()
