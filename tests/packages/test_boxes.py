"""pgquorum-container.service as shipped, on boxes that follow docs/layouts/appliance.md.

test_ten_years.py is the long test.
"""

import re

from lab.backends.boxes import cut_power, page
from lab.backends.systemd import boot
from lab.features.boxes import application, wait_no_alarm, wait_whole
from lab.features.examples import DOCS
from lab.features.fuse_watchdog import FuseWatchdog
from lab.processes import wait_for


def agent(box):
    return box.run("pgrep --oldest --full '^/usr/bin/pgquorum run '", check=False).stdout.strip()


def mount_of_backups(box):
    """The unit that systemd makes of the page's fstab. The lab mounts the disks itself."""
    (fstab,) = re.findall(r"^PARTLABEL=.*?(?=```)", (DOCS / "layouts/appliance.md").read_text(), re.M | re.S)
    box.path("/tmp/fstab").write_text(fstab)
    box.run("mkdir /tmp/units; SYSTEMD_FSTAB=/tmp/fstab SYSTEMD_SYSFS_CHECK=0 "
            "/usr/lib/systemd/system-generators/systemd-fstab-generator /tmp/units /tmp/units /tmp/units")
    return box.text("cat /tmp/units/var-lib-pgbackrest.mount")


def test_unit(shop, next_deb):
    boxes = shop.hosts
    for box in boxes:
        box.watchdog = FuseWatchdog(f"{box.directory}/mock")
        shop.callback(box.watchdog.close)
    boot(boxes)
    first = wait_whole(boxes)
    assert not first.succeeds("touch /etc/file || touch /var/lib/file"), "the root is read-only"
    assert "pgquorum" not in first.text("systemd-analyze verify pgquorum-container.service")
    assert "Before=local-fs.target" in mount_of_backups(first), "tmpfiles.d gives the mounted partition its owner"
    assert (first.unit("Id"), first.unit("ActiveState")) == ("pgquorum-container.service", "active")
    assert [box for box in boxes if "timeout=" in box.watchdog.text] == [first]

    # Commands need no variables, and know that the secrets follow from PGQUORUM_SECRET.
    assert "PGQUORUM_SECRET" in first.run("pgquorum rotate --force", check=False).stdout
    first.run(page("Backups"))
    wait_whole(boxes)
    wait_no_alarm(boxes)

    app = application(shop)
    with app:
        assert app.sql("show wal_segment_size") == [("1MB",)]
        first = wait_whole(boxes)
        cut_power([first])
        boot([first])
        primary = wait_whole(boxes)
    standby = next(box for box in boxes if box is not primary)

    # The unit outlives an agent that ends in order, and replaces one that hangs.
    old = agent(standby)
    standby.run(f"kill {old}")
    wait_for(lambda: agent(standby) not in ("", old), "another agent")
    wait_whole(boxes)
    assert (standby.unit("ActiveState"), standby.unit("NRestarts")) == ("active", "0")
    standby.run(f"kill -STOP {agent(standby)}")
    wait_for(lambda: standby.unit("NRestarts") == "1", "systemd to replace the agent", 120)
    primary = wait_whole(boxes)
    assert [box.unit("NRestarts") for box in boxes if box is not standby] == ["0", "0"]

    # A box with a writable root upgrades its package, and its PostgreSQL keeps running.
    with app.undisturbed():
        standby.run("mount -o remount,bind,rw /")
        standby.put(next_deb)
        said = standby.text("apt-get -y install ./next.deb")
        assert "PostgreSQL kept running" in said, said
    wait_whole(boxes)

    # A primary hands over when its unit stops. Nothing of the unit stays, and the next start takes over the device.
    with app:
        primary.run("systemctl stop pgquorum; ! pgrep --uid postgres")
        assert primary.watchdog.text.endswith("V"), "the watchdog is disarmed"
    primary.run("umount /dev/watchdog; install -m 600 /dev/null /dev/watchdog; systemctl start pgquorum")
    assert primary.text("stat -c %U /dev/watchdog") == "postgres"
    wait_whole(boxes)

    standby.run("apt-get -y remove pgquorum; ! pgrep --uid postgres")
    assert standby.text("find /etc/systemd/system -type l -name 'pgquorum*'") == ""
