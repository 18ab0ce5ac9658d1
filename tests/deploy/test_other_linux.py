"""scripts/demo, scripts/package and scripts/test on a system that is not Debian, with Podman. The machine has no route
out, so Debian's image is a local one, in which the dependencies are installed already."""

import re

import pytest

from lab.backends.engine import Engine
from lab.backends.systemd import ROOT

pytestmark = pytest.mark.needs("podman", "dnsmasq")

BUILD_S = 3600


@pytest.fixture(scope="module")
def machine():
    with Engine("builder") as made:
        made.configure_podman()
        made.run("sh", "-ec", 'tar -C "$0" -c . | podman import - docker.io/library/debian:12', made.image)
        made.run("sh", "-ec", 'git -c safe.directory="$0" -C "$0" ls-files -z -c -o --exclude-standard |'
                 'tar -C "$0" --null -T - -c | tar -x --one-top-level=clone', ROOT)
        made.run("rm", "/etc/os-release")
        made.write("/etc/os-release", 'ID="rocky"\nVERSION_ID="9.5"\n')
        yield made


def test_without_an_engine_each_script_names_one(machine):
    machine.run("sh", "-ec", "mkdir bare; ln -s /usr/bin/* bare/; rm -f bare/podman bare/docker bare/apt; "
                "ln -s /bin/false bare/dnf")
    for script in ("demo", "package", "test"):
        result = machine.run("env", f"PATH={machine.directory}/bare", f"clone/scripts/{script}", check=False)
        assert result.returncode == 1 and "`sudo dnf install podman`" in result.stderr


def test_the_tests_print_their_command(machine):
    result = machine.run("clone/scripts/test", "unit", check=False)
    assert result.returncode == 1 and result.stdout.endswith("0 passed, 1 failed\n")
    assert re.search(r"podman run .* docker.io/library/debian:12 .* scripts/test unit'\n", result.stdout)


def test_the_packages(machine):
    said = machine.run("clone/scripts/package", limit=BUILD_S)
    assert sorted(re.findall(r"\.(deb|rpm|tar\.gz)$", said, re.M)) == ["deb", "rpm", "tar.gz"]
    machine.run("sh", "-ec", "cd clone/build-packages; sha256sum -c SHA256SUMS; dpkg-deb -x *.deb root; "
                "root/usr/bin/pgquorum --version")
    assert machine.run("sh", "-c", "ls -d clone/build*; podman ps -aq") == "clone/build-packages"


def listeners(machine):
    return {line.split()[3] for line in machine.run("ss", "-Hltn").splitlines()}


def test_the_demo(machine):
    assert "nothing runs" in machine.run("clone/scripts/demo", "--stop")
    before = listeners(machine)
    said = machine.run("clone/scripts/demo", limit=BUILD_S)
    uri = re.search(r"export APP='(.*)'", said)[1]
    ports = listeners(machine) - before
    assert len(ports) >= 9 and all(port.startswith("127.0.0.1:") for port in ports), ports

    machine.run("psql", uri, "-c", "create table kept as select 42")
    machine.run("clone/scripts/demo", "--power-off", "n1")
    machine.run("timeout", "120", "sh", "-c", 'until psql "$0" -c "insert into kept values (1)"; do sleep 1; done', uri)
    members = machine.run("clone/scripts/demo", "list", "-f", "tsv").splitlines()
    assert [row.split("\t")[1] for row in members if "\tLeader\t" in row] in (["n2"], ["n3"]), members
    machine.run("clone/scripts/demo", "--power-on", "n1")
    machine.run("timeout", "120", "sh", "-c", "until clone/scripts/demo health may-stop; do sleep 1; done")
    assert machine.run("psql", uri, "-Atc", "table kept").split() == ["42", "1"]
    assert "is in use" in machine.run("clone/scripts/demo", check=False).stderr

    machine.run("clone/scripts/demo", "--stop")
    assert machine.run("podman", "ps", "-aq") == "" and listeners(machine) == before
