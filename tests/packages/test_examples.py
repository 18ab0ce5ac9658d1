"""Runs the manual's shell examples as printed, at a terminal, as a user with sudo.

The tutorial makes the cluster, and the other pages share it. Each finds three streaming members with node1 as the
primary, and the spare host node4. To run one page, select the tutorial and install.md too.
"""

import re
import shutil

import pytest
import yaml

from lab.backends.systemd import Site, boot, output, wait_streaming
from lab.features.appliance import ADD_DBA, HOME, as_dba
from lab.features.examples import PAGES, examples, not_printed
from lab.processes import wait_for

FIRST = ["start/tutorial.md", "start/install.md"]  # they install the packages
FIRST += ["operate/monitoring.md"]  # it shows a cluster without risks, and a removed member is one until `rotate`
FIRST += ["upgrade/major.md"]  # it removes the old version's programs
LAST = ["layouts/sites.md"]  # it moves the votes
LAST += ["logical/slots.md", "operate/extensions.md", "upgrade/updates.md"]  # they leave slots and packages
LAST += ["connect/pgbouncer.md", "restore/rows.md", "connect/address.md"]  # they leave a pooler, a schema, an address
LAST += ["secure/security.md", "runbooks/recovery.md"]  # one replaces the passwords, the other leaves one member
APART = [*FIRST, *LAST, "operate/everyday.md"]  # test_everyday.py runs that one
APART += ["operate/larger-disk.md", "move/leaving.md", "backup/repository.md"]  # each has its test in tests/cluster
APART += ["restore/staging.md"]  # and so has this one
ORDER = FIRST + [page for page in PAGES if page not in APART and any(e.hosts for e in examples(page))] + LAST
RAFT_BACKUP = "/var/lib/postgresql/main.raft"
PREPARE = ADD_DBA + """
mkdir -p /srv/shared/backup /mnt/backup
echo '/srv/shared/backup /mnt/backup none bind' >>/etc/fstab
mount /mnt/backup
printf '#!/bin/sh\\n' | install /dev/stdin /usr/local/bin/role-changed
"""
# The members begin with Debian 12's version, which the tutorial upgrades.
OLD_VERSION = """
printf 'Package: postgresql\\nPin: version *\\nPin-Priority: -1\\n' >/etc/apt/preferences.d/old
apt-get -y install --no-install-recommends postgresql-15
"""


def lend_curl(host):
    """The images have none. This machine's runs there with its own libraries."""
    program, directory = shutil.which("curl"), host.path("/opt/curl")
    directory.mkdir()
    for file in (program, *re.findall(r"(/\S+) \(0x", output("ldd", program))):
        shutil.copy(file, directory)
    wrapper = host.path("/usr/local/bin/curl")
    wrapper.write_text('#!/bin/sh\nexec /opt/curl/ld-linux* --library-path /opt/curl /opt/curl/curl "$@"\n')
    wrapper.chmod(0o755)


class Reader:
    """Types the examples, and does what the text around them asks for."""

    def __init__(self, site, deb, next_deb):
        self.site, self.next_deb = site, next_deb
        self.hosts = {host.name: host for host in site.add(4)}
        self.members = site.hosts[:3]
        self.placeholders, self.broken = {}, False
        for host in site.hosts:
            host.run(PREPARE)
            shutil.copy(deb, host.path(HOME))
            lend_curl(host)
        for host in self.members:
            host.run(OLD_VERSION)
        self.hosts["node4"].run("apt-get -y install postgresql-common")  # postgres gets the members' user ID

    def host(self, name):
        if name not in ("primary", "standby"):
            return self.hosts[name]
        primary = self.settle()
        return primary if name == "primary" else next(host for host in self.members if host is not primary)

    def type(self, host, example):
        commands = example.commands
        for name, value in self.placeholders.items():
            commands = re.sub(rf"\b{name}\b", lambda _: value, commands)
        return as_dba(host, commands, example.declines)

    def read(self, page):
        for example in examples(page):
            if example.given:
                STEPS[example.given](self)
            for host in map(self.host, example.hosts):
                result = self.type(host, example)
                report = f"{page}:{example.line} on {host}:\n{example.commands}\n{result.stdout}"
                print(report, flush=True)
                assert result.returncode in ((0, 1) if example.may_fail else (0,)), report
                assert (example.prints or "") in result.stdout, report
                assert not_printed(example.shown, result.stdout) == [], report
                if token := re.search(r"\bpgq1_\S+", result.stdout):
                    self.placeholders["TOKEN"] = token[0]
                if targets := re.findall(r"public\.orders .*\| (\w+/\w+) ", result.stdout):
                    self.placeholders["TARGET"] = targets[-1]

    def settle(self):
        """Returns the primary."""
        for host in self.members:
            if not host.running():
                boot([host])
            host.run("systemctl start pgquorum")
        wait_streaming(self.members)
        wait_for(lambda: all(host.succeeds("pgquorum health may-stop") for host in self.members), "a healthy cluster")
        return wait_streaming(self.members)

    def make_node1_primary(self):
        if self.settle() is not self.members[0]:
            self.members[0].run("pgquorum switchover --candidate node1 --force")
            assert self.settle() is self.members[0]

    def turn_the_page(self):
        assert not self.broken, "an earlier page has left the cluster unhealthy"
        self.broken = True
        spare = self.hosts["node4"]
        if spare.succeeds("test -e /etc/pgquorum/pgquorum.yml"):
            if spare.name in self.members[1].members():
                spare.run("pgquorum leave --force")
            spare.run("pgquorum reset --dissolve --force; rm -rf /var/lib/postgresql/*/pgquorum")
        self.make_node1_primary()
        self.members[0].sql("\\c app\ndrop publication if exists app")  # slots.md's
        for host in self.site.hosts:
            host.run(f"rm -f {HOME}/.variables")
        self.broken = False

    def lose(self, *names):
        for name in names:
            self.hosts[name].power_off()

    def stop(self, *names):
        for name in names:
            self.hosts[name].run("systemctl stop pgquorum")

    def lose_in_pause(self):
        self.make_node1_primary()  # the page has begun with a switchover
        self.members[0].run("pgquorum pause --wait")
        self.lose("node1")

    def lose_majority(self):
        self.settle()
        self.lose("node1", "node3")

    def lose_east(self):
        """The standby site has every commit, so the old primary can rejoin by itself."""
        position = wait_streaming(self.site.hosts).sql("select pg_current_wal_flush_lsn()")
        wait_for(lambda: self.hosts["node4"].sql(f"select pg_last_wal_replay_lsn() >= $${position}$$") == "t", "node4")
        self.lose("node1", "node2", "node3")

    def bring_back_east(self):
        boot(self.members)
        wait_streaming(self.site.hosts)

    def forget_sites(self):
        self.members[0].run("pgquorum edit-config --force -s site_mode=null")
        for host in self.members:
            host.run("sed -i /^site:/d /etc/pgquorum/pgquorum.yml; systemctl reload pgquorum")

    def lose_raft_directory(self):
        survivor = wait_streaming([self.hosts["node2"]])
        survivor.run(f"pgquorum raft backup {RAFT_BACKUP}; systemctl stop pgquorum")
        survivor.run("cd /var/lib/pgquorum/main-node2; rm -f identity log snapshot")
        self.placeholders["FILE"] = RAFT_BACKUP

    def note_the_time(self):
        primary = self.settle()
        self.placeholders["TIME"] = primary.sql("select pg_current_xact_id() \\gset\nselect now()")
        primary.sql("select pg_current_xact_id()")

    def delete_orders(self):
        primary = self.settle()
        primary.run("pgquorum backup now")  # earlier pages have changed the primary
        primary.sql("\\c app\ninsert into orders (item) select 'milk' from generate_series(1, 40);"
                    "delete from orders where item = 'milk'")

    def note_the_version(self):
        """The hosts have no second minor release, so no member needs the restart."""
        self.placeholders["VERSION"] = self.members[0].sql("show server_version").split()[0]

    def bring_newer_package(self):
        for host in self.members:
            (package,) = host.path(HOME).glob("*.deb")
            shutil.copy(self.next_deb, package)

    def wait_for_cron(self):
        primary = self.settle()
        ended = "select 1 from cron.job_run_details where status in ('succeeded', 'failed')"
        wait_for(lambda: primary.sql(ended), "a run of the job", limit=90)

    def bring_credentials(self):
        host = self.members[0]
        host.run(f"install -o dba -m 644 /var/lib/pgquorum/main-node1/secrets/clients-ca.crt {HOME}/ca.crt")
        configuration = yaml.safe_load(host.path("/etc/pgquorum/pgquorum.yml").read_text())
        self.placeholders["PASSWORD"] = configuration["restapi"]["authentication"]["password"]


STEPS = {
    "all standbys stream": Reader.settle,
    "node2 is lost": lambda reader: reader.lose("node2"),
    "node2 is back": lambda reader: boot([reader.hosts["node2"]]),
    "node1 is lost in pause": Reader.lose_in_pause,
    "node1 and node3 are lost": Reader.lose_majority,
    "the site east is lost": Reader.lose_east,
    "the site east is back": Reader.bring_back_east,
    "node2 and node3 are stopped": lambda reader: reader.stop("node2", "node3"),
    "node4 is reset": lambda reader: reader.hosts["node4"].run("pgquorum reset --dissolve --force"),
    "every Raft directory is lost": Reader.lose_raft_directory,
    "TIME is a moment ago": Reader.note_the_time,
    "orders were deleted": Reader.delete_orders,
    "VERSION is installed": Reader.note_the_version,
    "pg_cron has run a job": Reader.wait_for_cron,
    "a newer package": Reader.bring_newer_package,
    "the API's credentials": Reader.bring_credentials,
}


@pytest.fixture(scope="module")
def reader(deb, next_deb):
    with Site("upgrade", prefix="node", subnet="10.0.0") as site:
        yield Reader(site, deb, next_deb)


@pytest.mark.parametrize("page", ORDER)
def test_page(reader, page):
    if page != FIRST[0]:
        reader.turn_the_page()
    reader.read(page)
    if page == "layouts/sites.md":
        reader.forget_sites()
    if page == LAST[-1]:
        survivor = wait_streaming([reader.hosts["node2"]])
        wait_for(lambda: survivor.succeeds("pgquorum health primary"), "the recovered primary")
        assert survivor.sql("\\c app\nselect string_agg(item, ' ' order by id) from orders") == "tea coffee"
