"""The lab's own world: the run and all its hosts live in network, mount and process namespaces of their own.

When the run ends, however it ends, the kernel takes everything in them away: processes, addresses, mounts, files in
memory. So there is nothing left of a run that crashed, and two runs cannot meet.
"""

import ctypes
import fcntl
import ipaddress
import itertools
import os
import socket
import subprocess
import time

from lab.processes import run_user

INSIDE = "PGQUORUM_JEPSEN_INSIDE"
CABLE = os.path.join(os.path.dirname(os.path.realpath(__file__)), "cable")
STORE = "/mnt"  # everything of the hosts, in memory; short, since paths of sockets are limited


def command(*words, **more):
    """Run a tool to its end; RuntimeError with its words when it fails."""
    result = subprocess.run([str(word) for word in words], capture_output=True, text=True, timeout=120, **more)
    if result.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, words))}: {result.stderr.strip() or result.returncode}")
    return result.stdout


def missing():
    """Why no lab can be made here; None when it can."""
    if os.geteuid() != 0:
        return "needs root"
    if os.path.realpath(__file__).startswith(STORE + "/"):
        return f"this program is below {STORE}, which the hosts cover with their files: move it elsewhere"
    probe = (
        "mount -t tmpfs none /mnt && ip link add lab0 type bridge && ip link add lab1 type veth peer name lab2 && "
        "nft add table bridge t && nft add chain bridge t c '{ type filter hook forward priority 0; }'"
    )
    try:
        command("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", probe)
    except (OSError, RuntimeError) as error:
        return f"no namespaces with a bridge here: {error}"
    return None


def enter(arguments):
    """Start this program again inside; returns only there."""
    if os.environ.get(INSIDE) == "1" and os.getpid() == 1:
        del os.environ[INSIDE]
        command("mount", "-t", "tmpfs", "-o", "mode=755,size=90%", "none", STORE)
        command("ip", "link", "set", "lo", "up")
        return
    os.environ[INSIDE] = "1"
    os.environ[KEEPER] = str(start_keeper())
    # A process that the end of its parent does not reach would keep the namespaces: the kernel tells it.
    words = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", *arguments]
    os.execvp(words[0], words)


# ---- a disk that hangs ----
#
# Whoever touches a frozen file system waits in the kernel, where SIGKILL does not reach: a run that died before it thawed
# one would never go away. So a process outside of the run's namespaces freezes and thaws.

KEEPER = "PGQUORUM_JEPSEN_KEEPER"  # number of the socket to it
FIFREEZE, FITHAW = 0xC0045877, 0xC0045878


def start_keeper():
    """Returns the descriptor for freeze()."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    if os.fork() != 0:
        theirs.close()
        os.set_inheritable(ours.fileno(), True)
        return ours.detach()
    ours.close()
    os.setsid()
    nothing = os.open("/dev/null", os.O_RDWR)
    for fd in range(3):
        os.dup2(nothing, fd)
    while True:
        message, fds, _, _ = socket.recv_fds(theirs, 64, 8)
        if not fds:
            os._exit(0)  # the run has ended
        answer = hang(fds, *map(float, message.split()))
        for fd in fds:
            os.close(fd)
        try:
            theirs.send(answer.encode())
        except OSError:
            os._exit(0)


def hang(fds, seconds, stretch, breath):
    """These file systems hang for stretches of time, with breaths between them."""
    end, frozen = time.monotonic() + seconds, []
    try:
        while time.monotonic() < end:
            for fd in fds:
                fcntl.ioctl(fd, FIFREEZE, 0)
                frozen.append(fd)
            time.sleep(stretch)
            while frozen:
                fcntl.ioctl(frozen.pop(), FITHAW, 0)
            time.sleep(breath)
    except OSError as error:
        for fd in frozen:
            fcntl.ioctl(fd, FITHAW, 0)
        return str(error)
    return "thawed"


def freeze(paths, seconds, stretch=None, breath=0):
    """The file systems of `paths` hang for so long, or in stretches. Returns at once; wait_thawed() waits."""
    fds = [os.open(path, os.O_RDONLY | os.O_DIRECTORY) for path in paths]
    with socket.socket(fileno=os.dup(int(os.environ[KEEPER]))) as keeper:
        socket.send_fds(keeper, [f"{seconds} {stretch or seconds} {breath}".encode()], fds)
    for fd in fds:
        os.close(fd)


def wait_thawed():
    with socket.socket(fileno=os.dup(int(os.environ[KEEPER]))) as keeper:
        return keeper.recv(64).decode()


# ---- hosts ----


def host_command(script, *arguments):
    """A command whose first process is the first of a new host: when that ends, so does the whole host."""
    words = ["unshare", "--net", "--mount", "--pid", "--ipc", "--fork", "--kill-child", "--mount-proc"]
    return words + ["sh", script, *arguments]


def inside(pid, *kinds):
    """A command's first words: it runs in those namespaces of that process."""
    return ["nsenter", f"--target={pid}", *(f"--{kind}" for kind in kinds)]


def enter_network(pid):
    """Moves the calling thread into the network namespace of that process."""
    with open(f"/proc/{pid}/ns/net", "rb") as namespace:
        assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0


def as_owner(*capabilities):
    """A command's first words: it runs as the owner of the data, with those capabilities."""
    granted = ",+".join(["-all", *capabilities])
    return ["setpriv", f"--reuid={run_user()}", f"--regid={run_user()}", "--init-groups", f"--inh-caps={granted}", f"--ambient-caps={granted}"]


def has_address(pid, address):
    """Whether the network namespace of that process has the address. From /proc, which is cheap enough to poll."""
    ip = ipaddress.ip_interface(address).ip
    table, entry = ("fib_trie", f"-- {ip}\n") if ip.version == 4 else ("if_inet6", ip.packed.hex())
    with open(f"/proc/{pid}/net/{table}", encoding="ascii") as file:
        return entry in file.read()


def pid_namespace(pid):
    try:
        return os.readlink(f"/proc/{pid}/ns/pid")
    except OSError:
        return None


class Network:
    """A bridge with a port for each host, and which of them cannot reach which. The run itself is on it, too."""

    PREFIX = "192.0.2."  # for documentation and tests: routed nowhere
    RULES = """
table bridge lab {
  set cut { type ipv4_addr . ipv4_addr; }
  set lossy { type ipv4_addr; }
  chain forward {
    type filter hook forward priority 0
    ip saddr . ip daddr @cut drop
    ip saddr @lossy numgen random mod 100 < 20 drop
    ip daddr @lossy numgen random mod 100 < 20 drop
  }
  chain input { type filter hook input priority 0; ip saddr . ip daddr @cut drop; }
  chain output { type filter hook output priority 0; ip saddr . ip daddr @cut drop; }
}
"""

    def __init__(self, prefix=PREFIX):
        self.prefix, self.numbers = prefix, itertools.count(1)  # for hosts that take any address
        self.port_of = {}  # by address
        self.cuts = {}  # who cut them: set of (from, to)
        self.cables = {}  # by address: the process of a long one
        # Without its own, a bridge has the lowest address of its ports, and the hosts' ARP entries break when that leaves.
        command("ip", "link", "add", "lab", "address", "02:00:00:00:00:fe", "type", "bridge", "forward_delay", "0")
        command("ip", "address", "add", f"{prefix}254/24", "dev", "lab")
        command("ip", "link", "set", "lab", "up")
        command("nft", "-f", "-", input=self.RULES)

    def connect(self, pid, address):
        """Give the host of which `pid` is a process its link."""
        # Unclosed sockets keep the namespace from before a reboot alive, and it would reset the new one's connections.
        if address in self.port_of:
            subprocess.run(["ip", "link", "del", self.port_of[address]], stderr=subprocess.DEVNULL, check=False)
        port = self.port_of[address] = f"port{pid}"
        # The same hardware address after each boot, as with a real card: nobody's table of neighbours grows stale.
        hardware = "02:00:00:00:00:%02x" % int(address.rsplit(".", 1)[1])
        command("ip", "link", "add", port, "master", "lab", "up", "type", "veth", "peer", "eth0", "address", hardware, "netns", pid)
        command(*inside(pid, "net"), "ip", "-batch", "-", input=f"link set lo up\nlink set eth0 up\naddress add {address}/24 dev eth0\n")
        return hardware

    def cut(self, owner, pairs):
        """Drop what goes from a to b, for each (a, b); replaces what `owner` had cut before, all at one instant."""
        self.cuts[owner] = set(pairs)
        every = set().union(*self.cuts.values())
        rules = "flush set bridge lab cut\n"
        if every:
            rules += "add element bridge lab cut { %s }\n" % ", ".join(f"{a} . {b}" for a, b in sorted(every))
        command("nft", "-f", "-", input=rules)

    def heal(self, owner):
        self.cut(owner, ())

    def lose(self, addresses):
        """A fifth of the packets between these hosts and the others, each way."""
        elements = f"add element bridge lab lossy {{ {', '.join(addresses)} }}\n" if addresses else ""
        command("nft", "-f", "-", input="flush set bridge lab lossy\n" + elements)

    def slow(self, address, rate):
        """What this host receives comes at `rate` at most, e.g. "1mbit"; None ends it."""
        port = self.port_of[address]
        if rate is None:
            command("tc", "qdisc", "del", "dev", port, "root")
        else:
            command("tc", "qdisc", "replace", "dev", port, "root", "tbf", "rate", rate, "burst", "16k", "latency", "400ms")

    def lengthen(self, address, seconds):
        """What this host sends and receives takes `seconds` more, give or take a half."""
        far = "far" + address.rsplit(".", 1)[1]
        words = [CABLE, f"{far}a", f"{far}b", str(seconds)]
        self.cables[address] = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.cables[address].stdout.readline()
        command("ip", "link", "add", far, "type", "bridge", "forward_delay", "0")
        command("ip", "link", "set", far, "up")
        for device, bridge in ((f"{far}a", far), (f"{far}b", "lab"), (self.port_of[address], far)):
            command("ip", "link", "set", device, "master", bridge, "up")

    def shorten(self, address):
        try:
            command("ip", "link", "set", self.port_of[address], "master", "lab")
        except RuntimeError:
            pass  # the host is down, and its port with it
        self.cables.pop(address).communicate()
        command("ip", "link", "del", "far" + address.rsplit(".", 1)[1])


FS_SHUTDOWN = 0x8004587D  # _IOR('X', 125, __u32)
NO_LOG_FLUSH = 2


def cut_power_of_disk(path):
    """What was not synced is lost, as when the power of the disk goes. `path` is on that file system."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        flag = ctypes.c_uint32(NO_LOG_FLUSH)
        if ctypes.CDLL(None, use_errno=True).ioctl(fd, ctypes.c_ulong(FS_SHUTDOWN), ctypes.byref(flag)) != 0:
            raise OSError(ctypes.get_errno(), "cannot shut the file system down")
    finally:
        os.close(fd)
