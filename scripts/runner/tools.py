"""Programs that Debian does not have, or not in the version that the tests need.

They are installed into a cache outside the clone, and again when their recipe changes.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from .layer import ROOT

INSTALL_SECONDS = 900


@dataclass(frozen=True)
class Tool:
    packages: str  # of conda-forge; without any, scripts/dev/NAME fills the directory
    variable: str  # tells the tests where it is; if the user has set it, nothing is installed
    value: str
    reads: str = ""  # patterns of the files that decide what its script installs, beside scripts/dev/NAME.*


# The newest minor release of each version that the tests use. pg_upgrade accepts any pair of these.
# A later one can dump what only equally late releases of other versions restore, as 15.20 does with pg_attver.
# Raise them together, when conda-forge has them all.
NEWEST_MINOR = {12: 22, 13: 23, 14: 23, 15: 18, 16: 14, 17: 10, 18: 6}

WRITERS = "tests/lab/features/writers"
UNPACKER = "scripts/dev/debian13-program"
TOOLCHAIN = "scripts/dev/toolchain scripts/dev/tools.sh .python-version"

TOOLS = {
    **{
        f"pg{major}": Tool(f"postgresql>={major},<={major}.{minor}", "PGQUORUM_TEST_VERSIONS", "{cache}")
        for major, minor in NEWEST_MINOR.items()
    },
    "pg19": Tool("", "PGQUORUM_TEST_VERSIONS", "{cache}"),
    "minio": Tool("minio-server", "PGQUORUM_TEST_MINIO", "{cache}/minio/bin/minio"),
    "actionlint": Tool("actionlint", "PGQUORUM_TEST_ACTIONLINT", "{cache}/actionlint"),
    "node-postgres": Tool(
        "", "PGQUORUM_TEST_NODE_MODULES", "{cache}/node-postgres", f"{TOOLCHAIN} {WRITERS}/node-postgres/*"
    ),
    "drivers": Tool(
        "",
        "PGQUORUM_TEST_DRIVERS",
        "{cache}/drivers",
        f"{TOOLCHAIN} {WRITERS}/go/* {WRITERS}/postgres.js/* {WRITERS}/hikari/* {WRITERS}/requirements.txt",
    ),
    "debezium": Tool("", "PGQUORUM_TEST_DEBEZIUM", "{cache}/debezium", TOOLCHAIN),
    "wal2json": Tool("", "PGQUORUM_TEST_WAL2JSON", "{cache}/wal2json"),
    "schemas": Tool("", "PGQUORUM_TEST_SCHEMAS", "{cache}/schemas"),
    "wal-e": Tool("", "PGQUORUM_TEST_WAL_E", "{cache}/wal-e/bin/wal-e"),
    "patroni4": Tool("", "PGQUORUM_TEST_PATRONI4", "{cache}/patroni4/bin", "scripts/dev/patroni-wheel"),
    "patroni5": Tool("", "PGQUORUM_TEST_PATRONI5", "{cache}/patroni5/bin", "scripts/dev/patroni-wheel"),
    "haproxy13": Tool("", "PGQUORUM_TEST_HAPROXY13", "{cache}/haproxy13/haproxy", UNPACKER),
    "pgbouncer13": Tool("", "PGQUORUM_TEST_PGBOUNCER13", "{cache}/pgbouncer13/pgbouncer", UNPACKER),
    "pgbackrest13": Tool("", "PGQUORUM_TEST_PGBACKREST13", "{cache}/pgbackrest13/pgbackrest", UNPACKER),
    "kubernetes": Tool(
        "kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 kubernetes-helm coredns etcd",
        "PATH",
        "{path}:{cache}/kubernetes/bin",
    ),
}


def cache() -> Path:
    """Root's is not in its home directory, because its tests run PostgreSQL as another user."""
    base = "/var/cache" if os.geteuid() == 0 else os.environ.get("XDG_CACHE_HOME", f"{Path.home()}/.cache")
    path = Path(os.environ.get("PGQUORUM_CACHE", Path(base, "pgquorum-test")))
    path.mkdir(parents=True, exist_ok=True)
    return path


def find(name: str) -> str | None:
    """The tool's directory or program, if the system or the user supplies it."""
    given = os.environ.get(TOOLS[name].variable)
    if name == "kubernetes":
        return shutil.which("kube-apiserver")
    if name.startswith("pg"):
        return f"{given}/{name}" if given and os.path.exists(f"{given}/{name}/bin/postgres") else None
    return given


def substitute(name: str) -> str | None:
    """Debian's PostgreSQL, which serves only if ours is missing, since apt moves it past NEWEST_MINOR."""
    place = f"/usr/lib/postgresql/{name.removeprefix('pg')}"
    return place if os.path.exists(f"{place}/bin/postgres") else None


def recipe(name: str) -> str:
    """The tool's packages, or the checksums of the files by which a script fills its directory."""
    if TOOLS[name].packages:
        return f"{TOOLS[name].packages}\n"
    patterns = [f"scripts/dev/{name}", f"scripts/dev/{name}.*", *TOOLS[name].reads.split()]
    files = sorted(path for pattern in patterns for path in ROOT.glob(pattern) if path.is_file())
    return "".join(f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.relative_to(ROOT)}\n" for path in files)


def is_installed(name: str) -> bool:
    marker = cache() / name / ".complete"
    return marker.exists() and marker.read_text() == recipe(name)


def install(name: str) -> str | None:
    """Returns why it could not."""
    directory, packages = cache() / name, TOOLS[name].packages.split()
    command = ["micromamba", "create", "-y", "-q", "-p", str(directory), "-c", "conda-forge", *packages]
    if not packages:
        command = [f"{ROOT}/scripts/dev/{name}", str(directory)]
    wanted = recipe(name)
    with open(cache() / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if is_installed(name):
            return None
        if not shutil.which(command[0]):
            return f"it comes from conda-forge, and {command[0]} is not on the PATH"
        print(f"installing {name} in {directory}")
        shutil.rmtree(directory, ignore_errors=True)
        variables = {**os.environ, "MAMBA_ROOT_PREFIX": f"{cache()}/mamba"}
        command = ["timeout", "--foreground", str(INSTALL_SECONDS), *command]
        done = subprocess.run(command, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        if done.returncode != 0:
            return f"its installation exited with {done.returncode}: {''.join(done.stdout.strip().splitlines()[-1:])}"
        (directory / ".complete").write_text(wanted)
    return None


class Tools:
    """Where each of the named tools is, why the others are missing, and the variables that tell the tests."""

    def __init__(self, names: list[str]) -> None:
        self.places: dict[str, str] = {}
        self.missing: dict[str, str] = {}
        self.variables: dict[str, dict[str, str]] = {}
        for name in names:
            tool = TOOLS[name]
            if place := find(name):
                self.places[name] = place
            elif tool.variable != "PATH" and tool.variable in os.environ:
                self.missing[name] = f"it is not in {tool.variable}"
            elif reason := install(name):
                self.missing[name] = reason
            else:
                self.places[name] = str(cache() / name)
                self.variables[name] = {tool.variable: tool.value.format(cache=cache(), path=os.environ["PATH"])}
            if name in self.missing and (place := substitute(name)):
                self.places[name] = place
                del self.missing[name]

    def environment(self, needs: list[str]) -> dict[str, str]:
        """A command finds a tool that it needs in $TOOL_NAME as well."""
        places = {f"TOOL_{name.upper().replace('-', '_')}": self.places[name] for name in needs if name in self.places}
        return places | {key: value for name in needs for key, value in self.variables.get(name, {}).items()}
