"""`pgquorum reboot`: on hosts with systemd, and with a stand-in for systemctl on all others."""

import subprocess
import time
from pathlib import Path

from lab.backends.systemd import ENVIRONMENT, boot
from lab.processes import wait_for


def stand_in(node, exit_code=0):
    """The whole PATH for `reboot` on a host that shares this machine's systemd. Its systemctl only notes the call."""
    directory = Path(node.directory, "stand-in")
    node.cluster.make_directory(directory)
    script = directory / "systemctl"
    script.write_text(f'#!/bin/sh\necho "$@" >>{directory}/calls\nexit {exit_code}\n')
    script.chmod(0o755)
    return str(directory)


def calls(node):
    path = Path(node.directory, "stand-in", "calls")
    return path.read_text().splitlines() if path.exists() else []


def is_off(host):
    return host.unshare.poll() is not None


def switch_on(host):
    """A reboot ends a host's namespaces."""
    host.wait_off()
    boot([host])


def update_kernel(hosts):
    """Leaves the files with which an update asks for a reboot."""
    for host in hosts:
        host.run("touch /run/reboot-required; printf 'linux-image\\ndbus\\nlinux-image\\n' >/run/reboot-required.pkgs")


def set_window(host, in_hours=0):
    start, end = (time.strftime("%H:%M", time.gmtime(time.time() + (in_hours + shift) * 3600)) for shift in (-1, 1))
    host.run(f"pgquorum edit-config -s maintenance_window={start}-{end} --force")


def follow_reboots(hosts, count):
    """Switches each host on again when it has rebooted by itself. Returns them in that order."""
    order = []
    while len(order) < count:
        (host,) = wait_for(lambda: [host for host in hosts if is_off(host)], "the next reboot", 180)
        switch_on(host)
        order.append(host)
    return order


def reboot_all_at_once(hosts, meanwhile=lambda host: None):
    """Returns the hosts in the order of their reboots. Each stays off until `meanwhile` returns."""
    commands = {host: subprocess.Popen(host.shell("exec pgquorum reboot >reboot.log 2>&1"), stdin=subprocess.DEVNULL,
                                       env=ENVIRONMENT, start_new_session=True) for host in hosts}
    order = []

    def next_one():
        for host, command in commands.items():
            assert is_off(host) or command.poll() != 1, (host.directory / "upper/root/reboot.log").read_text()
        return [host for host in hosts if is_off(host)]

    while commands:
        host = wait_for(next_one, "the next reboot", 180)[0]
        commands.pop(host).wait()
        meanwhile(host)
        assert next_one() == [host], "two hosts are down at once"
        switch_on(host)
        order.append(host)
    wait_for(lambda: all(host.succeeds("pgquorum health may-stop") for host in hosts), "the end of the last turn", 180)
    return order
