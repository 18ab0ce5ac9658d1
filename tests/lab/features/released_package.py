"""A .deb that stands for an earlier release's."""

import re

from lab.backends.systemd import output
from lab.features import releases


def released_deb(deb, release, directory):
    """This tree's package with that release's program and version, and without the check for older members."""
    root, made = directory / f"root-{release}", directory / f"released-{release}.deb"
    output("dpkg-deb", "--raw-extract", deb, root)
    output("strip", "-o", root / "usr/bin/pgquorum", releases.build(release))
    (root / "DEBIAN/preinst").unlink()
    control = root / "DEBIAN/control"
    control.write_text(re.sub(r"(?m)^Version: .*", f"Version: {release}", control.read_text()))
    output("dpkg-deb", "-Znone", "--build", root, made)
    return made
