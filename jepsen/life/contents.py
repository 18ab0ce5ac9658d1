"""Reads all data of a member or of a restored copy, and compares it with the application's account."""

import os
import time
from contextlib import closing, suppress

import psycopg2
from jepsen.life.application import DATABASES, INDEXES
from jepsen.life.owner import Violation
from lab import processes
from lab.sql import connect, query
from life import Target

TABLES = ("select relname from pg_class where relnamespace = 'public'::regnamespace and relkind in ('r', 'p') "
          "and not relispartition and relname <> 'journal'")
DIGEST = "select count(*), md5(coalesce(string_agg(id || body, '' order by id), '')) from {}"
CHECK_INDEXES = ("select bt_index_check(c.oid, true) from pg_class c join pg_am a on a.oid = relam "
                 "where amname = 'btree' and relkind = 'i' and relname <> all(%s)")
DAMAGE = ("XX", "58")  # the classes of errors that bad files cause
CATCH_UP = 30  # attempts to read a member


def ask(cursor, statement, *values):
    cursor.execute(statement, values or None)
    return cursor.fetchall()


def is_damage(error):
    return (error.pgcode or "").startswith(DAMAGE)


def read_table(cursor, table):
    try:
        return ask(cursor, DIGEST.format(table))[0]
    except psycopg2.Error as error:
        if not is_damage(error):
            raise
        return str(error).strip()


def check_tables(owner, cursor, database, ledger):
    journal = [number for number, in ask(cursor, "select change from journal order by position")]
    tables = {table: read_table(cursor, table) for table, in ask(cursor, TABLES) if table not in owner.spoiled}
    yield from owner.application.account.compare(database, ledger, journal, tables, owner.spoiled)
    if ask(cursor, "select 1 from journal_position_seq where last_value < (select max(position) from journal)"):
        yield f"{database}: a sequence is behind its table"
    rows = ask(cursor, "select count(body) from items")
    cursor.execute("set enable_seqscan = off; set jit = off")
    for index, condition in INDEXES.items():  # amcheck knows only B-trees
        if (found := ask(cursor, f"select count(body) from items where {condition}")) != rows:
            yield f"{database}: the index {index} finds {found[0][0]} of {rows[0][0]} rows"


def amcheck(owner, cursor, dsn):
    """pg_amcheck needs the extension of PostgreSQL 14. With an older one, this calls its check of indexes."""
    excused = [name for table in owner.spoiled for name in (table, f"{table}_pkey")]
    if not ask(cursor, "select 1 from pg_proc where proname = 'verify_heapam'"):
        ask(cursor, CHECK_INDEXES, excused)
        return
    program = os.path.join(owner.versions[max(owner.versions)], "pg_amcheck")
    result = processes.run([program, "--heapallindexed", *(f"--exclude-relation={name}" for name in excused), dsn],
                           check=False)
    if result.returncode:
        ask(cursor, "select 1")  # raises if the server has merely stopped
        yield f"pg_amcheck: {' '.join((result.stdout + result.stderr).split())[:400]}"


def differences(owner, host):
    """What is wrong with the data of a host on which the application changes nothing now."""
    begun, ledger, problems = time.monotonic(), set(host.ids()), []
    for database in ("postgres", *DATABASES):
        dsn = host.dsn(dbname=database, connect_timeout=10)
        try:
            with closing(connect(dsn)) as connection, connection.cursor() as cursor:
                if database in DATABASES:
                    problems.extend(check_tables(owner, cursor, database, ledger))
                problems.extend(amcheck(owner, cursor, dsn))
        except psycopg2.Error as error:
            if not is_damage(error):
                raise
            problems.append(f"{database}: {error}".strip())
    owner.counts["copies compared"] += 1
    owner.say(f"  {host} has {len(problems)} differences ({time.monotonic() - begun:.0f} s)")
    return problems


def generation(node):
    """Changes with each restore, upgrade, rewind and base backup, since those write one of these files."""
    paths = (os.path.join(node.inside(node.data), name) for name in ("PG_VERSION", "backup_label.old"))
    return [os.stat(path).st_ctime_ns for path in paths if os.path.exists(path)]


def compare_member(owner, node, target, attempts):
    """Returns why the member cannot be compared, or None."""
    for _ in range(attempts):
        try:
            with owner.application.held():
                obstacle = "; ".join(owner.lineage.compare(node.ids(), target))
            if not obstacle:
                compared = generation(node)
                if problems := differences(owner, node):
                    raise Violation("contents", f"on the member {node}: {'; '.join(problems[:8])}")
                owner.compared[node] = compared
                return None
        except (psycopg2.Error, OSError) as error:
            obstacle = str(error)
        time.sleep(1)
    return obstacle


def compare_members(owner, nodes, attempts=CATCH_UP):
    """Returns why some could not be compared. The ledger goes on meanwhile, and a member that has its next row has all
    changes."""
    application = owner.application
    with application.changing:
        for database in ("postgres", *DATABASES):
            with suppress(psycopg2.Error):  # an upgrade leaves this to the owner
                query(application.host.dsn(dbname=database), "alter extension amcheck update")
        if not application.resumes(attempts):
            return ["no write is acknowledged"]
        target = Target(owner.lineage.rows)
        return [f"on {node}: {why}" for node in nodes if (why := compare_member(owner, node, target, attempts))]


def compare_replaced_members(owner):
    """Those whose data was replaced since their last comparison. One that cannot be read now stays due."""
    primary = owner.application.primary()
    if not primary or owner.faults or owner.running() or owner.lineage.permits:
        return
    serving = [node for node in owner.lab.reachable(owner.lab.nodes) if node is primary or owner.streams(node)]
    if due := [node for node in serving if generation(node) != owner.compared.get(node)]:
        compare_members(owner, due, attempts=3)
