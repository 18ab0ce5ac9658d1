"""The boxes of docs/layouts/appliance.md: hosts with systemd that boot one read-only image. Each has 512 MB of
memory, two small disks that lose what was not synced when its power is cut, and a clock of its own. Needs root."""

import glob
import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

from lab.backends import cgroups
from lab.backends.namespaces import command, cut_power_of_disk
from lab.backends.systemd import HERE, Host, Site
from lab.features.examples import examples
from lab.processes import wait_for

MEMORY_MB = 512
DATA, BACKUPS = "/var/lib/pgquorum", "/var/lib/pgbackrest"
DISK_MB = {DATA: 1024, BACKUPS: 1024}
MKFS = {"ext4": ["mkfs.ext4", "-q", "-E", "nodiscard"], "xfs": ["mkfs.xfs", "-q", "-K"]}
FAKETIME = ("LD_PRELOAD=/usr/local/lib/real_timers.so:/usr/local/lib/libfaketimeMT.so.1 "
            "FAKETIME_TIMESTAMP_FILE=/srv/shared/{name}.clock "
            "FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1")
# What the lab adds to the image: a log that survives the cuts, and the clock. pgBackRest inherits no
# variables from the agent.
DROP_IN = f"""[Service]
StandardOutput=append:/srv/shared/%H.log
Environment={FAKETIME.format(name="%H")}
"""
PGBACKREST = f"""#!/bin/sh
read -r name </proc/sys/kernel/hostname
{FAKETIME.format(name="$name")} exec /usr/bin/pgbackrest "$@"
"""
# Debian's timers and the login services only cost time at each boot.
MASKED = "timers.target getty.target systemd-logind.service e2scrub_reap.service ldconfig.service"


def page(heading):
    (example,) = [example for example in examples("layouts/appliance.md") if example.heading == heading]
    return example.commands


class Box(Host):
    def __init__(self, site, number):
        super().__init__(site, number)
        self.image, self.watchdog, self.disks = site.box_image, None, {}
        self.log = site.shared / f"{self.name}.log"
        (self.directory / "meminfo").write_text(
            "".join(f"{key}: {MEMORY_MB << 10} kB\n" for key in ("MemTotal", "MemFree", "MemAvailable")))
        self.cgroup = cgroups.with_memory_controller(self.cgroup.parent) / self.cgroup.name
        self.memory = cgroups.Memory(f"{site.directory.name}-{self.name}", self.cgroup)
        self.set_clock(0)
        self.new_disks("xfs" if number % 2 == 0 else "ext4")

    def new_disks(self, system):
        """They are in memory. It is allocated here, so that it does not count as the box's."""
        for path, megabytes in DISK_MB.items():
            image = self.disks[path] = self.site.store / f"{self.cgroup.name}-{Path(path).name}"
            image.unlink(missing_ok=True)
            command("fallocate", "--length", f"{megabytes}M", image)
            command(*MKFS[system], image)

    def set_clock(self, offset):
        """In seconds from the machine's clock. The unit's processes follow within a second."""
        file = self.site.shared / f"{self.name}.clock"
        file.with_suffix(".new").write_text(f"{round(offset):+}\n")
        file.with_suffix(".new").rename(file)
        self.offset = offset

    def note(self, text):
        with open(self.log, "a", encoding="utf-8") as log:
            print(f"---- {time.strftime('%T')} {text}", file=log)

    def hardware(self):
        yield from (f"mount -o loop,noatime {image} .{path}" for path, image in self.disks.items())
        yield "mount -t tmpfs -o size=64M tmpfs tmp"
        yield f"mount --bind {self.directory}/meminfo proc/meminfo"
        yield f"mount --bind {self.site.names} etc/hosts"
        if self.watchdog:
            yield f"touch dev/watchdog; mount --bind {self.watchdog.path} dev/watchdog"
        yield "mount -o remount,bind,ro ."

    def power_on(self):
        """Returns when its disks are mounted."""
        for image in self.disks.values():  # otherwise `mount` would find the file system that was shut down
            wait_for(lambda: not command("losetup", "--associated", image), f"the kernel to release {image}")
        (self.directory / "hardware").write_text("\n".join(self.hardware()) + "\n")
        self.note(f"boot, with the clock at {time.strftime('%F %T', time.gmtime(time.time() + self.offset))}")
        self.limits = self.memory.prepare(MEMORY_MB)
        super().power_on()
        self.memory.apply(MEMORY_MB)
        wait_for(lambda: Path(f"/proc/{self.pid}/comm").read_text() == "systemd\n", f"systemd on {self}")

    def wait_off(self):
        super().wait_off()
        self.memory.remove()

    def disk_used_mb(self, path):
        disk = os.statvfs(self.path(path))
        return (disk.f_blocks - disk.f_bfree) * disk.f_frsize >> 20


def backing_file(path):
    device = os.stat(path).st_dev
    return Path(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file").read_text().strip())


def cut_power(boxes):
    """At one moment. They stop and fall silent first, so that no peer learns of a failed write or a closed socket."""
    for box in boxes:
        (box.cgroup / "cgroup.freeze").write_text("1")
    command("ip", "-batch", "-",
            input="".join(f"link set {box.site.network.port_of[box.address]} down\n" for box in boxes))
    for box in boxes:
        for path, image in box.disks.items():
            assert backing_file(box.path(path)).name == image.name, "this is not the box's own disk"
            cut_power_of_disk(box.path(path))
    for box in boxes:
        (box.cgroup / "cgroup.kill").write_text("1")
        box.note("power cut")
    for box in boxes:
        box.wait_off()


class Shop(Site):
    """Three boxes, switched off, whose image was built with the page's commands."""

    def __init__(self, deb):
        super().__init__("trixie", prefix="box", subnet="10.0.0")
        self.deb = deb

    def __enter__(self):
        super().__enter__()
        self.shared, self.names = self.directory / "shared", self.directory / "hosts"
        self.store = self.directory / "disks"
        try:
            command("mount", "--mkdir", "-t", "tmpfs", "-o", "size=7g", "tmpfs", self.store)
            self.callback(command, "umount", "--lazy", self.store)
            self.build_image()
            for number in (1, 2, 3):
                self.hosts.append(Box(self, number))
                self.callback(self.hosts[-1].power_off)
            self.publish()
            if os.environ.get("PGQUORUM_TEST_KEEP") == "1":
                self.callback(self.keep_logs)
        except BaseException:
            self.close()
            raise
        return self

    def build_image(self):
        builder = Host(self, 9)
        self.callback(builder.power_off)
        builder.power_on()
        builder.wait_booted()
        builder.put(self.deb)
        builder.run(page("Build the image"))
        self.password = builder.text("sed -n s/^POSTGRES_PASSWORD=//p /etc/pgquorum/container.env")

        (library,) = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        shutil.copy(library, builder.path("/usr/local/lib"))
        command("cc", "-shared", "-fPIC", "-o", self.directory / "real_timers.so", HERE / "real_timers.c")
        shutil.copy(self.directory / "real_timers.so", builder.path("/usr/local/lib"))
        builder.path("/usr/local/bin/pgbackrest").write_text(PGBACKREST)
        builder.path("/usr/local/bin/pgbackrest").chmod(0o755)
        builder.path("/etc/systemd/system/pgquorum-container.service.d").mkdir()
        builder.path("/etc/systemd/system/pgquorum-container.service.d/lab.conf").write_text(DROP_IN)
        builder.run(f"systemctl mask {MASKED}")
        builder.power_off()
        self.box_image = f"{builder.directory}/upper:{self.image}"

    def publish(self):
        """The names resolve to the boxes' present addresses."""
        self.names.write_text("127.0.0.1 localhost\n" + "".join(f"{box.address} {box.name}\n" for box in self.hosts))

    def keep_logs(self):
        kept = tempfile.mkdtemp(prefix="pgquorum-boxes-")
        for box in self.hosts:
            shutil.copy(box.log, kept)
        print(f"The logs are in {kept}")

    def journals(self):
        return {box.name: subprocess.getoutput(f"tail -n 120 {box.log}") for box in self.hosts}
