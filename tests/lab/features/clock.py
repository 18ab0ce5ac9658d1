"""libfaketime moves the wall clock of one member."""

import glob
import shutil
from pathlib import Path

from lab.features.backups import new_directory
from lab.processes import environment


def faked(file):
    """The variables with which a program takes its clock's offset from this file."""
    (library,) = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    return {"LD_PRELOAD": library, "FAKETIME_TIMESTAMP_FILE": str(file), "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}


class Clock:
    """Restarts the member. pgBackRest gets no variables from the agent, so it needs a wrapper to share this clock."""

    def __init__(self, node, offset="+0", with_pgbackrest=False):
        self.file, programs = Path(node.directory, "clock"), new_directory(node.cluster, "programs")
        self.set(offset)
        node.environ = faked(self.file)
        if with_pgbackrest:
            variables = " ".join(f"{name}={value}" for name, value in node.environ.items())
            (programs / "pgbackrest").write_text(f'#!/bin/sh\n{variables} exec {shutil.which("pgbackrest")} "$@"\n')
            (programs / "pgbackrest").chmod(0o755)
            node.environ["PATH"] = f"{programs}:{environment()['PATH']}"
        node.stop()
        node.start()
        node.cluster.settle()

    def set(self, offset):
        self.file.with_suffix(".new").write_text(offset + "\n")
        self.file.with_suffix(".new").rename(self.file)
