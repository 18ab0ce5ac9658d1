"""`packages` is the directory with this tree's packages, and `site` a network of hosts for each Debian release."""

import re
from pathlib import Path

import pytest

from lab.backends.boxes import Shop
from lab.backends.systemd import Site, build_packages, output


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
    if report.failed and report.when == "call":
        site = item.funcargs["reader"].site if "reader" in item.funcargs else item.funcargs.get("site")
        site = item.funcargs.get("shop", site)
        report.sections += site.journals().items() if site else []


@pytest.fixture(scope="session")
def packages(tmp_path_factory):
    return build_packages(tmp_path_factory.mktemp("packages"))


@pytest.fixture(scope="session")
def deb(packages):
    (path,) = packages.glob("*_amd64.deb")
    return path


@pytest.fixture(scope="session")
def next_deb(deb, tmp_path_factory):
    """The same package as a later version. Its program has another build ID, so that the guard is replaced too."""
    directory = tmp_path_factory.mktemp("next")
    output("dpkg-deb", "--raw-extract", deb, directory / "root")
    control, program = directory / "root/DEBIAN/control", directory / "root/usr/bin/pgquorum"
    control.write_text(re.sub(r"(?m)^Version: .*", r"\g<0>+next", control.read_text()))
    build_id = bytes.fromhex(re.search(r"Build ID: (\w+)", output("readelf", "--notes", program))[1])
    program.write_bytes(program.read_bytes().replace(build_id, build_id[::-1]))
    output("dpkg-deb", "-Znone", "--build", directory / "root", directory / "next.deb")
    return directory / "next.deb"


@pytest.fixture(params=["bookworm", "trixie"])
def site(request):
    if request.param == "bookworm" and "VERSION_CODENAME=bookworm" not in Path("/etc/os-release").read_text():
        pytest.skip("packages for Debian 12 must be built on Debian 12")
    with Site(request.param) as opened:
        yield opened


@pytest.fixture
def shop(deb):
    with Shop(deb) as opened:
        yield opened
