"""Processes of a node, found by what they are (environment mark, working directory, descent), never by
name: other clusters and other servers of the machine must not be touched."""

import contextlib
import codecs
import ctypes
import functools
import os
import pty
import pwd
import select
import signal
import subprocess
import time

MARK = "CLUSTER_TEST_NODE"  # environment variable that every process of a node inherits
PATIENCE = float(os.environ.get("PGQUORUM_TEST_PATIENCE", "1"))  # e.g. 4 for sanitizer builds
POLL = 0.03  # the fewest seconds between two checks of a condition
SLOWEST_POLL = 0.3  # a costly check, such as a login or a command, is repeated less often


class Timeout(AssertionError):
    pass


def wait_for(condition, what, limit=60.0):
    """Poll until condition() is true and return its value. Errors of a server that is not there yet count
    as false. The limit is only there to end a hopeless test: nothing is judged by time."""
    import psycopg2

    deadline = time.monotonic() + limit * PATIENCE
    while True:
        begun = time.monotonic()
        try:
            value = condition()
            if value:
                return value
            problem = repr(value)
        except (OSError, psycopg2.Error, ValueError, KeyError, IndexError) as error:
            problem = f"{type(error).__name__}: {error}"
        if time.monotonic() > deadline:
            raise Timeout(f"waited {limit * PATIENCE:.0f} s for: {what}; last: {problem}")
        time.sleep(max(POLL, min(SLOWEST_POLL, 8 * (time.monotonic() - begun))))


def run_user():
    """PostgreSQL refuses root: everything then runs as the user of Debian's package."""
    return "postgres" if os.geteuid() == 0 else None


def popen_user():
    """Arguments for subprocess that make the child run as run_user()."""
    user = run_user()
    if user is None:
        return {}
    entry = pwd.getpwnam(user)
    return {"user": entry.pw_uid, "group": entry.pw_gid, "extra_groups": os.getgrouplist(user, entry.pw_gid)}


@functools.cache
def own_shared_memory():
    """Call before the first server is started. A killed postmaster leaves a System V shared memory segment,
    which only a next start in the same directory removes, and Linux has 4096 of them: a thousand tests later
    no server starts any more. In a namespace of ours the kernel removes them when the last process ends.
    Only root may make one; others keep the machine's."""
    if os.geteuid() == 0:
        clone_newipc = 0x08000000  # unshare(2); os.unshare() came with Python 3.12
        ctypes.CDLL(None).unshare(clone_newipc)


def environment(**more):
    """A small environment that does not depend on who runs the tests."""
    env = {"PATH": "/usr/local/bin:/usr/bin:/bin", "LANG": "C.UTF-8", "TZ": "UTC"}
    if programs := os.environ.get("PGQUORUM_TEST_PATH"):
        env["PATH"] = f"{programs}:{env['PATH']}"
    for name in ("ASAN_OPTIONS", "UBSAN_OPTIONS", "LSAN_OPTIONS"):
        if name in os.environ:
            env[name] = os.environ[name]
    env.update(more)
    return env


def preload(directory, name, source):
    """Compiles C functions that replace those of the C library, and returns the variables that load them."""
    library = os.path.join(directory, f"{name}.so")
    compiler = ["cc", "-shared", "-fPIC", "-D_GNU_SOURCE", "-o", library, "-x", "c", "-"]
    subprocess.run(compiler, input=source, text=True, check=True)
    os.chmod(library, 0o755)
    return {"LD_PRELOAD": library, "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"}


def run(command, check=True, limit=120.0, env=None, as_root=False, **kwargs):
    """Run to the end as run_user(), or as the caller with `as_root`; output captured as text."""
    result = subprocess.run(
        [str(c) for c in command],
        stdin=kwargs.pop("stdin", subprocess.DEVNULL if "input" not in kwargs else None),
        stdout=subprocess.PIPE,
        stderr=kwargs.pop("stderr", subprocess.PIPE),
        text=True,
        timeout=limit * PATIENCE,
        env=env or environment(),
        start_new_session=True,
        **({} if as_root else popen_user()),
        **kwargs,
    )
    if check and result.returncode != 0:
        raise AssertionError(f"{command} ended with {result.returncode}: {result.stdout}{result.stderr or ''}")
    return result


def on_terminal(command, answers, **more):
    """Types each answer once its question has appeared. An answer may be a function of the screen so far. Returns the
    exit code and the screen."""
    master, slave = pty.openpty()
    process = subprocess.Popen(command, stdin=slave, stdout=slave, stderr=slave, env=environment(), **more)
    os.close(slave)
    screen, pending = "", list(answers.items())
    decoder = codecs.getincrementaldecoder("utf-8")()  # a read can end within a character
    with open(master, "r+b", buffering=0) as terminal:
        while select.select([terminal], [], [], 120 * PATIENCE)[0]:
            try:
                screen += decoder.decode(terminal.read(4096))
            except OSError:
                break
            if pending and pending[0][0] in screen:
                answer = pending.pop(0)[1]
                terminal.write(f"{answer(screen) if callable(answer) else answer}\n".encode())
    return process.wait(10 * PATIENCE), screen


def _read(path):
    with open(path, "rb") as file:
        return file.read()


def state(pid):
    """One letter as in ps; None when there is no such process or only its zombie."""
    try:
        letter = _read(f"/proc/{pid}/stat").rsplit(b")", 1)[1].split()[0].decode()
    except (OSError, IndexError):
        return None
    return None if letter in "ZX" else letter


def alive(pid):
    return state(pid) is not None


def parent(pid):
    try:
        return int(_read(f"/proc/{pid}/stat").rsplit(b")", 1)[1].split()[1])
    except (OSError, IndexError):
        return None


def all_pids():
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def children(pid):
    return [p for p in all_pids() if parent(p) == pid and alive(p)]


def with_descendants(pids):
    parents = {pid: parent(pid) for pid in all_pids()}
    found = set(pids)
    while more := {pid for pid, above in parents.items() if above in found and alive(pid)} - found:
        found |= more
    return sorted(found)


def with_mark(value):
    """Processes that were started with MARK=value in their environment, and those forked from them."""
    wanted = f"{MARK}={value}".encode()
    found = []
    for pid in all_pids():
        try:
            if wanted in _read(f"/proc/{pid}/environ").split(b"\0") and alive(pid):
                found.append(pid)
        except OSError:
            pass
    return found


def working_in(directory):
    """Processes whose working directory is `directory`: PostgreSQL's, for a data directory."""
    directory = os.path.realpath(directory)
    found = []
    for pid in all_pids():
        try:
            if os.readlink(f"/proc/{pid}/cwd") == directory and alive(pid):
                found.append(pid)
        except OSError:
            pass
    return found


def using(directory):
    """The command lines of the processes that have a file or their working directory below `directory`, by pid."""
    found = {}
    for pid in all_pids():
        try:
            links = [f"/proc/{pid}/cwd", *(f"/proc/{pid}/fd/{fd}" for fd in os.listdir(f"/proc/{pid}/fd"))]
            if any(f"{os.readlink(link)}/".startswith(f"{directory}/") for link in links if os.path.islink(link)):
                found[pid] = _read(f"/proc/{pid}/cmdline").replace(b"\0", b" ").decode(errors="replace")
        except OSError:
            pass
    return found


def send(pids, number):
    for pid in pids:
        try:
            os.kill(pid, number)
        except ProcessLookupError:
            pass


def send_until_quiet(find, number, done):
    """Signal all that find() names, again and again until none is left for which done(pid) is false: a
    process may fork while the list is being made."""
    deadline = time.monotonic() + 30 * PATIENCE
    touched = set()
    while True:
        left = [pid for pid in find() if not done(pid)]
        if not left:
            return touched
        send(left, number)
        touched.update(left)
        if time.monotonic() > deadline:
            raise Timeout(f"processes {left} do not take signal {number}")
        time.sleep(0.002)


def freeze(find):
    """SIGSTOP; returns the pids, for thaw(). A process in an uninterruptible wait cannot show that it is
    stopped: a parent in vfork() waits like that for a child that was stopped before its exec. It runs no
    code of its own, and with the signal pending it will run none when the wait ends."""
    asked = set()

    def quiet(pid):
        if state(pid) in ("T", "t", None) or (state(pid) == "D" and pid in asked):
            return True
        asked.add(pid)
        return False

    return send_until_quiet(find, signal.SIGSTOP, quiet)


def thaw(pids):
    send(pids, signal.SIGCONT)


@contextlib.contextmanager
def thawing(pids):
    """These frozen processes run again after the block."""
    try:
        yield pids
    finally:
        thaw(pids)


def kill(find):
    """SIGKILL to all at once: stopped first, so that none sees another die."""
    freeze(find)
    return send_until_quiet(find, signal.SIGKILL, lambda pid: not alive(pid))
