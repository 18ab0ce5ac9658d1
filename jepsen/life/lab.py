"""The hosts of the life profile: they come and go, mount repositories, have clocks, and a terminal for the owner."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from contextlib import contextmanager, suppress
from pathlib import Path

from jepsen.hosts.credentials import cheap_verifier
from jepsen.hosts.init import CLIENT_ROLE, InitHost
from jepsen.hosts.plain import Lab
from jepsen.life.places import PLACES
from lab import plain_postgres, processes, shape
from lab.backends import namespaces
from lab.backends.distant import DistantNetwork
from lab.cluster import PASSWORD
from lab.features.reboot import stand_in
from lab.processes import wait_for
from lab.sql import query
from lab.writer import CREATE

SITES = ("east", "west")
SITE_MODES = ("standby", "standby", "synchronous")  # to draw from
# The site of each database host, and the number of witnesses.
TOPOLOGIES = {
    "one": ([""], 0),
    "two": ([""] * 2, 0),
    "two-and-witness": ([""] * 2, 1),
    "three": ([""] * 3, 0),
    "five": ([""] * 5, 0),
    "one-site": (["east"] * 3, 0),
    "two-sites": (["east", "east", "west"], 1),
}
TABLE = "ledger"
LEFT = -1  # in place of an exit code: the owner has pressed Ctrl-C


class Terminal:
    """A command on a host. The owner answers each question with yes, or with its default."""

    def __init__(self, host, words):
        # Only a wrong clock is faked, and never for root: libfaketime's shared memory belongs to its first user.
        user = [*namespaces.as_owner(), *host.faked_clock()] if host.clock_offset else []
        self.output, self.errors = (tempfile.TemporaryFile(dir=host.directory) for _ in range(2))
        self.answered = 0
        self.process = subprocess.Popen(
            [*namespaces.inside(host.init, "mount", "net", "pid"), *user, *map(str, words)], bufsize=0,
            stdin=subprocess.PIPE, stdout=self.output, stderr=self.errors, env=processes.environment(),
            start_new_session=True)

    @staticmethod
    def read(file):
        return os.pread(file.fileno(), 1 << 20, 0).decode(errors="replace")

    def wait(self, silence, until=lambda _lines: False):
        """Whether it has ended. Returns earlier once `until` holds, after so many seconds without output, or after
        three times as many in all: a procedure that waits can print for minutes."""
        seen, since, deadline = None, time.monotonic(), time.monotonic() + 3 * silence
        while self.process.poll() is None:
            output = self.read(self.output)
            if output.endswith("]: ") and len(output) > self.answered:
                self.answered = len(output)
                with suppress(BrokenPipeError):
                    self.process.stdin.write(b"y\n" if output.endswith("[y/N]: ") else b"\n")
            lines = (output + self.read(self.errors)).count("\n")
            if lines != seen:
                seen, since = lines, time.monotonic()
            if until(lines) or time.monotonic() > min(since + silence, deadline):
                return False
            time.sleep(0.1)
        return True

    def result(self, silence):
        ended = self.wait(silence)
        while self.process.poll() is None:
            # Not nsenter itself: nobody would reap its child, and the host could never end.
            processes.send(processes.children(self.process.pid), signal.SIGKILL)
            time.sleep(0.1)
        with self.output, self.errors, self.process.stdin:
            code = self.process.returncode if ended else LEFT
            return subprocess.CompletedProcess(self.process.args, code, self.read(self.output), self.read(self.errors))


class LifeHost(InitHost):
    # The plan of a restore fetches WAL into the Raft directory.
    disk_sizes = {"data": 4 << 30, "raft": 512 << 20, "tables": 2 << 30}
    disk_names = tuple(disk_sizes)
    disk_reserve = None  # as `init` chooses it
    lacks_tablespace = False  # its disk is not mounted
    clock_offset = 0
    isolated = 0  # by so many faults
    site = ""

    def __init__(self, lab, name, address):
        super().__init__(lab, name, address)
        self.unmounted = set()  # places
        self.repository_disk = self.add_shared_disk(os.path.join(self.directory, "repositories"), 8 << 30)
        self.tables = os.path.join(self.disks["tables"], "in-use")  # is mounted as the tablespace
        self.below_mount_point = os.path.join(self.directory, "below-mount-point")
        self.snapshot = os.path.join(self.directory, "snapshot")
        for path in (os.path.join(self.directory, "mounts"), self.below_mount_point):
            lab.make_directory(path)

    def set_clock(self, seconds):
        self.clock_offset = seconds
        super().set_clock(seconds)

    def faked_clock(self):
        return [*super().faked_clock(), "NO_FAKE_STAT=1"]

    def start(self, agent=True):
        """What is written below an empty mount point stays on this host."""
        lines = [f"mount --bind {self.directory}/mounts {self.cluster.directory}/mounts"]
        lines += [self.mount_command(place) for place in self.cluster.places
                  if place.mounted_by(self) and place not in self.unmounted]
        lines.append(self.tablespace_command())
        script = Path(self.directory, "at-boot")
        script.write_text("\n".join([*lines, "" if agent else f"touch {self.no_agent}", ""]))
        super().start()
        if self.cluster.shaped:
            shape.limit_link(namespaces.inside(self.init, "net"))
        wait_for(lambda: not script.exists(), f"the boot of {self}")

    @staticmethod
    def mount_command(place):
        return f"install -d -o postgres -g postgres {place.path} && mount --bind {place.storage} {place.path}"

    def mount(self, place):
        self.unmounted.discard(place)
        if self.running() and place.mounted_by(self):
            self.execute("sh", "-c", self.mount_command(place), as_root=True)

    def unmount(self, place):
        self.unmounted.add(place)
        if self.running():
            self.execute("umount", "--lazy", place.path, as_root=True)

    def tablespace_command(self):
        source = self.below_mount_point if self.lacks_tablespace else self.tables
        return f"install -d -m 700 -o postgres -g postgres {source} && mount --bind {source} {self.cluster.tablespace}"

    def mount_tablespace(self):
        self.lacks_tablespace = False
        if self.running():
            self.execute("sh", "-c", self.tablespace_command(), as_root=True)

    def sync_disks(self):
        namespaces.command("sync", "--file-system", *map(self.inside, self.disks.values()))

    def take_snapshot(self):
        """Of the running host's disks and configuration, at one instant."""
        shutil.rmtree(self.snapshot, ignore_errors=True)
        os.mkdir(self.snapshot)
        self.sync_disks()
        with processes.thawing(self.freeze_all()):
            self.sync_disks()
            namespaces.command("cp", "-a", "disks", self.etc, self.snapshot, cwd=self.directory)

    def revert(self):
        """Leaves the host switched off."""
        self.cut_power()
        self.wait_unmounted()
        namespaces.command("cp", "-a", "--remove-destination", "disks", self.directory, cwd=self.snapshot)
        namespaces.command("cp", "-a", "--remove-destination", "etc", self.system_disk.path, cwd=self.snapshot)
        self.system_disk.sync()
        shutil.rmtree(self.snapshot)

    @contextmanager
    def agent_stopped(self):
        self.forbid_agent()
        if agent := self.agent():
            processes.send([agent], signal.SIGTERM)
        wait_for(lambda: not self.agent(), f"the end of the agent of {self}")
        yield
        self.allow_agent()

    def terminal(self, *words):
        # `reboot` must never reach this machine's systemd.
        user = [] if self.clock_offset else namespaces.as_owner()  # with a wrong clock, Terminal drops root
        harmless = [*user, "env", f"PATH={stand_in(self)}"] if "reboot" in words else []
        return Terminal(self, [*harmless, self.cluster.binary, "-c", self.config_path, *words])

    def pg_ctl(self, action):
        """With the program and the options of the last start. Returns whether it has succeeded."""
        program = Path(self.inside(self.data), "postmaster.opts").read_text(encoding="utf-8").split()[0]
        user = [] if self.clock_offset else namespaces.as_owner()
        words = [*user, str(Path(program).with_name("pg_ctl")), action, "-D", self.data, "-l", "/dev/null"]
        return Terminal(self, words).result(90).returncode == 0

    def ask(self, *words):
        """The result of a command that only reads."""
        return self.terminal(*words).result(30)

    def run_setup(self, words, **_):
        result = Terminal(self, words).result(150)
        result.stdout = result.stdout or json.dumps({"error": "no answer"})
        return result

    def enter(self, *words, timeout=120):
        """Boots, runs `init` or `join`, starts the agent and repeats the command. Returns its error, or None."""
        self.kill_all()
        self.start(agent=False)
        words += ("--site", self.site) if self.site else ()
        result = self.setup(*words, "--address", self.address)
        if result["code"] == 0:
            # A reset cannot move files out of a mount point (docs/reference/host.md, "What reset moves").
            for former in Path(self.inside(self.tables)).glob("reset-*"):
                shutil.rmtree(former)
            self.allow_agent()
            with suppress(processes.Timeout):
                wait_for(lambda: self.status("/patroni"), f"the agent of {self}", 20)
            result = self.setup(*words, "--address", self.address, f"--timeout={timeout}")
        return None if result["code"] == 0 else f"exit {result['code']}: {result.get('error')}"

    def erase(self):
        self.cut_power()
        self.new_disks()
        self.tables = os.path.join(self.disks["tables"], "in-use")
        self.remove_configuration()

    def dsn(self, **more):
        """The test's own sessions ignore the defaults that the owner gives the database."""
        options = r"'-c default_transaction_isolation=read\\ committed -c statement_timeout=20s'"
        return super().dsn(**{**more, "options": options})

    def ids(self):
        return self.value(f"select array_agg(id) from {TABLE}") or []


class LifeLab(Lab):
    """`hosts` are the members, and `nodes` those with a database. `made` also has the former and the spare hosts."""

    node_type = LifeHost
    own_address = f"{Lab.prefix}254"  # of the test, in the hosts' network

    def __init__(self, topology, repository, has_tablespace, bin_dir, ttl, shaped):
        """If it is `shaped`, it has the links and the distant bucket of tests/lab/shape.py."""
        self.places, self.place_type, self.minio = [], PLACES[repository], None
        self.shaped, self.network_type = shaped, DistantNetwork if shaped else namespaces.Network
        sites, witnesses = TOPOLOGIES[topology]
        super().__init__(size=len(sites) + witnesses, witness=witnesses, clocks=True, ttl=ttl)
        self.made, self.bin_dir = list(self.hosts), bin_dir
        for node, site in zip(self.nodes, sites):
            node.site = site
        self.site_mode = None  # that the owner wants of a second site
        self.has_tablespace, self.tablespace = has_tablespace, os.path.join(self.directory, "tablespace")
        for path in (os.path.join(self.directory, "mounts"), self.tablespace):
            self.make_directory(path)
        if shaped:
            self.minio = shape.DistantBucket(self)
            self.network.set_round_trip(shape.ROUND_TRIP)

    def secret_file(self, text):
        with tempfile.NamedTemporaryFile("w", prefix="secret-", dir=self.directory, delete=False) as file:
            file.write(f"{text}\n")
        self.give(file.name)
        return file.name

    def start(self, site_mode):
        """`site_mode` applies if there are two sites."""
        first, *others = self.hosts
        error = first.enter("init", "--ttl", self.ttl, "--ignore-callers")
        assert not error, f"init: {error}"
        role = first.superuser()
        query(first.dsn(user=role["username"], password=role["password"]), CREATE.format(table=TABLE),
              f"create role {CLIENT_ROLE} login superuser password '{cheap_verifier(PASSWORD)}'")
        for host in others:
            if host.site == SITES[1]:
                self.site_mode = site_mode
            error = self.join(host, first)
            assert not error, f"join of {host}: {error}"

    def join(self, host, member, timeout=120):
        """Returns the error, or None."""
        token = member.ask("token", "create", "--format=json", *["--witness"] * (host.verb == "witness"))
        if token.returncode:
            return token.stderr or "no token"
        mode = ["--site-mode", self.site_mode] if host.site and self.site_mode else []
        return host.enter("join", json.loads(token.stdout)["token"], *mode, timeout=timeout)

    def new_host(self, kind="n"):
        number = len(self.made) + 1
        self.made.append(LifeHost(self, f"{kind}{number}", f"{self.prefix}{number}"))
        return self.made[-1]

    def set_members(self, hosts):
        self.hosts = hosts
        self.nodes = [host for host in hosts if host.verb == "run"]
        self.witnesses = [host for host in hosts if host.verb == "witness"]

    def sites(self):
        return sorted({node.site for node in self.nodes} - {""})

    def remote(self, primary):
        """The database hosts in the other site. Of two hosts, each is a side of its own."""
        others = [node for node in self.nodes if node is not primary]
        return [node for node in others if node.site != primary.site or len(self.hosts) == 2]

    def may_vote(self, primary):
        return [host for host in self.hosts if self.site_mode != "standby" or host.site in ("", primary.site)]

    def reachable(self, hosts=None):
        return [host for host in self.hosts if host.running() and not host.isolated and host in (hosts or self.hosts)]

    def primaries(self):
        return [node for node in self.reachable(self.nodes) if node.status("/primary") == 200]

    def get(self, path):
        """The first answer of a member; empty if there is none."""
        for host in self.reachable():
            with suppress(OSError, ValueError):
                status, answer = host.rest(path, timeout=2)
                if status == 200 and answer.get("quorum", True) and not answer.get("waiting"):
                    return answer
        return {}

    def new_place(self, encrypted):
        place = self.place_type(self, f"backup{len(self.places) + 1}", encrypted)
        self.places.append(place)
        for host in self.made:
            host.mount(place)
        return place

    def place_in_use(self):
        settings = self.get("/cluster").get("backups") or {}
        place = next((place for place in self.places if place.repository == settings.get("repository")), None)
        if place:
            place.stanza = settings["stanza"]
        return place

    def close(self):
        """Leaves the run's namespaces ready for another lab."""
        self.hosts = self.made
        super().close()
        if self.shaped:
            self.minio.close()
            self.network.close()
        elif self.minio:
            self.minio.stop()
        for port in self.network.port_of.values():  # an unclosed socket keeps a dead host's port
            subprocess.run(["ip", "link", "del", port], stderr=subprocess.DEVNULL, check=False)
        namespaces.command("ip", "link", "del", "lab")
        namespaces.command("nft", "delete", "table", "bridge", "lab")
        for path in Path(self.directory).iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()


def versions():
    """PostgreSQL's programs by major version: the usual ones, and older ones to upgrade from if they are installed."""
    found = {plain_postgres.major(): plain_postgres.bin_dir()}
    for place in ("/usr/lib/postgresql/13/bin", f"{os.environ.get('PGQUORUM_TEST_VERSIONS', '/opt')}/pg13/bin"):
        if os.path.exists(f"{place}/postgres") and max(found) >= 15:
            found.setdefault(13, place)
    return found
