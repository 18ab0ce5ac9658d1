"""The pgBackRest samples in conf/, unchanged. Paths and ports of a test are set in pgBackRest's environment."""

import os
import shutil

import yaml

from lab.cluster import ROOT
from lab.features import pgbackrest
from lab.processes import environment, run

COMMAND = ("pgbackrest", "--stanza=main")


def settings(name="pgbackrest.yml"):
    """A sample to merge over a node's configuration."""
    with open(os.path.join(ROOT, "conf", name), encoding="utf-8") as file:
        return yaml.safe_load(file)


def variables(repository, home, data, port=5432, sockets=None):
    """The environment of pgBackRest for the data directory `data`. Its own files go to the directory `home`."""
    return {
        "PGBACKREST_CONFIG": shutil.copy(os.path.join(ROOT, "conf", "pgbackrest.conf"), home),
        "PGBACKREST_REPO1_PATH": repository,
        "PGBACKREST_LOG_PATH": home,
        "PGBACKREST_LOCK_PATH": os.path.join(home, "pgbackrest-locks"),
        "PGBACKREST_SPOOL_PATH": os.path.join(home, "pgbackrest-spool"),
        "PGBACKREST_PG1_PATH": data,
        "PGBACKREST_PG1_USER": "postgres",  # the default is the name of the user who runs the tests
        "PGBACKREST_PG1_PORT": str(port),
        "PGBACKREST_PG1_SOCKET_PATH": sockets or home,
    }


def tool(node, *arguments):
    run([*pgbackrest.COMMAND, *arguments], env=environment(**node.environ))
