"""docs/operate/everyday.md as printed, on one cluster whose acknowledged rows are checked after each task."""

import datetime
import re

import psycopg2
import pytest

from lab.backends.namespaces import inside
from lab.backends.systemd import Site, boot, output, wait_streaming
from lab.features.appliance import ADD_DBA, HOME, as_dba, init_and_join, install
from lab.features.application import Application
from lab.features.examples import examples, not_printed
from lab.features.reboot import follow_reboots, set_window, update_kernel
from lab.processes import wait_for
from lab.sql import query

NAME = "db.example.com"


class Reader:
    def __init__(self, site, deb):
        self.site, self.hosts = site, site.add(3)
        install(deb, self.hosts)
        init_and_join(self.hosts, options="--database app --pgbouncer --memory 512MB")
        for host in self.hosts:
            host.run(ADD_DBA)
        self.password = self.hosts[0].text("cat /etc/pgquorum/database-app.password")
        self.writer = Application(lambda: ",".join(host.address for host in self.hosts), self.password,
                                  target_session_attrs="read-write")

    def settle(self):
        """Returns the primary."""
        wait_for(lambda: all(host.succeeds("pgquorum health may-stop") for host in self.hosts), "a healthy cluster")
        return wait_streaming(self.hosts)

    def standby(self):
        primary = self.settle()
        return next(host for host in self.hosts if host is not primary)

    def type(self, host, example):
        result = as_dba(host, example.commands)
        print(f"everyday.md:{example.line} on {host}:\n{example.commands}\n{result.stdout}", flush=True)
        assert result.returncode == 0, result.stdout
        assert not_printed(example.shown, result.stdout) == [], result.stdout
        return result.stdout

    def login(self, **parameters):
        return query("user=app dbname=app connect_timeout=10", "select 1", password=self.password, **parameters)


@pytest.fixture(scope="module")
def reader(deb):
    with Site("bookworm", prefix="node", subnet="10.0.0") as site:
        made = Reader(site, deb)
        made.settle()
        with made.writer:
            yield made


def status(reader, example):
    printed = reader.type(reader.standby(), example)
    assert all(host.name in printed for host in reader.hosts) and "backup" in printed


def info(reader, example):
    printed = reader.type(reader.standby(), example)
    assert all(host.name in printed for host in reader.hosts) and re.search(r"\bapp\b", printed)
    assert reader.password not in printed


def logs(reader, example):
    reader.writer.sql("do $$ begin raise warning 'of the application'; end $$")
    line = r"postgres .*app@app.*of the application"
    primary = reader.settle()
    wait_for(lambda: re.search(line, reader.type(primary, example)), "the application's line")
    assert re.search(r"^agent .*the leader with the lock", primary.text("pgquorum logs -n 500"), re.M)


def psql(reader, example):
    standby = reader.standby()
    assert "(1 row)" in reader.type(standby, example)
    standby.path(f"{HOME}/script.sql").write_text("select pg_is_in_recovery(), current_setting('is_superuser')")
    assert as_dba(standby, "sudo pgquorum psql -At <script.sql").stdout == "f|on"


def allow(reader, add, remove):
    """The hosts and this process get addresses in the other network."""
    addresses = [f"10.1.0.{number}" for number in (1, 2, 3)]
    output("ip", "address", "add", "10.1.0.254/16", "dev", "lab")
    for host, address in zip(reader.hosts, addresses):
        output(*inside(host.pid, "net"), "ip", "address", "add", f"{address}/16", "dev", "eth0")

    def admitted(address):
        try:
            return reader.login(host=address) == [(1,)]
        except psycopg2.OperationalError as error:
            assert "no pg_hba.conf entry" in str(error)
            return False

    assert not any(map(admitted, addresses))
    for _ in range(2):
        assert "10.1.0.0/16" in reader.type(reader.standby(), add)
        assert all(map(admitted, addresses))
    reader.type(reader.standby(), remove)
    assert not any(map(admitted, addresses))


def database(reader, example):
    standby = reader.standby()
    printed = reader.type(standby, example)
    owner = re.search(r"postgresql://shop@\S+", printed)[0]
    read_only = re.findall(r"postgresql://shop_reader@\S+", printed)  # for libpq, for frameworks, through PgBouncer
    passwords = [standby.text(f"cat {file}") for file in re.findall(r"/\S+\.password", printed)]
    reader.type(standby, example)
    query(owner, "create table items as select 7", password=passwords[0])
    assert [query(uri, "table items", password=passwords[1]) for uri in read_only] == [[(7,)]] * 3
    for statement in ("insert into items values (8)", "create table other ()"):
        with pytest.raises(psycopg2.errors.InsufficientPrivilege):
            query(read_only[0], statement, password=passwords[1])


def new_password(reader, example):
    primary = reader.settle()
    (file,) = re.findall(r"/\S+\.password", reader.type(primary, example))
    login = f"host={primary.address} user=shop_reader dbname=shop"
    assert query(login, "table items", password=primary.text(f"cat {file}")) == [(7,)]


def certificate(reader, example):
    standby = reader.standby()
    home = standby.path(HOME)
    output("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "90", "-subj", f"/CN={NAME}", "-addext",
           f"subjectAltName=DNS:{NAME}", "-keyout", home / "privkey.pem", "-out", home / "fullchain.pem")
    standby.run(f"chown dba {HOME}/*.pem")
    verified = {"host": NAME, "sslmode": "verify-full", "sslrootcert": str(home / "fullchain.pem")}
    with pytest.raises(psycopg2.OperationalError, match="certificate verify failed"):
        reader.login(hostaddr=standby.address, **verified)
    assert NAME in reader.type(standby, example)
    for host in reader.hosts:
        for port in (5432, 6432):
            assert reader.login(hostaddr=host.address, port=port, **verified) == [(1,)]


def reboot(reader, example):
    """A lab host ends when it reboots, and its terminal with it."""
    primary = reader.settle()
    printed = as_dba(primary, example.commands).stdout
    assert not_printed(example.shown, printed) == [], printed
    primary.wait_off()
    reader.writer.check()
    boot([primary])
    assert reader.settle() is not primary
    causes = primary.text("pgquorum history --phases")
    assert "switchover" in causes and "lease_expired" not in causes


def maintenance_window(reader, example):
    """The printed window is rarely open, so the same command then names the present hours."""
    standby = reader.standby()
    reader.type(standby, example)
    (window,) = re.findall(r"maintenance_window=([^']+)", example.commands)
    assert window in standby.text("pgquorum show-config")
    standby.run("pgquorum edit-config -p max_connections=110 --force")
    agents = {host: host.unit("MainPID") for host in reader.hosts}
    for host in reader.hosts:  # as a package manager does
        host.run("file=$(realpath /usr/lib/*/libpq.so.5) && cp $file $file.new && mv $file.new $file")
    wait_for(lambda: standby.run("pgquorum doctor", check=False).stdout.count("agent_library_replaced") == 3,
             "the replaced library to be noticed")
    now, hour = datetime.datetime.now(datetime.timezone.utc), datetime.timedelta(hours=1)
    present = example.commands.replace(window, f"{now - hour:%H:%M}-{now + hour:%H:%M}")
    assert as_dba(standby, present).returncode == 0
    restarted = "cd /; sudo -u postgres psql -Atc 'show max_connections' | grep -x 110"
    wait_for(lambda: all(host.succeeds(restarted) for host in reader.hosts), "the restart of every member", 180)
    wait_for(lambda: all(host.unit("MainPID") not in (pid, "0") for host, pid in agents.items()), "new agents", 180)
    reader.settle()  # the last agent has a process before it listens
    assert "Rolling restart complete" in standby.text("pgquorum procedure attach")


def automatic_updates(reader, example):
    """A window rests for ten minutes after the former task's restart, so a new one opens with the next minute."""
    primary, standby = reader.settle(), reader.standby()
    update_kernel([standby])
    reader.type(primary, example)
    set_window(primary, in_hours=1 + 1 / 60)
    assert follow_reboots(reader.hosts, 1) == [standby]
    assert "Rolling restart complete" in primary.text("pgquorum procedure attach")


TASKS = {
    "See whether all is well": status,
    "See what you have": info,
    "Read the logs": logs,
    "Run SQL as a superuser": psql,
    "Admit clients from another network": allow,
    "Create a database and a read-only user": database,
    "Set a new password": new_password,
    "Use your own certificate": certificate,
    "Reboot a host": reboot,
    "Restart PostgreSQL in a maintenance window": maintenance_window,
    "Install updates automatically": automatic_updates,
}
EXAMPLES = examples("operate/everyday.md")


@pytest.mark.parametrize("heading", dict.fromkeys(example.heading for example in EXAMPLES))
def test_task(reader, heading):
    TASKS[heading](reader, *(example for example in EXAMPLES if example.heading == heading))
    primary = reader.settle()
    reader.writer.check()
    assert primary.succeeds("pgquorum doctor"), primary.run("pgquorum doctor", check=False).stdout
