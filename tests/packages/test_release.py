"""scripts/release on a tag in a copy of this tree, and hosts that install from a web server on their own network."""

import contextlib
import functools
import hashlib
import http.server
import json
import os
import re
import shutil
import subprocess
import threading
from pathlib import Path

import pytest

from lab.backends.engine import Engine
from lab.backends.systemd import ROOT, SUBNET, Site, output, wait_streaming

pytestmark = pytest.mark.skipif("=bookworm" not in Path("/etc/os-release").read_text(), reason="needs Debian 12")
ADDRESS = (f"{SUBNET}.254", 8080)
URL = f"http://{ADDRESS[0]}:{ADDRESS[1]}/served"
VERSION = re.search(r"project\(pgquorum VERSION (\S+)", (ROOT / "CMakeLists.txt").read_text())[1]
LATER = "99.0.0"
OWNER, STRANGER = "Owner <owner@example.invalid>", "Stranger <stranger@example.invalid>"
DEB, RPM = f"releases/{VERSION}/pgquorum_{VERSION}_amd64.deb", f"releases/{VERSION}/pgquorum-{VERSION}-1.x86_64.rpm"
# Stands for scripts/package --output DIR [--arm64], and saves two builds.
REPACKAGE = r"""#!/bin/sh -e
cd "$(dirname "$0")"
if [ "$3" ]; then arch=arm64 machine=aarch64; else arch=amd64 machine=x86_64; fi
dpkg-deb --raw-extract {files}/*_$arch.deb $arch
sed -i 's/^Version: .*/Version: {new}/' $arch/DEBIAN/control
dpkg-deb -Znone --build $arch "$2"
printf '%s\n' 'Name: pgquorum' 'Version: {new}' 'Release: 1' 'Summary: later' 'License: none' %description %install \
  "install -D $PWD/$arch/usr/bin/pgquorum %buildroot/usr/bin/pgquorum" %files /usr/bin/pgquorum >spec
rpmbuild -bb --target $machine-linux -D "_topdir $PWD/rpm" -D "_dbpath $PWD/db" -D '__os_install_post %nil' spec
mv rpm/RPMS/$machine/*.rpm "$2"
"""


class Publisher:
    """A repository with the files of this working tree, and a keyring."""

    def __init__(self, directory):
        self.directory, self.clone = directory, directory / "clone"
        self.variables = {**os.environ, "GNUPGHOME": str(directory / "gnupg"), "GIT_CONFIG_GLOBAL": "/dev/null"}
        self.variables.pop("PACKAGER", None)
        (directory / "gnupg").mkdir(mode=0o700)
        listed = output("git", "-c", f"safe.directory={ROOT}", "ls-files", "-co", "--exclude-standard", cwd=ROOT)
        for name in listed.splitlines():
            if (ROOT / name).is_file():
                (self.clone / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(ROOT / name, self.clone / name)
        self.run("git", "init", "--quiet", "--initial-branch=main")
        self.run("git", "config", "user.name", "Owner")
        self.run("git", "config", "user.email", "owner@example.invalid")

    def run(self, *command):
        return output(*command, cwd=self.clone, env=self.variables)

    def tag(self, version):
        self.run("git", "add", "--all")
        self.run("git", "commit", "--quiet", "--message", version)
        self.run("git", "tag", "--annotate", "--message", version, f"v{version}")

    def release(self, directory, *words, key=OWNER):
        command = ["scripts/release", "--url", URL, "--key", key, "--output", directory, *words]
        return subprocess.run(command, cwd=self.clone, env=self.variables, text=True, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT)

    def sign_as_stranger(self, *words):
        self.run("gpg", "--quiet", "--yes", "--armor", "--local-user", STRANGER, *words)


@pytest.fixture(scope="module")
def publisher(tmp_path_factory):
    made = Publisher(tmp_path_factory.mktemp("publisher"))
    try:
        for name in (OWNER, STRANGER):
            made.run("gpg", "--quiet", "--batch", "--passphrase=", "--quick-generate-key", name, "rsa3072", "sign")
        made.tag(VERSION)
        yield made
    finally:
        made.run("gpgconf", "--kill", "all")


@pytest.fixture(scope="module")
def released(publisher):
    result = publisher.release(publisher.directory / "first", f"v{VERSION}")
    assert result.returncode == 0, result.stdout
    return publisher.directory / "first"


@pytest.fixture(scope="module")
def with_later(publisher, released):
    """That directory after one more release, which has the same program. The key comes from a file."""
    project, key = publisher.clone / "CMakeLists.txt", publisher.directory / "secret.asc"
    project.write_text(project.read_text().replace(f"VERSION {VERSION}", f"VERSION {LATER}"))
    (publisher.clone / "scripts/package").write_text(REPACKAGE.format(files=released / "releases" / VERSION, new=LATER))
    publisher.tag(LATER)
    key.write_text(publisher.run("gpg", "--armor", "--export-secret-keys", OWNER))
    directory = shutil.copytree(released, publisher.directory / "second")
    result = publisher.release(directory, f"v{LATER}", key=key)
    assert result.returncode == 0, result.stdout
    return directory


@pytest.fixture
def served(released, tmp_path):
    """A copy that the test may change."""
    return shutil.copytree(released, tmp_path / "served")


class Files(http.server.SimpleHTTPRequestHandler):
    def send_head(self):
        del self.headers["If-Modified-Since"]  # a test changes files within a second, and puts older ones back
        return super().send_head()


@contextlib.contextmanager
def web_server(served):
    with http.server.ThreadingHTTPServer(ADDRESS, functools.partial(Files, directory=served.parent)) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


def digests(directory):
    return {str(path.relative_to(directory)): hashlib.sha256(path.read_bytes()).hexdigest()
            for path in directory.rglob("*") if path.is_file()}


def unsigned_digest(path):
    """The header of an .rpm has the digest of its files, and not its signature."""
    if path.suffix == ".rpm":
        return re.fullmatch("[0-9a-f]{64}", output("rpm", "-qp", "--nosignature", "--qf=%{SHA256HEADER}", path))[0]
    return hashlib.sha256(path.read_bytes()).hexdigest()


def change_a_byte(path):
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


def replace(served, directory):
    shutil.rmtree(served)
    shutil.copytree(directory, served)


def refused_installation(host):
    result = host.run("sh install.sh --without-postgresql", check=False)
    assert result.returncode != 0 and not host.succeeds("command -v pgquorum"), result.stdout
    return result.stdout


def test_the_checks_of_the_security_policy(served):
    commands = re.search(r"## Checking a release\n.*?```sh\n(.*?)```", (ROOT / "SECURITY.md").read_text(), re.S)[1]
    shutil.copytree(served / "releases" / VERSION, served, dirs_exist_ok=True)
    said = output("sh", "-ec", commands, cwd=served, env={**os.environ, "GNUPGHOME": str(served.parent)})
    assert OWNER in said and set(re.findall(r"(\S+): OK", said)) == {
        f"pgquorum-{VERSION}-source.tar.gz", f"pgquorum-{VERSION}-manual.tar.gz",
        *(name for debian, machine in (("amd64", "x86_64"), ("arm64", "aarch64")) for name in (
            f"pgquorum_{VERSION}_{debian}.deb", f"pgquorum-{VERSION}-1.{machine}.rpm",
            f"pgquorum-{VERSION}-linux-{machine}.tar.gz", f"pgquorum-{VERSION}-{debian}.cdx.json"))}


@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_program_and_sbom(released, tmp_path, architecture):
    index = (released / f"dists/stable/main/binary-{architecture}/Packages").read_text()
    (deb,) = re.findall(r"^Filename: (.*)", index, re.M)
    assert output("dpkg-deb", "--field", released / deb, "Architecture") == architecture
    assert output("dpkg-deb", "--field", released / deb, "Maintainer") == OWNER
    output("dpkg-deb", "--extract", released / deb, tmp_path)
    program = (tmp_path / "usr/bin/pgquorum").read_bytes()
    sources = set(re.findall(rb"[\w./-]*src/[\w/]+\.[ch](?=\0)", program))
    assert b"./src/agent/agent.c" in sources and [path for path in sources if path.startswith(b"/")] == []
    assert not re.search("RPATH|RUNPATH", output("readelf", "--dynamic", tmp_path / "usr/bin/pgquorum"))

    sbom = json.loads((released / f"releases/{VERSION}/pgquorum-{VERSION}-{architecture}.cdx.json").read_text())
    assert sbom["metadata"]["component"]["hashes"][0]["content"] == hashlib.sha256(program).hexdigest()
    linked = re.findall(r"^(\S+) (\d\S+) \(", (tmp_path / "usr/share/doc/pgquorum/licenses/README").read_text(), re.M)
    versions = {component["name"]: component.get("version") for component in sbom["components"]}
    assert versions == {**dict(linked), "libc6": None, "libssl3": None, "libpq5": None}
    assert versions["raft"].startswith("0.22.1")


@pytest.mark.parametrize("debian", ["bookworm", "trixie"])
def test_apt(publisher, released, with_later, served, debian):
    with Site(debian) as site, web_server(served):
        (host,) = site.add(1)
        host.put(served / "install.sh")
        suite = served / "dists/stable"
        publisher.sign_as_stranger("--clearsign", "--output", suite / "InRelease", suite / "Release")
        assert "is not signed with this key" in refused_installation(host)
        assert host.text("find /etc/apt -name 'pgquorum*'") == ""

        replace(served, released)
        change_a_byte(served / DEB)
        assert "Hash Sum mismatch" in refused_installation(host)

        replace(served, released)
        assert f"pgquorum {VERSION} is installed" in host.text("umask 077; sh <install.sh")
        host.run("pgquorum init --stop-existing")
        wait_streaming([host])

        replace(served, with_later)
        publisher.sign_as_stranger("--clearsign", "--output", suite / "InRelease", suite / "Release")
        assert re.search("NO_PUBKEY|Missing key", host.run("apt-get -q update", check=False).stdout)
        assert LATER not in host.text("apt-cache madison pgquorum")

        replace(served, with_later)
        assert not re.search("^[WEN]: ", host.text("apt-get -q update"), re.M)
        assert re.findall(r"\| +(\S+) \|", host.text("apt-cache madison pgquorum")) == [LATER, VERSION]
        assert "PostgreSQL kept running" in host.text("apt-get -q -y upgrade")
        assert host.text("dpkg-query --show pgquorum").split() == ["pgquorum", LATER]


def provide_requirements(host, rpm):
    """On Debian, rpm knows no installed package. An empty one stands for those that pgquorum requires."""
    required = [line for line in output("rpm", "--query", "--requires", "--package", rpm).splitlines()
                if not line.startswith("rpmlib(")]
    host.path("/root/base.spec").write_text(
        "Name: base\nVersion: 1\nRelease: 1\nSummary: none\nLicense: none\n"
        + "".join(f"Provides: {name}\n" for name in required) + "%description\n%files\n")
    host.run("apt-get -q -y install libpq5; rpmbuild -bb base.spec; rpm --install rpmbuild/RPMS/*/base-*.rpm")


def test_dnf(publisher, released, with_later, served):
    """With Debian's dnf: no distribution that uses it is at hand."""
    with Site("dnf") as site, web_server(served):
        (host,) = site.add(1)
        provide_requirements(host, served / RPM)
        host.run("rm /usr/bin/apt-get")
        host.put(served / "install.sh")
        publisher.sign_as_stranger("--detach-sign", served / "repodata/repomd.xml")
        assert "repomd.xml GPG signature verification error" in refused_installation(host)

        replace(served, released)
        change_a_byte(served / RPM)
        assert "checksum doesn't match" in refused_installation(host)

        replace(served, released)
        assert f"pgquorum {VERSION} is installed" in host.text("sh install.sh")
        assert "RSA/SHA512" in host.text("rpm --query --info pgquorum")
        replace(served, with_later)
        host.run("sh install.sh")
        assert host.text("rpm --query pgquorum") == f"pgquorum-{LATER}-1.x86_64"
        offered = host.text("dnf -q --forcearch=aarch64 repoquery --queryformat='%{version} %{arch}' pgquorum")
        assert re.findall(r"(\S+) aarch64", offered) == [VERSION, LATER]


def test_a_later_release_keeps_the_earlier_one(released, with_later):
    assert digests(with_later / "releases" / VERSION) == digests(released / "releases" / VERSION)


def test_the_site_has_the_newest_manual(released, with_later):
    for directory, version in ((released, VERSION), (with_later, LATER)):
        assert f"<title>pgquorum {version}</title>" in (directory / "manual/index.html").read_text()


def test_a_new_address(publisher, served):
    assert publisher.release(served, "--url", "https://example.invalid/").returncode == 0
    assert "\nurl='https://example.invalid'\n" in (served / "install.sh").read_text()


def test_refusals_change_nothing(publisher, released, served):
    def refusal(*words, **options):
        before = digests(served)
        result = publisher.release(served, *words, **options)
        assert result.returncode == 1 and digests(served) == before, result.stdout
        return result.stdout

    publisher.run("git", "tag", "v0.0.1", f"v{VERSION}")
    assert f"its name must be v{VERSION}" in refusal("v0.0.1")
    assert "there is no tag main" in refusal("main")
    assert "never replaced" in refusal(f"v{VERSION}")
    assert "--url must be" in refusal("--url", "http://example.invalid/it's")
    assert "is not empty" in refusal("--output", served / "dists")
    assert "exactly one secret key" in refusal(key="example.invalid")
    assert "is not signed with the key" in refusal(key=STRANGER)
    shutil.copy(served / DEB, served / DEB.replace("pgquorum_", "added_"))
    assert "has changed since it was signed" in refusal()
    replace(served, released)
    change_a_byte(served / DEB)
    assert "has changed since it was signed" in refusal()


def test_a_second_build_gives_the_same_bytes(served, tmp_path):
    """As CONTRIBUTING.md prints it: in another directory, at another time, and with another umask and time zone."""
    commands = re.search(r"## Reproduce a release\n.*?```sh\n(.*?)```", (ROOT / "CONTRIBUTING.md").read_text(), re.S)[1]
    files, source = served / "releases" / VERSION, tmp_path / "elsewhere"
    source.mkdir()
    output("tar", "-C", source, "--strip-components=1", "-xf", files / f"pgquorum-{VERSION}-source.tar.gz")
    output("bash", "-ec", commands.replace("RELEASED.deb", str(served / DEB)), cwd=source, umask=0o077,
           env={**os.environ, "TZ": "Asia/Tokyo"})
    rebuilt = {path.name: unsigned_digest(path) for path in source.glob("build-packages/pgquorum*")}
    assert len(rebuilt) == 6 and rebuilt == {name: unsigned_digest(files / name) for name in rebuilt}


def test_image(released):
    with Engine() as machine:
        machine.configure_podman()
        machine.run("sh", "-ec", 'tar -C "$0" -c . | podman import - localhost/base', machine.image)
        machine.run(ROOT / "scripts/release-image", released, f"v{VERSION}", "docker-archive:image.tar:localhost/new",
                    "--pull-never", "--isolation=chroot", "--layers=false", "--build-arg=BASE=localhost/base")
        machine.run("podman", "load", "--input", "image.tar")
        assert machine.run("podman", "run", "--rm", "--pull=never", "--network=none", f"localhost/new:{VERSION}",
                           "pgquorum", "--version") == f"pgquorum {VERSION}"
