"""PostgreSQL without pgquorum: for tests of the harness itself and as the yardstick of the benchmarks."""

import glob
import os
import re
import shutil
import signal
import subprocess
import tempfile

from lab.processes import environment, kill, own_shared_memory, popen_user, run, run_user, wait_for, working_in
from lab.sql import connect


def bin_dir():
    """Directory of the newest installed server, or the one that PGQUORUM_TEST_BIN_DIR names."""
    if "PGQUORUM_TEST_BIN_DIR" in os.environ:
        return os.environ["PGQUORUM_TEST_BIN_DIR"]
    found = glob.glob("/usr/lib/postgresql/*/bin/postgres")
    if not found:
        raise RuntimeError("no PostgreSQL server found; run scripts/install-dependencies")
    newest = max(found, key=lambda path: float(re.search(r"postgresql/([0-9.]+)/", path).group(1)))
    return os.path.dirname(newest)


def cluster_state(node):
    output = subprocess.run([f"{bin_dir()}/pg_controldata", node.data], capture_output=True, text=True, check=True)
    return output.stdout.split("Database cluster state:")[1].splitlines()[0].strip()


def major():
    """Of the server in bin_dir()."""
    said = subprocess.run([f"{bin_dir()}/postgres", "--version"], capture_output=True, text=True, check=True).stdout
    return int(re.search(r"\) (\d+)", said).group(1))


def temporary_directory():
    """A directory of its own for run_user(), with a short path: a Unix socket's is limited."""
    path = tempfile.mkdtemp(prefix="pgquorum-", dir=os.environ.get("PGQUORUM_TEST_DIRECTORY", "/tmp"))
    if run_user():
        shutil.chown(path, run_user())
    return path


class PlainPostgres:
    address = "127.0.0.1"
    launcher = ()  # first words of the server's command; they must also change the user

    def __init__(self, directory, port, programs=None):
        own_shared_memory()
        self.directory, self.port = directory, port
        self.programs = programs or bin_dir()
        self.data = os.path.join(directory, "data")
        self.process = None

    def dsn(self, **more):
        words = dict(host=self.address, port=self.port, user="postgres", dbname="postgres", connect_timeout=2)
        words.update(more)
        return " ".join(f"{key}={value}" for key, value in words.items())

    def connect(self, **more):
        return connect(self.dsn(**more))

    def _prepare(self):
        os.makedirs(self.directory, exist_ok=True)
        if run_user():
            shutil.chown(self.directory, run_user())

    def create(self, *options):
        self._prepare()
        run([f"{self.programs}/initdb", "-D", self.data, "-U", "postgres", "-A", "trust", "--no-sync",
             "--locale=C.UTF-8", *options])

    def clone(self, primary):
        self._prepare()
        run([f"{self.programs}/pg_basebackup", "-D", self.data, "-R", "-c", "fast", "-d", primary.dsn()])

    def start(self, *settings):
        command = [*self.launcher, f"{self.programs}/postgres", "-D", self.data, "-p", str(self.port)]
        command += ["-c", f"listen_addresses={self.address}"]
        command += ["-c", f"unix_socket_directories={self.directory}", "-c", "shared_buffers=16MB"]
        command += ["-c", "dynamic_shared_memory_type=mmap"]  # nothing stays in /dev/shm
        for setting in settings:
            command += ["-c", setting]
        with open(os.path.join(self.directory, "log"), "ab") as log:
            self.process = subprocess.Popen(
                command,
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment(),
                start_new_session=True,
                **({} if self.launcher else popen_user()),
            )
        wait_for(lambda: self.connect().closed == 0, f"PostgreSQL at port {self.port}")

    def pids(self):
        return working_in(self.data)

    def stop(self):
        if self.process is not None:
            self.process.send_signal(signal.SIGINT)
            self.process.wait()
            self.process = None

    def close(self):
        kill(self.pids)
        if self.process is not None:
            self.process.wait()
