"""The arm64 package under its unit, on three emulated machines. A boot is costly, so there is only one story."""

import re
import shlex

import pytest

from lab.backends.qemu import arm64_site
from lab.backends.systemd import boot, build_packages, output
from lab.features.appliance import application, everywhere, join_command, wait_everywhere, wait_settled
from lab.features.damaged_pages import CONTENTS, PAGE
from lab.features.rows_back import deleted_rows_come_back

BIN, DATA, TRACING = "/usr/lib/postgresql/*/bin", "/var/lib/postgresql/*/pgquorum", "/sys/kernel/tracing"
WAL_BYTES = 1 << 18  # far more than the Raft log, which has CRCs too
ALL_WRITES = "select md5(string_agg(id::text, ',' order by id)) from writes"


@pytest.fixture
def site():
    with arm64_site() as opened:
        yield opened


@pytest.fixture
def deb(tmp_path):
    (path,) = build_packages(tmp_path, "--arm64", "deb").glob("*_arm64.deb")
    return path


@pytest.fixture
def crc_offsets(deb, tmp_path):
    """Where the packaged program has the instruction for the CRC-32C of eight bytes."""
    output("dpkg-deb", "--extract", deb, tmp_path / "files")
    code = output("aarch64-linux-gnu-objdump", "--disassemble", tmp_path / "files/usr/bin/pgquorum")
    offsets = re.findall(r"^ *(\w+):.*\tcrc32cx\t", code, re.M)
    assert offsets
    return offsets


def form_cluster(hosts, deb):
    for host in hosts:
        host.put(deb)
    everywhere(hosts, f"dpkg --install {deb.name}")
    said = hosts[0].text("sudo pgquorum init --ttl 5 --wal-segsize 1")
    for host in hosts[1:]:
        host.run(join_command(said))


def check_wal_crc(host, crc_offsets):
    """Before `recover` refuses, it prints the end of the last WAL record with a right CRC. That must be where
    pg_waldump stops. Meanwhile the kernel counts how often the instruction runs."""
    for offset in crc_offsets:
        host.run(f"echo 'p:crc_{offset} /usr/bin/pgquorum:0x{offset}' >>{TRACING}/uprobe_events")
    host.run(f"echo 1 >{TRACING}/events/uprobes/enable")
    refusal = host.run("sudo pgquorum recover", check=False)
    host.run(f"echo 0 >{TRACING}/events/uprobes/enable")
    executed = sum(int(line.split()[-1]) for line in host.text(f"cat {TRACING}/uprobe_profile").splitlines())

    control = host.text(f"{BIN}/pg_controldata {DATA}")
    timeline = re.search(r"Latest checkpoint's TimeLineID: +(\d+)", control)[1]
    checkpoint = re.search(r"Latest checkpoint location: +(\S+)", control)[1]
    dump = host.run(f"{BIN}/pg_waldump --stats -t {timeline} -s {checkpoint} -p {DATA}", check=False).stdout
    end = re.search(r"WAL statistics between \S+ and (\S+):", dump)[1]
    print(f"The WAL goes from {checkpoint} to {end}, and crc32cx ran {executed} times.\n{refusal.stdout}")
    assert refusal.returncode != 0 and re.search(rf"this node: .*\b{end}$", refusal.stdout, re.M)
    assert executed * 8 >= WAL_BYTES


def primary_loses_power(hosts, app, crc_offsets):
    primary = wait_settled(hosts)
    primary.run("systemctl disable pgquorum; sync")  # a rewind would replace the WAL before it is checked
    with app:
        primary.sql("checkpoint")
        primary.sql(f"select pg_logical_emit_message(true, 'test', repeat(md5('test'), {WAL_BYTES // 32}))")
        primary.power_off()
    boot([primary])
    check_wal_crc(primary, crc_offsets)
    primary.run("systemctl enable --now pgquorum")
    assert wait_settled(hosts) is not primary


def backup_brings_rows_back(hosts, app):
    with app:
        hosts[0].run(f"sudo pgquorum backup setup --repository member:{hosts[0]}")
    wait_settled(hosts)

    def restore(*words):
        return hosts[0].text(f"sudo pgquorum restore {shlex.join(words)} 2>errors || {{ cat errors; exit 1; }}")

    deleted_rows_come_back(restore, app, "postgres")


def scrub_heals_a_standby(hosts):
    primary = wait_settled(hosts)
    standby = next(host for host in hosts if host is not primary)
    primary.sql("checkpoint")
    standby.sql("checkpoint")
    file = standby.sql("select pg_relation_filepath('cold')")
    standby.run(f"cd {DATA}; printf damage | dd of={file} bs=1 seek={2 * PAGE - 100} conv=notrunc,fsync")
    said = primary.text("sudo pgquorum scrub --fast")
    assert f"Member {standby} has damaged pages: 1 in table public.cold" in said
    assert f"Recreating member {standby}" in said
    assert wait_settled(hosts) is primary


def test_failover_backup_and_scrub(deb, crc_offsets, site):
    hosts = site.add(3)
    form_cluster(hosts, deb)
    primary = wait_settled(hosts)
    app = application(primary, hosts)
    app.interval = 0.5
    app.parameters.update(connect_timeout=30, tcp_user_timeout=30000)
    primary.sql("create table cold as select id, md5(id::text) from generate_series(1, 2000) id")
    primary.sql("vacuum (freeze, analyze) cold")
    contents = primary.sql(CONTENTS)

    primary_loses_power(hosts, app, crc_offsets)
    backup_brings_rows_back(hosts, app)
    scrub_heals_a_standby(hosts)

    app.write_some()
    wait_everywhere(hosts, ALL_WRITES, app.sql(ALL_WRITES)[0][0])
    wait_everywhere(hosts, CONTENTS, contents)
    assert [host.unit("NRestarts") for host in hosts] == ["0"] * 3
    print(f"All hosts have the {len(app.ok())} acknowledged rows.")
