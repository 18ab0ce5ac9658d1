"""The two ways in which the backup profiles archive, back up and restore. Both use what the project ships."""

import glob
import os
import re
from typing import Any

from lab.backends import namespaces
from lab.cluster import ROOT
from lab.features import pgbackrest
from lab.plain_postgres import bin_dir
from lab.processes import environment, run

REPOSITORY = os.path.join(namespaces.STORE, "repository")


class PlainCommand:
    """The archive_command of docs/backup/own-tools.md, and pg_basebackup."""

    backup_path = os.path.join(namespaces.STORE, "backup")

    def __init__(self) -> None:
        with open(os.path.join(ROOT, "docs", "backup", "own-tools.md"), encoding="utf-8") as file:
            (command,) = re.findall(r"^```sh\n(.*DIR/%f.*)\n```", file.read(), re.MULTILINE)
        self.archive_command = command.replace("DIR", REPOSITORY)
        self.restore_command = f"test -e {REPOSITORY}/%f && cp {REPOSITORY}/%f %p"

    def settings(self) -> Any:
        parameters = {"archive_mode": "on", "archive_command": self.archive_command}
        return {"postgresql": {"parameters": parameters, "recovery_conf": {"restore_command": self.restore_command}}}

    def variables(self, _host: Any) -> dict[str, str]:
        return {}

    def back_up(self, primary: Any) -> None:
        primary.cluster.make_directory(self.backup_path)
        login = primary.config()["postgresql"]["authentication"]["replication"]
        source = primary.dsn(user=login["username"], password=f"'{login['password']}'", connect_timeout=20)
        run([f"{bin_dir()}/pg_basebackup", "-d", source, "-D", self.backup_path, "-c", "fast", "--wal-method=none"])

    def restore(self, data: str) -> dict[str, str]:
        """Leaves the backup in `data`, ready for recovery. Returns the variables that its restore_command needs."""
        run(["cp", "-a", self.backup_path, data])
        os.chmod(data, 0o700)
        run(["touch", os.path.join(data, "recovery.signal")])
        with open(os.path.join(data, "postgresql.auto.conf"), "a", encoding="utf-8") as file:
            file.write(f"restore_command = '{self.restore_command}'\n")
        return {}

    def segments(self) -> set[str]:
        return set(os.listdir(REPOSITORY))

    def history_files(self) -> list[str]:
        return glob.glob(f"{REPOSITORY}/*.history")


class PgBackRest:
    """conf/pgbackrest.conf and conf/pgbackrest.yml."""

    def settings(self) -> Any:
        return pgbackrest.settings()

    def variables(self, host: Any) -> dict[str, str]:
        return pgbackrest.variables(REPOSITORY, host.directory, host.data, host.pg_port, host.sockets)

    def back_up(self, primary: Any) -> None:
        primary.execute(*pgbackrest.COMMAND, "stanza-create")
        primary.execute(*pgbackrest.COMMAND, "--type=full", "--no-archive-copy", "backup")

    def restore(self, data: str) -> dict[str, str]:
        variables = pgbackrest.variables(REPOSITORY, os.path.dirname(data), data)
        run([*pgbackrest.COMMAND, "restore"], env=environment(**variables))
        return variables

    def segments(self) -> set[str]:
        names = map(os.path.basename, glob.glob(f"{REPOSITORY}/archive/main/*/*/*.zst"))
        return {name.split("-")[0] for name in names}

    def history_files(self) -> list[str]:
        return glob.glob(f"{REPOSITORY}/archive/main/*/*.history")
