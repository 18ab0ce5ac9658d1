"""The hosts of the backup profiles. They share an archive, which can be slow or down."""

import os
import shutil
from typing import Any

from jepsen.hosts.backup_tools import REPOSITORY
from jepsen.hosts.plain import Host, Lab
from lab.backends import namespaces
from lab.cluster import merge
from lab.processes import environment

UP, SLOW, DOWN = "up", "slow", "down"
SEGMENT_BYTES = 1 << 20
SLOW_FLAG = os.path.join(namespaces.STORE, "archive-is-slow")
PROGRAMS = os.path.join(namespaces.STORE, "bin")
# A segment every second, which PostgreSQL recycles soon.
PARAMETERS = {"archive_timeout": "1s", "min_wal_size": "2MB", "max_wal_size": "8MB"}

# These come first in the hosts' PATH. A slow copy to the archive stalls when part of the file is written.
WRAPPERS = {
    "cp": f"""#!/bin/sh
for word; do source=$target; target=$word; done
case $target in {REPOSITORY}/*)
  if test -e {SLOW_FLAG}; then head -c 8192 "$source" > "$target" || exit; sleep 3; fi;;
esac
exec {{program}} "$@"
""",
    "pgbackrest": f"""#!/bin/sh
case $* in *archive-push*) if test -e {SLOW_FLAG}; then sleep 3; fi;; esac
exec {{program}} "$@"
""",
}


class BackupHost(Host):
    def __init__(self, lab: "BackupLab", name: str, address: str) -> None:
        super().__init__(lab, name, address)
        self.sockets = self.extra["postgresql"]["parameters"]["unix_socket_directories"]
        self.extra["bootstrap"]["initdb"].append({"wal-segsize": SEGMENT_BYTES >> 20})
        self.extra = merge(merge(self.extra, lab.tool.settings()), {"postgresql": {"parameters": PARAMETERS}})
        self.environ = {"PATH": f"{PROGRAMS}:{environment()['PATH']}", **lab.tool.variables(self)}

    def grow_backlog(self) -> int:
        """Returns the number of files that wait for the archiver. After a clean start, archive_timeout may have no
        effect until the first checkpoint."""
        self.sql("select pg_switch_wal()")
        return int(self.value("select count(*) from pg_ls_archive_statusdir() where name like '%.ready'"))


class BackupLab(Lab):
    node_type = BackupHost

    def __init__(self, tool: Any, **options: Any) -> None:
        self.tool = tool
        self.changes: list[tuple[str, str]] = []  # the faults so far: their kind, and the state of the archive
        super().__init__(**options)
        self.make_directory(REPOSITORY)
        os.mkdir(PROGRAMS)
        for name, text in WRAPPERS.items():
            with open(os.path.join(PROGRAMS, name), "w", encoding="utf-8") as file:
                file.write(text.format(program=shutil.which(name) or "false"))
            os.chmod(file.name, 0o755)

    def set_archive(self, state: str) -> None:
        os.chmod(REPOSITORY, 0 if state == DOWN else 0o750)
        if state == SLOW:
            os.close(os.open(SLOW_FLAG, os.O_CREAT))
        elif os.path.exists(SLOW_FLAG):
            os.unlink(SLOW_FLAG)
