"""Control groups for the hosts of a test."""

import os
from pathlib import Path

from lab.backends.namespaces import command
from lab.processes import wait_for


def own(types="cgroup,cgroup2"):
    """The directory of this process in each hierarchy of those types."""
    mounts = command("findmnt", "-ln", "-t", types, "-o", "TARGET,FSTYPE,FS-OPTIONS").splitlines()
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        for target, kind, options in map(str.split, mounts):
            if controllers.split(",")[0] in options.split(",") if controllers else kind == "cgroup2":
                yield Path(target + path)


def with_memory_controller(group):
    """The nearest group, from this one of version 2 upwards, whose children can have a memory limit; else this one. A
    group with processes, such as the test's own, cannot give its children a controller."""
    for path in (group, *group.parents):
        file = path / "cgroup.subtree_control"
        if file.exists() and "memory" in file.read_text().split():
            return path
    return group


def joining(*cgroups):
    """The first words of a command that runs in them."""
    return ["sh", "-ec", "".join(f"echo $$ >{path}/cgroup.procs; " for path in cgroups) + 'exec "$@"', "sh"]


def remove(top):
    wait_for(lambda: [os.rmdir(path) for path, _, _ in os.walk(top, topdown=False)], f"the processes of {top} to end")


class Memory:
    """The memory controller of a host whose group of version 2 is `unified`. On a machine that has this controller in
    version 1, the host needs a further group."""

    def __init__(self, name, unified):
        legacy = [path for path in own("cgroup") if (path / "memory.limit_in_bytes").exists()]
        self.legacy, self.path = bool(legacy), legacy[0] / name if legacy else unified

    def prepare(self, megabytes):
        """Before the host starts. Returns the further groups that it must join."""
        if not self.legacy:
            return []
        self.path.mkdir()
        (self.path / "memory.limit_in_bytes").write_text(f"{megabytes}M")
        return [self.path]

    def apply(self, megabytes):
        """Once `unified` exists."""
        if not self.legacy:
            assert (self.path / "memory.max").exists(), f"no group above {self.path} delegates the memory controller"
            (self.path / "memory.max").write_text(f"{megabytes}M")

    def remove(self):
        if self.legacy:
            remove(self.path)

    def counters(self, file):
        return {name: int(value) for name, value in map(str.split, (self.path / file).read_text().splitlines())}

    def used_mb(self):
        """Without the page cache, which fills whatever is left."""
        stat = self.counters("memory.stat")
        return (stat["rss" if self.legacy else "anon"] + stat["shmem"]) >> 20

    def kills(self):
        return self.counters("memory.oom_control" if self.legacy else "memory.events")["oom_kill"]
