"""A consumer's own logical slot is declared automatically. It survives, or its end is loud (S240)."""

import contextlib
import re
import subprocess

import psycopg2
import pytest

from lab.features import blows
from lab.features.backups import backed_up_cluster
from lab.features.configuration import configure
from lab.features.findings import gone_everywhere, in_api, seen_everywhere
from lab.features.major_upgrade import old_cluster, to, upgrade
from lab.features.restore import insert, prepare
from lab.features.slot_consumer import Consumer
from lab.features.slots import RESTART, slots, told
from lab.host import init_cluster
from lab.plain_postgres import PlainPostgres
from lab.ports import free_ports
from lab.postgres_versions import programs_of
from lab.processes import environment, wait_for
from lab.writer import CREATE, Writers

ORDERS = CREATE.format(table="orders")


def publisher(make_cluster, major, size=3, **more):
    return with_decoding(init_cluster(make_cluster, size=size, bin_dir=programs_of(major), **more))


def with_decoding(cluster):
    configure(cluster, "-p", "wal_level=logical")
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    primary = cluster.settle()
    primary.sql(f"{ORDERS}; create publication orders for table orders")
    return cluster, primary


def create(primary, name="cdc"):
    primary.sql("select pg_create_logical_replication_slot(%s, 'test_decoding')", name)


def protected(cluster, *names):
    """Returns the primary."""
    for name in names:
        cluster.cli("slots", "wait", name, "--timeout=150", node=cluster.wait_primary(), limit=200)
    return cluster.settle()


def gone(cluster, name="cdc"):
    wait_for(lambda: not any(name in slots(node) for node in cluster.nodes), f"{name} to go from every member")


def slot_findings(node):
    return {code for code, _, _ in in_api(node) if code.startswith("slot_")} - {"slot_wal_unlimited"}


def condition(primary, node, name):
    return told(primary, name)["members"][node.name]["condition"]


@contextlib.contextmanager
def consuming(cluster):
    consumer = Consumer(cluster.multi_dsn(), "cdc", "orders")
    consumer.start()
    try:
        wait_for(lambda: consumer.sessions, "the consumer to connect")
        yield consumer
    finally:
        consumer.stop()


@contextlib.contextmanager
def subscriber(cluster):
    server = PlainPostgres(f"{cluster.directory}/subscriber", free_ports(1)[0], cluster.bin_dir)
    with contextlib.closing(server):
        server.create()
        server.start("wal_retrieve_retry_interval=500ms")
        with contextlib.closing(server.connect()) as connection, connection.cursor() as cursor:
            cursor.execute(ORDERS)
            yield cursor


@contextlib.contextmanager
def recvlogical(cluster):
    """Yields a function that returns the rows so far. The program reconnects by itself."""
    words = [f"{cluster.bin_dir}/pg_recvlogical", "-d", cluster.multi_dsn(), "-S", "tail"]
    subprocess.run([*words, "--create-slot"], check=True, env=environment())
    path = f"{cluster.directory}/tail"
    process = subprocess.Popen([*words, "--start", "-s1", "-F1", "-f", path], env=environment(),
                               stderr=subprocess.DEVNULL)

    def rows():
        with open(path) as lines:
            return {int(number) for number in re.findall(r"orders: INSERT: id\[bigint\]:(\d+) ", lines.read())}

    try:
        yield rows
    finally:
        process.kill()
        process.wait()


def crash(_cluster, primary):
    killed = primary.kill_postmaster()
    wait_for(lambda: primary.postmaster() not in (None, killed), "its next start")


def rolling_restart(cluster, primary):
    cluster.cli("restart", "--rolling", "--force", node=primary, limit=180)


def reinit_and_switchover(cluster, _primary):
    standby = cluster.standbys()[0]
    cluster.cli("reinit", standby.name, "--force", "--wait", limit=180)
    protected(cluster, "warehouse", "tail")
    cluster.switchover(standby)


@pytest.mark.parametrize("major", [15, 18])
def test_consumers_need_no_declaration(make_cluster, major):
    cluster, primary = publisher(make_cluster, major)
    configuration = primary.rest("/state")[1]["config"]
    with subscriber(cluster) as warehouse:
        subscribe = ("create subscription warehouse connection %s publication orders", (cluster.multi_dsn(),))
        warehouse.execute(*subscribe)

        def subscribed():
            warehouse.execute("select id from orders")
            return {number for number, in warehouse.fetchall()}

        with (recvlogical(cluster) as received,
              Writers([cluster.multi_dsn()], "orders", interval=0.1, stays=False) as writers):
            wait_for(lambda: "tail" in str(primary.rest("/slots")[1]), "the agent to see the slots")
            assert "Warning" not in cluster.cli("switchover", "--force", limit=180).stderr  # it waits for the copies
            for fault in (crash, blows.node_lost, rolling_restart, reinit_and_switchover):
                fault(cluster, protected(cluster, "warehouse", "tail"))
                cluster.settle()
                writers.wait_writes(5)
            writers.stop()
            present = {number for number, in cluster.settle().sql("select id from orders")}
            wait_for(lambda: subscribed() == present and received() == present, "both consumers to have the table")
        primary = protected(cluster, "warehouse")
        assert told(primary, "warehouse")["gaps"] == 0 and told(primary, "warehouse")["automatic"]
        assert primary.rest("/state")[1]["config"] == configuration

        warehouse.execute("drop subscription warehouse")
        gone(cluster, "warehouse")
        wait_for(lambda: "warehouse" not in primary.rest("/slots")[1]["slots"], "the declaration to go")
        assert not slot_findings(primary) & {"slot_lost", "slot_gap"}
        warehouse.execute("truncate orders")
        warehouse.execute(*subscribe)
        wait_for(lambda: subscribed() == present, "the new subscription")


@pytest.mark.parametrize("major", [13, 18])
def test_a_later_slot_waits_and_its_loss_is_loud(make_cluster, major):
    cluster, primary = publisher(make_cluster, major)
    create(primary, "first")
    protected(cluster, "first")
    create(primary)
    standbys = cluster.standbys()
    wait_for(lambda: all(condition(primary, node, "cdc") == "restart_deferred" for node in standbys), "the deferral")
    assert [node.log().count(RESTART) for node in standbys] == [1, 1]

    with consuming(cluster) as consumer:
        assert "loses the replication slot cdc" in cluster.cli("switchover", "--force").stderr
        new = cluster.settle()
        seen_everywhere(primary, "slot_lost", "wrong", words="cdc is lost")
        wait_for(lambda: 'slot "cdc" does not exist' in "".join(consumer.errors[-1:]), "the consumer's error")
    gone(cluster)
    assert "first" in slots(new)

    create(new)  # as Debezium does, which hides the gap
    seen_everywhere(new, "slot_gap", "wrong", words="cdc")
    gone_everywhere(new, "slot_lost")


@pytest.mark.test_build
def test_a_recreated_standby_restarts_for_its_copy_without_the_wait(make_cluster):
    """The slot has passed the end of the base backup, so the first start cannot copy it."""
    cluster, primary = publisher(make_cluster, 15)
    create(primary)
    protected(cluster, "cdc")
    standby = cluster.standbys()[0]

    def advance():
        primary.sql("insert into orders values (txid_current())")
        primary.sql("checkpoint")
        primary.sql("select pg_replication_slot_advance('cdc', pg_current_wal_flush_lsn())")
        return primary.value("select restart_lsn - '0/0' from pg_replication_slots where slot_name = 'cdc'")

    with standby.held_at("start.before_start") as point:
        cluster.cli("reinit", standby.name, "--force")
        point.reached()
        backup_end = primary.value("select pg_switch_wal() - '0/0'")
        wait_for(lambda: advance() > backup_end, "the slot to pass the base backup")
    wait_for(lambda: "cdc is not copied yet" in standby.log(), "the start without a copy")

    def outcome():
        advance()
        return "copied" if "cdc" in slots(standby) else condition(primary, standby, "cdc")

    assert wait_for(lambda: {outcome()} & {"copied", "restart_deferred"}, "the copy or its deferral") == {"copied"}


def test_a_failover_slot_is_synchronized_by_postgresql(make_cluster):
    cluster, primary = publisher(make_cluster, 18)
    with Writers([cluster.multi_dsn()], "orders", interval=0.1, stays=False) as writers:
        for _ in range(2):
            primary.sql("select pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)")
            first = writers.wait_writes(2).id
            with consuming(cluster) as consumer:
                blows.node_lost(cluster, protected(cluster, "cdc"))
                primary = protected(cluster, "cdc")
                writers.wait_writes(5)
                consumer.wait_for([op.id for op in writers.ok() if op.id > first])
            assert told(primary)["gaps"] == 0
            wait_for(lambda: primary.sql("select pg_drop_replication_slot('cdc')"), "the drop")
            gone(cluster)
    assert not slot_findings(primary) & {"slot_lost", "slot_gap"}


def test_a_synchronized_copy_of_a_withdrawn_slot_is_not_served(make_cluster):
    cluster, primary = publisher(make_cluster, 18)
    primary.sql("select pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)")
    protected(cluster, "cdc")
    configure(cluster, "-s", "slots_automatic=false")
    seen_everywhere(cluster.standbys()[0], "slot_undeclared", "risk", primary)
    new = cluster.switchover()
    seen_everywhere(new, "slot_lost", "wrong", words="cdc")
    gone(cluster)


def test_a_forced_failover_ends_the_slot(make_cluster):
    """Nothing proves that the consumer has not read more than the candidate has."""
    cluster, primary = publisher(make_cluster, 15)
    create(primary)
    protected(cluster, "cdc")
    candidate = cluster.standbys()[0]
    cluster.cli("pause", "--wait")
    with consuming(cluster) as consumer:
        primary.kill_all()
        cluster.cli("failover", "--candidate", candidate.name, "--unfenced", primary.name, "--force", node=candidate)
        seen_everywhere(candidate, "slot_lost", "wrong", words="may have undone changes")
        wait_for(lambda: 'slot "cdc" does not exist' in "".join(consumer.errors[-1:]), "the consumer's error")


def test_a_takeover_ends_the_slot(make_cluster):
    cluster, primary = publisher(make_cluster, 12)
    create(primary)
    protected(cluster, "cdc")
    survivor, other = cluster.standbys()
    with consuming(cluster) as consumer:
        blows.power_cut([primary, other])
        wait_for(lambda: cluster.cli("takeover", f"--lost={primary.name}", f"--lost={other.name}", node=survivor,
                                     check=False).returncode == 0, "the takeover")
        seen_everywhere(survivor, "slot_lost", "wrong", words="a takeover")
        wait_for(lambda: 'slot "cdc" does not exist' in "".join(consumer.errors[-1:]), "the consumer's error")


def test_the_only_standby_is_left_to_the_owner(make_cluster):
    cluster, primary = publisher(make_cluster, 15, size=2, witness=True)
    (standby,) = [node for node in cluster.nodes[:2] if node is not primary]
    create(primary)
    advice = wait_for(lambda: [row["advice"] for row in primary.rest("/findings")[1]["findings"]
                               if row["code"] == "slot_unprotected"], "the finding")[0]
    assert condition(primary, standby, "cdc") == "needs_restart" and RESTART not in standby.log()
    cluster.cli(*advice.split("pgquorum ")[1].split(), "--force")
    protected(cluster, "cdc")
    gone_everywhere(primary, "slot_unprotected")


def test_the_setting_is_advised_only_where_it_is_safe(make_cluster):
    cluster, primary = publisher(make_cluster, 15)

    def advice():
        findings = primary.rest("/findings")[1]["findings"]
        return "".join(row["advice"] for row in findings if row["code"] == "slot_undeclared")

    configure(cluster, "-s", "slots_automatic=false")
    create(primary)
    wait_for(lambda: advice().endswith("pgquorum edit-config -s slots_automatic=true"), "the advice")
    configure(cluster, "-s", "slots_automatic=true")
    protected(cluster, "cdc")

    configure(cluster, "-s", "synchronous_mode=off")
    wait_for(lambda: "slots.cdc={type: logical" in advice(), "the risk of an undeclared slot")
    wait_for(lambda: not any("cdc" in slots(node) for node in cluster.standbys()), "the copies to go")
    assert "cdc" in slots(primary) and slot_findings(primary) == {"slot_undeclared"}


def test_the_owners_declaration_takes_over(make_cluster):
    cluster, primary = publisher(make_cluster, 15, size=1)
    create(primary)
    generation = wait_for(lambda: told(primary)["generation"], "the declaration")
    configure(cluster, "-s", "slots.cdc={type: logical, database: postgres, plugin: test_decoding}")
    wait_for(lambda: "automatic" not in primary.rest("/state")[1]["slots"]["cdc"], "the record to lose its mark")
    assert told(primary)["generation"] == generation

    primary.sql("select pg_drop_replication_slot('cdc')")
    wait_for(lambda: told(primary)["gaps"] == 1, "the loss")
    assert "cdc" not in slots(primary) and "lost" in told(primary)
    assert "pgquorum edit-config -s slots.cdc=null" in cluster.cli("slots").stdout
    configure(cluster, "-s", "slots.cdc=null")
    gone(cluster)


def test_an_abandoned_slot_is_reported_and_then_given_up(make_cluster):
    cluster, primary = publisher(make_cluster, 15, size=1)
    configure(cluster, "-p", "max_slot_wal_keep_size=96MB")
    create(primary)
    wait_for(lambda: told(primary)["generation"], "the declaration")

    def write_segments(count):
        for _ in range(count):
            primary.sql("select pg_logical_emit_message(false, 'filler', ''), pg_switch_wal()")
        primary.sql("checkpoint")

    write_segments(4)
    wait_for(lambda: "slot_near_limit" in slot_findings(primary), "the warning")
    write_segments(6)
    seen_everywhere(primary, "slot_lost", "wrong", words="removed WAL")
    with pytest.raises(psycopg2.errors.ObjectNotInPrerequisiteState):
        primary.sql("select pg_logical_slot_peek_changes('cdc', null, null)")
    configure(cluster, "-s", "ignore_slots=[{name: cdc}]")
    gone_everywhere(primary, "slot_lost")


@pytest.mark.parametrize("old, kept", [(13, False), (17, True)])
def test_a_major_upgrade(make_cluster, old, kept):
    cluster, primary = with_decoding(old_cluster(make_cluster, old, size=1))
    create(primary)
    generation = wait_for(lambda: told(primary)["generation"], "the declaration")
    with consuming(cluster) as consumer:
        primary.sql("insert into orders values (1)")
        wait_for(lambda: consumer.confirmed[1], "the consumer to confirm")
        upgrade(cluster, *to(18), "--yes")
        primary.sql("insert into orders values (2)")
        if not kept:
            seen_everywhere(primary, "slot_lost", "wrong", words="major upgrade")
            assert "cdc" not in slots(primary)
            return
        consumer.wait_for([2])
    assert told(primary)["generation"] == generation
    wait_for(lambda: primary.sql("select pg_drop_replication_slot('cdc')"), "the drop")
    wait_for(lambda: not primary.rest("/slots")[1]["slots"], "the declaration to go")
    assert not primary.rest("/slots")[1]["lost"]


def test_a_restore_ends_the_slot(make_cluster):
    cluster, primary = with_decoding(backed_up_cluster(make_cluster))
    create(primary)
    protected(cluster, "cdc")
    prepare(cluster, insert(cluster, 1), "--switch")
    new = cluster.wait_primary()
    seen_everywhere(new, "slot_lost", "wrong", words="a restore")
    assert "cdc" not in slots(new)


def test_many_slots_share_one_restart_and_all_copies_move(make_cluster):
    """The consumers never rest, so each plan advances the first slots again."""
    count = 60
    cluster, _ = publisher(make_cluster, 15)
    configure(cluster, "-p", f"max_replication_slots={count + 10}")
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    primary = cluster.settle()
    primary.sql("select pg_create_logical_replication_slot('feed' || n, 'pgoutput') from generate_series(1, %s) n",
                count)
    logical = "from pg_replication_slots where slot_type = 'logical'"
    for node in cluster.standbys():
        wait_for(lambda node=node: node.value(f"select count(*) {logical}") == count, f"all copies on {node}", 120)
    assert cluster.settle() is primary
    goal = primary.value("select pg_logical_emit_message(true, 'goal', '')")

    def all_have_moved():
        primary.sql("select pg_logical_emit_message(true, 'more', '')")
        primary.sql(f"select pg_replication_slot_advance(slot_name, pg_current_wal_flush_lsn()) {logical}")
        return all(node.value(f"select min(confirmed_flush_lsn) >= %s {logical}", goal) for node in cluster.standbys())

    wait_for(all_have_moved, "every copy to follow its consumer")


def test_a_new_slot_is_not_called_safe_and_its_copy_logs_nothing(make_cluster):
    cluster, primary = publisher(make_cluster, 15)
    standby = cluster.standbys()[0]
    configure(cluster, "-s", "loop_wait=5")
    create(primary)
    assert "cdc on" in cluster.cli("slots", "wait", "--timeout", "0", node=standby, check=False).stderr
    protected(cluster, "cdc")

    primary.sql("insert into orders values (1)")
    goal = primary.value("select end_lsn from pg_replication_slot_advance('cdc', pg_current_wal_flush_lsn())")
    wait_for(lambda: slots(standby, "confirmed_flush_lsn")["cdc"] == (goal,), "the copy to follow")
    assert "logical decoding" not in standby.whole_log()
