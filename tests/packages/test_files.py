"""What the distributions' own tools say about the packages."""

import subprocess

from lab.backends.systemd import ROOT, output


def lintian_errors(deb):
    result = subprocess.run(["lintian", "--allow-root", "--fail-on=error", deb], capture_output=True, text=True)
    return result.returncode, [line for line in result.stdout.splitlines() if line.startswith("E:")]


def test_lintian(deb):
    assert lintian_errors(deb) == (0, [])


def test_rpm_has_the_files_of_the_deb(packages, deb):
    (rpm,) = packages.glob("*.x86_64.rpm")
    in_deb = {line.split()[-1][1:] for line in output("dpkg-deb", "--contents", deb).splitlines() if line[0] == "-"}
    in_rpm = set(output("rpm", "--query", "--list", "--package", rpm).splitlines())
    assert {path.rsplit("/", 2)[1] + "/" + path.rsplit("/", 1)[1] for path in in_deb - in_rpm} == {
        "pgquorum/copyright", "pgquorum/changelog.gz", "overrides/pgquorum", "conf.d/pgquorum.conf"}
    required = output("rpm", "--query", "--requires", "--package", rpm)
    assert "libpq.so.5()(64bit)" in required and "libssl.so.3()(64bit)" in required


def test_arm64(tmp_path):
    output(ROOT / "scripts/package", "--arm64", "--output", tmp_path)
    assert output("sha256sum", "--check", "SHA256SUMS", cwd=tmp_path).count(": OK") == 3
    (deb,), (rpm,) = tmp_path.glob("*_arm64.deb"), tmp_path.glob("*.aarch64.rpm")
    assert lintian_errors(deb) == (0, [])
    assert output("rpm", "--query", "--queryformat=%{ARCH}", "--package", rpm) == "aarch64"
    output("dpkg-deb", "--extract", deb, tmp_path)
    libraries = output(ROOT / "scripts/dev/debian-root", "arm64")
    version = output("qemu-aarch64", "-L", libraries, tmp_path / "usr/bin/pgquorum", "--version")
    assert version == f"pgquorum {output('dpkg-deb', '--field', deb, 'Version')}"
