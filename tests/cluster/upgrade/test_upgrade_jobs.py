"""What a major upgrade does to one host's files (src/jobs/upgrade/), with real PostgreSQL but without agents."""

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from lab import isolation
from lab.features.upgrade_hosts import Host, Site, write
from lab.processes import children, kill, run, send, wait_for

CONTENTS = """SELECT concat_ws(' ', (SELECT md5(string_agg(t::text, '' ORDER BY n)) FROM t),
    (SELECT md5(string_agg(lo_get(oid)::text, '' ORDER BY oid)) FROM pg_largeobject_metadata))"""


@pytest.fixture
def make_site():
    made = []
    yield lambda *arguments: made.append(Site(*arguments)) or made[-1]
    for site in made:
        site.close()


@pytest.fixture
def site(make_site):
    return make_site(15, 17)


def assert_sound(host):
    host.tool("pg_amcheck", *host.login, "--all", "--install-missing", "--heapallindexed")
    maps = "SELECT count(*) FROM (SELECT pg_check_visible('t') UNION ALL SELECT pg_check_frozen('t')) bad"
    assert host.sql("CREATE EXTENSION pg_visibility", maps) == [0]


@pytest.mark.parametrize("old, new", [(15, 17), (17, 18), (13, 18), (13, 19)])
def test_standby_and_keeper_build_from_their_own_files(make_site, old, new):
    site = make_site(old, new, "--waldir={}/wal", "--allow-group-access")
    primary, standby, keeper = site.primary, site.standby("standby", "--waldir={}/wal"), site.standby("keeper")
    primary.sql(
        "SELECT lo_from_bytea(0, repeat(md5(g::text), 999)::bytea) FROM generate_series(1, 20) g",
        "CREATE INDEX ON t USING hash (v)",
        "CREATE INDEX ON t USING gin (to_tsvector('simple', v))",
        "CREATE MATERIALIZED VIEW m AS SELECT * FROM t",
        "DELETE FROM t WHERE n > 800 OR n % 7 = 0",
        "VACUUM FREEZE t",
        "UPDATE t SET v = 'late' WHERE n < 5",
        "CREATE DATABASE other TABLESPACE space",
    )
    contents, table = primary.sql(CONTENTS), primary.sql("SELECT pg_relation_filepath('t')")[0]
    for host in site.hosts:
        run(["mkdir", host.data / "notes"])
        write(host.data / "notes/whose", host.name)
        run(["ln", "-s", "../space", host.data / "shortcut"])
    site.pause(standby, keeper)
    own = {fork: (standby.data / f"{table}{fork}").stat().st_ino for fork in ("", "_fsm", "_vm")}

    jobs = [standby.receive(), keeper.receive(keep=True), primary.convert(standby, keeper)]
    *received, made = [job.result() for job in jobs]
    assert made["unsent"] == {} and [result["digest"] for result in received] == [made["digest"]] * 2
    assert not list(primary.work.glob("*.sh"))
    assert (keeper.work / "bundle").stat().st_size < 40 << 20 and not (keeper.work / "data").exists()
    for again in (primary.convert(), standby.receive(), keeper.receive(keep=True)):  # must spoil nothing
        assert "error" in again.outcome()

    assert standby.conclude(made["system_id"]).start().sql(CONTENTS) == contents  # before the primary sends pages
    table = standby.sql("SELECT pg_relation_filepath('t')")[0]
    assert {fork: (standby.data / f"{table}{fork}").stat().st_ino for fork in own} == own
    assert primary.conclude(made["system_id"]).start().sql("SELECT count(*) FROM unlogged") == [10]
    primary.sql("INSERT INTO t VALUES (0, 'new')")
    contents = primary.sql(CONTENTS)
    for _ in range(2):
        assert keeper.job("build", digest=made["digest"]).result()["digest"] == made["digest"]
    keeper.conclude(made["system_id"]).start()
    for host in (standby, keeper):
        wait_for(lambda host=host: host.sql(CONTENTS) == contents, f"{host.name} to stream")
        assert host.sql("SELECT pg_promote()", "INSERT INTO unlogged VALUES (99)", "TABLE unlogged") == [99]
        assert_sound(host)
    for host in site.hosts:
        assert host.major == new and (host.data / "notes/whose").read_text() == host.name
        assert (host.data / "shortcut").resolve() == host.space
        assert (host.data / "global/pg_filenode.map").stat().st_mode & 0o040 == host.data.stat().st_mode & 0o040
    for host in (primary, standby):
        assert (host.data / "pg_wal").resolve() == host.root / "wal"
        assert not (host.root / "wal/pgquorum.old").exists()


def test_table_with_several_segments(site):
    standby = site.standby("standby")
    site.primary.sql(
        "CREATE TABLE big (n int, filler char(800) DEFAULT '') WITH (fillfactor = 10)",
        "INSERT INTO big SELECT generate_series(1, 132000)",
    )
    assert site.primary.sql("SELECT pg_relation_size('big')")[0] > 1 << 30
    site.pause(standby)
    _, made = [job.result() for job in (standby.receive(), site.primary.convert(standby))]
    assert standby.conclude(made["system_id"]).start().sql("SELECT count(DISTINCT n) FROM big") == [132000]


def test_old_server_is_cut_off_from_its_usual_work(site):
    """Its configuration is elsewhere, admits nobody, archives, waits for a standby, and subscribes to a busy table."""
    primary, publisher = site.primary, Host(site, "publisher")
    publisher.initdb(15, publisher.data)
    publisher.start().sql("CREATE TABLE feed (n int)", "CREATE PUBLICATION feed FOR TABLE feed")
    source = f"host={publisher.root} port={publisher.port} user=postgres"
    primary.sql("CREATE TABLE feed (n int)", f"CREATE SUBSCRIPTION feed CONNECTION '{source}' PUBLICATION feed")
    publisher.sql("INSERT INTO feed VALUES (1)")
    wait_for(lambda: primary.sql("TABLE feed") == [1], "the subscription")
    site.pause()
    publisher.sql("INSERT INTO feed VALUES (2)")
    primary.config = primary.root / "etc/postgresql.conf"
    run(["mkdir", primary.config.parent])
    run(["mv", *primary.data.glob("pg_*.conf"), primary.data / "postgresql.conf", primary.config.parent])
    write(primary.config.parent / "pg_hba.conf", "local all all reject\n")
    write(
        primary.config,
        f"data_directory='{primary.data}'\nsynchronous_standby_names='gone'\nssl=on\narchive_mode=on\n"
        f"archive_command='touch {primary.root}/archived'\ndefault_transaction_read_only=on\n",
        append=True,
    )
    site.intercept("pg_dumpall", "sleep 1")  # time for a worker to connect
    assert primary.convert().result()["unsent"] == {}
    assert not (primary.root / "archived").exists()
    assert list(primary.cancel().data.glob("pg_wal/archive_status/*.ready"))


def test_stale_and_short_standbys_are_excluded(site):
    primary, stale, short, good = site.primary, *(site.standby(name) for name in ("stale", "short", "good"))
    table = primary.sql("SELECT pg_relation_filepath('t')")[0]
    stale.stop()
    primary.sql("UPDATE t SET v = 'new' WHERE n = 1000")
    site.pause(short, good)
    os.truncate(short.data / table, (short.data / table).stat().st_size - 8192)
    os.truncate(good.data / table, (good.data / table).stat().st_size + 8192)  # an unused page is no damage
    jobs = [stale.receive(), short.receive(), good.receive(), primary.convert(stale, short, good)]
    assert "the latest checkpoint is at" in jobs[0].outcome()["error"]
    assert f"{table} has data up to byte" in jobs[1].outcome()["error"]
    made = jobs[3].result()
    assert "stale" in made["unsent"] and jobs[2].result()["digest"] == made["digest"]
    assert [host.conclude(made["system_id"]).major for host in (stale, short, good)] == [15, 15, 17]


def test_standby_and_keeper_without_the_primarys_checksums_are_excluded(make_site):
    """S67. Under the primary's pg_control, their pages would fail verification."""
    site = make_site(15, 18, "--data-checksums")
    primary, standby, keeper = site.primary, site.standby("standby"), site.standby("keeper")
    site.pause(standby, keeper)
    for host in (standby, keeper):
        host.tool("pg_checksums", "--disable", "-D", host.data)
    jobs = [standby.receive(), keeper.receive(keep=True), primary.convert(standby, keeper)]
    made = jobs[2].result()
    assert jobs[1].result()["digest"] == made["digest"]
    for job in (jobs[0], keeper.job("build", digest=made["digest"])):
        assert '"Data page checksum version" is 0, but 1 on the primary' in job.outcome().get("error", "")
    assert [host.conclude(made["system_id"]).major for host in (standby, keeper)] == [15, 15]


def test_late_receiver_is_left_out_and_keeps_its_data(site):
    primary, prompt, late = site.primary, site.standby("prompt"), site.standby("late")
    contents = primary.sql(CONTENTS)
    site.pause(prompt, late)
    receiver = prompt.receive()
    made = primary.convert(late, prompt).result()
    assert list(made["unsent"]) == ["late"] and receiver.result()["digest"] == made["digest"]
    waiting = late.receive()
    assert b"waiting for the bundle" in waiting.output
    waiting.cancel()
    assert late.cancel().start().sql(CONTENTS) == contents
    assert prompt.conclude(made["system_id"]).start().sql(CONTENTS) == contents


def test_write_during_pg_upgrade_cancels(site):
    primary, standby = site.primary, site.standby("standby")
    site.pause(standby)
    site.intercept("pg_dumpall", f"psql -h {primary.work} -p 50432 -U postgres -c 'INSERT INTO public.t VALUES (0)'")
    receiver = standby.receive()
    assert "was written while pg_upgrade ran" in primary.convert(standby).outcome()["error"]
    assert "connection with primary has failed" in receiver.outcome()["error"]
    primary.cancel().start()
    standby.cancel().start()
    wait_for(lambda: standby.sql("SELECT count(*) FROM t") == [1001], "the standby to stream")


def test_failure_names_its_cause(site):
    site.primary.sql("CREATE VIEW v AS SELECT daticulocale FROM pg_database")
    site.pause()
    error = site.primary.convert().outcome()["error"]
    assert re.search('daticulocale"? does not exist', error)
    assert site.primary.cancel().start().sql("SELECT count(*) FROM unlogged") == [10]
    log = Path(re.search(r"\(see (\S+) on that member", error)[1])
    assert 'CREATE VIEW "public"."v"' in log.read_text() and log.stat().st_mode & 0o777 == 0o600


def test_a_failed_check_is_quoted_without_its_removed_file(site):
    site.primary.sql("CREATE TABLE refused (p regproc)")
    site.pause()
    error = site.primary.convert().outcome()["error"]
    assert "Your installation contains one of the reg* data types" in error and ".txt" not in error
    site.primary.cancel()
    assert "public.refused.p" in Path(re.search(r"\(see (\S+) on that member", error)[1]).read_text()


@pytest.mark.parametrize("victim, cause", [
    ("$$", "without an error message"),
    ("$(ps -o ppid= $PPID)", "killed by signal 9"),  # pg_upgrade runs its programs with a shell
])
def test_a_kill_is_named_and_the_receiver_points_to_the_primary(site, victim, cause):
    standby = site.standby("standby")
    site.intercept("pg_resetwal", f'case "$*" in -o*) kill -9 {victim};; esac')
    site.pause(standby)
    receiver = standby.receive()
    assert cause in site.primary.convert(standby).outcome()["error"]
    assert receiver.outcome()["code"] == "sender_lost"


# The program that pg_upgrade is about to run, and a pattern for its arguments.
POINTS = {
    "the old server runs": ("pg_dumpall", "*"),
    "the new server runs": ("vacuumdb", "*freeze*"),
    "no server runs": ("pg_resetwal", "*-l*"),
    "the schema is restored": ("pg_restore", "*"),
    "the files are linked": ("pg_resetwal", "-o*"),
}


@pytest.mark.parametrize("victims", ["agent", "job", "host"])
def test_cancel_after_a_kill(site, victims):
    primary, reached = site.primary, site.root / "reached"
    contents = primary.sql(CONTENTS)
    for point, (program, pattern) in POINTS.items():
        site.intercept(program, f'case "$*" in {pattern}) touch {reached}; sleep 600;; esac')
        site.pause()
        agent = primary.convert().process
        wait_for(reached.exists, point)
        reached.unlink()
        if victims == "host":
            kill(primary.pids)
        else:
            send([agent.pid] if victims == "agent" else children(agent.pid), signal.SIGKILL)
        agent.wait()
        assert (primary.data / "global/pg_control").exists() == (point != "the files are linked")
        primary.cancel()
        assert primary.pids() == [], point
        assert primary.start().sql(CONTENTS) == contents, point
        assert victims == "host" or primary.sql("SELECT count(*) FROM unlogged") == [10], point


def test_directory_of_another_cluster_in_a_tablespace_stays(site):
    site.pause()
    foreign = site.primary.space / "PG_17_202406281"
    run(["mkdir", "-p", foreign / "5"])
    assert "exists already" in site.primary.convert().outcome()["error"]
    run([site.driver, "resolve", site.primary.data, site.stop["system_id"]], cwd="/")
    run([site.driver, "discard", site.primary.data], cwd="/")
    assert (foreign / "5").exists()


def test_login_trigger_does_not_fire(make_site):
    site = make_site(17, 18)
    site.primary.sql(
        "CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN UPDATE public.t SET v = now(); END'",
        "CREATE EVENT TRIGGER audit ON login EXECUTE FUNCTION audit()",
    )
    site.pause()
    site.primary.convert().result()


def test_logical_slots(make_site):
    site = make_site(17, 18)
    primary, changes = site.primary, "SELECT data FROM pg_logical_slot_peek_changes('unread', NULL, NULL)"
    primary.sql("SELECT pg_create_logical_replication_slot('unread', 'test_decoding')", "INSERT INTO t VALUES (0)")
    primary.sql("ALTER TABLE t ADD later int", "INSERT INTO t VALUES (-1)", "VACUUM FULL pg_attribute")
    unread = primary.sql(changes)
    primary.sql("SELECT pg_create_logical_replication_slot('read', 'test_decoding')")
    write(primary.data / "pg_replslot/read/pgquorum", "77 4\n")
    site.pause()
    assert "logical replication slots" in primary.convert().outcome()["error"]
    primary.cancel().start()
    site.pause()
    decoding = set(primary.data.glob("pg_logical/*/*"))
    primary.convert(slots_lost=["unread", "absent"]).result()
    assert {path.parent.name for path in decoding} == {"snapshots", "mappings"}
    assert set(primary.cancel().data.glob("pg_logical/*/*")) >= decoding
    assert primary.start().sql(changes) == unread
    site.pause()
    made = primary.convert(slots_lost=["unread"]).result()
    assert primary.conclude(made["system_id"]).start().sql("SELECT slot_name FROM pg_replication_slots") == ["read"]
    assert (primary.data / "pg_replslot/read/pgquorum").read_text() == "77 1\n"


def test_damaged_bundle_and_wrong_secret(site):
    keeper, stranger = site.standby("keeper"), site.standby("stranger")
    site.pause(keeper, stranger)
    jobs = [keeper.receive(keep=True), stranger.receive(password="other"), site.primary.convert(keeper, stranger)]
    made, _ = jobs[2].result(), jobs[0].result()
    assert list(made["unsent"]) == ["stranger"] and not (stranger.work / "data/global").exists()
    stranger.cancel()

    bundle = keeper.work / "bundle"
    whole = bundle.read_bytes()
    middle = len(whole) // 2
    flipped = whole[:middle] + bytes([whole[middle] ^ 1]) + whole[middle + 1:]
    for damaged, error in ((flipped, "is damaged"), (whole[:middle], "cannot read")):
        bundle.write_bytes(damaged)
        assert error in keeper.job("build", digest=made["digest"]).outcome()["error"]
    bundle.write_bytes(whole)
    assert "not the bundle of this upgrade" in keeper.job("build", digest="0" * 64).outcome()["error"]
    keeper.job("build", digest=made["digest"]).result()
    assert keeper.conclude(made["system_id"]).start().sql("SELECT count(*) FROM t") == [1000]


@pytest.mark.skipif(os.geteuid() != 0 or isolation.obstacle() is not None, reason="needs a mount namespace")
@pytest.mark.parametrize("who", ["primary", "standby", "keeper"])
def test_full_disk(site, who):
    hosts = {"primary": site.primary, "standby": site.standby("standby"), "keeper": site.standby("keeper")}
    site.pause(hosts["standby"], hosts["keeper"])
    full = hosts[who]
    saved = full.root.rename(site.root / "saved")
    full.root.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", full.root], check=True)
    try:
        subprocess.run(["cp", "-a", f"{saved}/.", full.root], check=True)
        disk = os.statvfs(full.root)
        size = (disk.f_blocks - disk.f_bfree) * disk.f_frsize + (64 << 10 if who == "primary" else 2 << 20)
        subprocess.run(["mount", "-o", f"remount,size={size}", full.root], check=True)
        jobs = {"standby": hosts["standby"].receive(), "keeper": hosts["keeper"].receive(keep=True)}
        outcomes = {"primary": site.primary.convert(hosts["standby"], hosts["keeper"]).outcome()}
        if who == "primary":  # it may have failed before it connected, so the agents cancel the receivers' jobs
            for job in jobs.values():
                job.cancel()
        else:
            outcomes |= {name: job.outcome() for name, job in jobs.items()}
        assert ("pg_upgrade has failed" if who == "primary" else "No space left") in outcomes[who]["error"]
        assert who == "primary" or list(outcomes["primary"]["result"]["unsent"]) == [who]
        for host in hosts.values():
            assert host.cancel().start().sql("SELECT count(*) FROM t") == [1000]
    finally:
        kill(full.pids)
        subprocess.run(["umount", "-l", full.root], check=True)
