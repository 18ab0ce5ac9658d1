"""The .deb and the tarball of the program in build/. tests/packages installs them, and checks the other packages."""

import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = ROOT / "build/src/pgquorum"


def output(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def numbers(version):
    return tuple(int(part) for part in re.findall(r"\d+", version))


def test_contents(tmp_path):
    output(ROOT / "scripts/package", "--build", ROOT / "build", "--output", tmp_path, "deb", "tar")
    assert output("sha256sum", "--check", "SHA256SUMS", cwd=tmp_path).count(": OK") == 2
    (deb,), (tarball,) = tmp_path.glob("*.deb"), tmp_path.glob("*.tar.gz")
    output("dpkg-deb", "--extract", deb, tmp_path)
    output("tar", "-C", tmp_path, "-xf", tarball)
    version = re.search(r"^## (\d\S+)", (ROOT / "CHANGELOG.md").read_text(), re.M)[1]
    assert output("dpkg-deb", "--field", deb, "Version") == f"{version}\n"
    for files, prefix in ((tmp_path / "usr", "/usr"), (tarball.with_name(tarball.name[:-7]), "/usr/local")):
        assert output(files / "bin/pgquorum", "--version") == f"pgquorum {version}\n"
        assert f"\nExecStart={prefix}/bin/pgquorum run " in (files / "lib/systemd/system/pgquorum.service").read_text()
        unit = (files / "lib/systemd/system/pgquorum-container.service").read_text()
        assert f"\nExecStart={prefix}/bin/pgquorum container\n" in unit
        doc = files / "share/doc/pgquorum"
        for path in (files / "share/man/man1/pgquorum.1.gz", files / "share/bash-completion/completions/pgquorum",
                     doc / "conf/pgquorum.yml", doc / "docs/start/install.md", doc / "LICENSE",
                     doc / "licenses/LGPL-3"):
            assert path.stat().st_size > 0
        assert "with linking exception" in (doc / "licenses/raft.copyright").read_text()

    # A library that is newly linked in must get its licence in scripts/package.
    link = output("ninja", "-C", ROOT / "build", "-t", "commands", "-s", "src/pgquorum")
    archives = re.findall(r"/usr/lib/\S+\.a\b", link)
    assert "libmnl.a" in link and "LGPL-2.1" in (doc / "licenses/libmnl.copyright").read_text()
    owners = {line.split(":")[0] for line in output("dpkg-query", "--search", *archives).splitlines()}
    assert owners and owners <= set(re.findall(r"\((\S+)\): ", (doc / "licenses/README").read_text()))


@pytest.mark.skipif("=bookworm" not in Path("/etc/os-release").read_text(), reason="needs a build on Debian 12")
def test_needs_only_what_rhel_9_and_ubuntu_22_04_have():
    needed = set(re.findall(r"\(NEEDED\).*\[(.*)\]", output("readelf", "--dynamic", PROGRAM)))
    assert {name for name in needed if not name.startswith("ld-linux")} - {"libm.so.6"} == {
        "libc.so.6", "libssl.so.3", "libcrypto.so.3", "libpq.so.5"}

    newest = {"GLIBC": (2, 34), "OPENSSL": (3, 0, 0)}
    versions = re.findall(r"Name: ([A-Z]+)_(\S+)", output("readelf", "--version-info", PROGRAM))
    assert {library for library, _ in versions} == set(newest)
    assert [(library, version) for library, version in versions if not () < numbers(version) <= newest[library]] == []

    # libpq has no symbol versions, but Debian records the release that introduced each function. RHEL 9 has 13.
    since = dict(re.findall(r"^ (\w+)@Base (\d+)", output("dpkg-query", "--control-show", "libpq5", "symbols"), re.M))
    used = set(output("nm", "--dynamic", "--undefined-only", "--just-symbols", PROGRAM).split()) & set(since)
    assert used and [name for name in used if int(since[name]) > 13] == []


def test_both_units_have_the_same_limits_and_restrictions():
    def shared(name):
        lines = [line for line in (ROOT / "conf" / name).read_text().splitlines() if line and line[0] != "#"]
        return lines[lines.index("LimitMEMLOCK=64M"):lines.index("[Install]")]

    assert shared("pgquorum-container.service") == shared("pgquorum.service")
