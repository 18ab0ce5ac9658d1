"""Control groups below those of this process."""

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


def joining(*cgroups):
    """The first words of a command that runs in them."""
    return ["sh", "-ec", "".join(f"echo $$ >{path}/cgroup.procs; " for path in cgroups) + 'exec "$@"', "sh"]


def remove(top):
    wait_for(lambda: [os.rmdir(path) for path, _, _ in os.walk(top, topdown=False)], f"the processes of {top} to end")
