"""Emulated Debian arm64 machines, each with its own kernel and disk, on the bridge of a Site. Needs root.

Emulated code runs tens of times slower, so the agents' timeouts would expire all the time, and the retries would add to
the load. The machines' clocks therefore all run SLOWDOWN times slower than real time: the device tree tells their
kernels that the timer ticks faster than it does.
"""

import base64
import shlex
import socket
import subprocess
import time
import uuid

from lab.backends.systemd import Commands, Site, output
from lab.processes import PATIENCE, wait_for

SHELL_PORT = 2000  # of lab.service in scripts/dev/debian-arm64-machine
LIMIT = 300  # seconds for a boot or a command
SLOWDOWN = 8
TIMER_HZ = 62_500_000
STARTED = time.time()
# The processor is that of a Raspberry Pi 4. Newer ones have pointer authentication, which is slow to emulate.
QEMU = ["qemu-system-aarch64", "-machine", "virt", "-cpu", f"cortex-a72,cntfrq={TIMER_HZ}", "-m", "1G", "-nodefaults",
        "-display", "none"]


def slow_clock():
    """The time that the running machines have."""
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(STARTED + (time.time() - STARTED) / SLOWDOWN))


class Machine(Commands):
    def __init__(self, site, number):
        self.name, self.address = f"{site.prefix}{number}", f"{site.subnet}.{number}"
        self.image, self.hardware_address = site.image, f"02:00:00:00:00:{number:02x}"
        self.disk = site.directory / f"{self.name}.disk"
        self.machine_id = uuid.uuid4().hex
        self.qemu = None
        output("cp", "--sparse=always", f"{self.image}/disk", self.disk)
        self.device_tree = site.directory / f"{self.name}.dtb"
        output(*QEMU, "-machine", f"dumpdtb={self.device_tree}")
        output("fdtput", "--type=u", self.device_tree, "/timer", "clock-frequency", str(TIMER_HZ * SLOWDOWN))
        output("ip", "tuntap", "add", self.name, "mode", "tap")
        output("ip", "link", "set", self.name, "master", "lab", "up")

    def __repr__(self):
        return self.name

    def power_on(self):
        """The console goes to the test's output."""
        self.qemu = subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", *QEMU, "-serial", "stdio",
             "-dtb", self.device_tree, "-rtc", f"base={slow_clock()}",
             "-kernel", f"{self.image}/kernel", "-initrd", f"{self.image}/initrd",
             # qemu translates a library again for each address at which it is mapped, hence norandmaps.
             "-append", f"quiet mitigations=off norandmaps systemd.hostname={self.name}"
                        f" systemd.machine_id={self.machine_id} systemd.setenv=ADDRESS={self.address}",
             "-drive", f"if=none,id=disk,format=raw,cache=unsafe,file={self.disk}",
             "-device", "virtio-blk-device,drive=disk",
             "-netdev", f"tap,id=lab,ifname={self.name},script=no,downscript=no",
             "-device", f"virtio-net-device,netdev=lab,mac={self.hardware_address}"],
            stdin=subprocess.DEVNULL)

    def running(self):
        return self.qemu is not None

    def wait_booted(self):
        wait_for(lambda: self.succeeds("systemctl is-active multi-user.target"), f"{self} to boot", LIMIT)

    def power_off(self):
        """As in a real power cut, what is only in the machine's page cache is lost."""
        if self.running():
            self.qemu.kill()
            self.qemu.wait()
            self.qemu = None

    def execute(self, command):
        script = f"(set -e; cd /root\n{command}\n) </dev/null; printf '\\n%s' $?; exit\n"
        with socket.create_connection((self.address, SHELL_PORT), LIMIT * PATIENCE) as shell:
            shell.sendall(script.encode())
            printed, _, status = shell.makefile(errors="replace").read().rpartition("\n")
        return subprocess.CompletedProcess(command, int(status), printed)

    def put(self, file):
        self.run(f"base64 --decode >{file.name} <<'.'\n{base64.encodebytes(file.read_bytes()).decode()}.")

    def sql(self, statement):
        """Debian's /usr/bin/psql is a Perl program, which takes seconds here."""
        return self.text(f"cd /; sudo -u postgres /usr/lib/postgresql/*/bin/psql -XAtq -c {shlex.quote(statement)}")


def arm64_site():
    return Site("arm64-machine", host_type=Machine)
