"""Nothing but a stop ends a commit's wait for a standby (S190), and the module for that harms nothing (S191)."""

import contextlib
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg2.errors
import pytest

from lab import isolation, plain_postgres
from lab.features.canceled_commits import (MAJORS, SOURCES, await_standby, begin_commit, cancel_in_vain, has_module,
                                           holds_a_cancel, terminate)
from lab.features.configuration import configure, set_in_auto_conf
from lab.features.findings import seen_everywhere
from lab.host import init_cluster
from lab.postgres_versions import programs_of
from lab.processes import alive, run, thaw, wait_for
from lab.story import step

LIBRARIES = "shared_preload_libraries"
on_every_version = pytest.mark.parametrize("major", MAJORS)


def is_of_type(expression, type_name):
    return f"__builtin_types_compatible_p(typeof({expression}), {type_name})"


def same_field(ours, theirs, field, their_field=None):
    their_field = their_field or field
    return (f"offsetof({ours}, {field}) == offsetof({theirs}, {their_field}) && "
            + is_of_type(f"(({ours} *)0)->{field}", f"typeof((({theirs} *)0)->{their_field})"))


def claims_about(major):
    """What server_abi.h cannot declare as the real headers do."""
    constants = re.findall(r"\bABI_(\w+) =", (SOURCES / "server_abi.h").read_text())
    assert "XACT_EVENT_PRE_COMMIT" in constants
    utility = ("void (PlannedStmt *, const char *, " + "bool, " * (major >= 14) + "ProcessUtilityContext, "
               f"ParamListInfo, QueryEnvironment *, DestReceiver *, {'QueryCompletion' if major >= 13 else 'char'} *)")
    methods = ("flush_if_writable", "is_send_pending", "putmessage", "putmessage_noblock")
    tags = [is_of_type("CreateCommandTag", "unsigned (Node *)"),
            is_of_type("GetCommandTagName", "const char *(unsigned)")]
    jumble = "" if major < 14 else ", JumbleState *" if major < 19 else ", const JumbleState *"
    place = "const char *, int, const char *"
    reports = [is_of_type("errstart", f"bool (int, {place + ', ' if major == 12 else ''}const char *)"),
               is_of_type("errfinish", f"void ({'int, ...' if major == 12 else place})")]
    return [f"PG_VERSION_NUM / 10000 == {major}", f"MAGIC_LEN({major}) == sizeof(Pg_magic_struct)",
            "sizeof(struct magic_block) >= sizeof(Pg_magic_struct)",
            *(f"(int)ABI_{name} == (int){name}" for name in constants),
            "__builtin_strcmp(ABI_PM_STATUS_STOPPING, PM_STATUS_STOPPING) == 0",
            is_of_type("*post_parse_analyze_hook", f"void (ParseState *, Query *{jumble})"),
            "offsetof(struct query, utility_statement) == offsetof(Query, utilityStmt)",
            "offsetof(struct alter_system, set) == offsetof(AlterSystemStmt, setstmt)",
            same_field("struct set_variable", "VariableSetStmt", "name"),
            is_of_type("ExtractSetVariableArgs", "char *(VariableSetStmt *)"), f"ERROR_LEVEL({major}) == ERROR",
            *reports,
            is_of_type("standard_ProcessUtility", utility), is_of_type("*ProcessUtility_hook", utility),
            *(is_of_type(name, "void (QueryDesc *, int)")
              for name in ("standard_ExecutorStart", "*ExecutorStart_hook")),
            *(tags if major >= 13 else [is_of_type("CreateCommandTag", "const char *(Node *)")]),
            *[is_of_type("pqsignal", "signal_handler *(int, signal_handler *)")] * (major == 17),
            is_of_type("GetFlushRecPtr", f"uint64_t ({'uint32_t *' if major >= 15 else 'void'})"),
            is_of_type("CacheRegisterSyscacheCallback(AGGFNOID, (SyscacheCallbackFunction)0, (Datum)0)", "void"),
            "sizeof(Datum) == sizeof(uintptr_t)",
            is_of_type("PqCommMethods", "const PQcommMethods *"), f"COMM_METHODS_LEN({major}) == sizeof(PQcommMethods)",
            *(same_field("struct comm_methods", "PQcommMethods", method) for method in methods),
            "offsetof(Port, sock) == 0", is_of_type("MyProcPort->sock", "int"),
            is_of_type("MyWalSnd", "WalSnd *"), same_field("struct wal_sender", "WalSnd", "sent_lsn", "sentPtr"),
            f"SENDER_PRIORITY_OFFSET({major}) == offsetof(WalSnd, sync_standby_priority)",
            is_of_type("MyWalSnd->sync_standby_priority", "int"),
            is_of_type("WalSndCtl", "WalSndCtlData *"), same_field("struct wal_senders", "WalSndCtlData", "lsn"),
            is_of_type("WalReceiverFunctions", "WalReceiverFunctionsType *"),
            is_of_type("*WalReceiverFunctions->walrcv_send", "void (WalReceiverConn *, const char *, int)"),
            is_of_type("*WalReceiverFunctions->walrcv_receive", "int (WalReceiverConn *, char **, int *)"),
            is_of_type("*WalReceiverFunctions->walrcv_startstreaming",
                       "bool (WalReceiverConn *, const WalRcvStreamOptions *)"),
            is_of_type("*WalReceiverFunctions->walrcv_endstreaming", "void (WalReceiverConn *, TimeLineID *)"),
            "offsetof(WalReceiverFunctionsType, walrcv_connect) == 0",
            is_of_type("*WalReceiverFunctions->walrcv_connect",
                       f"WalReceiverConn *(const char *, {'bool, ' * max(min(major - 14, 3), 1)}"
                       "const char *, char **)"),
            is_of_type("load_external_function",
                       f"{'PGFunction ' if major < 13 else 'void *'}(const char *, const char *, bool, void **)"),
            same_field("struct stream_options", "WalRcvStreamOptions", "start_lsn", "startpoint"),
            same_field("struct stream_options", "WalRcvStreamOptions", "timeline", "proto.physical.startpointTLI"),
            *(f"RECEIVER_FUNCTIONS_INDEX({major}) * sizeof(void *) + offsetof(struct receiver_functions, {ours})"
              f" == offsetof(WalReceiverFunctionsType, walrcv_{theirs})"
              for ours, theirs in (("start", "startstreaming"), ("end", "endstreaming"), ("receive", "receive"),
                                   ("send", "send"))),
            "SizeOfXLogShortPHD == WAL_PAGE_HEADER_MIN",
            "SizeOfXLogLongPHD == WAL_PAGE_HEADER_MAX", "XLOG_BLCKSZ % WAL_PAGE_MIN == 0"]


@on_every_version
def test_declarations_match_the_real_headers(major, tmp_path):
    """The compiler refuses a second declaration of another type."""
    prefix = Path(programs_of(major)).resolve().parent
    places = [prefix / "include/server", prefix / f"../../../include/postgresql/{major}/server"]
    include = next((place for place in places if place.exists()), None)
    if include is None:
        pytest.skip(f"the server headers of PostgreSQL {major} are not installed")
    headers = ("fmgr miscadmin pgstat access/parallel access/xact access/xlog access/xlog_internal libpq/libpq "
               "parser/analyze postmaster/bgworker replication/slot replication/syncrep replication/walsender "
               "replication/walreceiver replication/walsender_private storage/ipc storage/latch storage/pmsignal "
               "tcop/pquery tcop/tcopprot tcop/utility utils/guc utils/inval utils/memutils utils/pidfile "
               "utils/snapmgr utils/syscache utils/timestamp").split()
    headers += ["executor/executor", "access/timeline", "replication/origin"] + ["postmaster/interrupt"] * (major >= 13)
    headers += ["access/xlogrecovery"] * (major >= 15)
    shared = (SOURCES / "server_abi.h").read_text().split("struct Latch;")[1].split("#ifndef POSTGRES_H")[0]
    declared = {*re.findall(r"^(?!extern)[\w *]+[ *](\w+)\(", shared, re.M),
                *re.findall(r"(\w+)[;,]", " ".join(re.findall(r"^extern [^(\n]*;", shared, re.M)))}
    assert {"WaitLatch", "ProcDiePending", "SyncRepStandbyNames"} <= declared
    lines = ['#include "postgres.h"', "#undef ENABLE_GSS",  # libpq.h would need Kerberos's headers
             *(f'#include "{name}.h"' for name in headers),
             *(f"typeof({name}) *has_{name};" for name in sorted(declared)),  # or ours would be the only declaration
             '#include "server_abi.h"', *(f'_Static_assert({claim}, "{claim}");' for claim in claims_about(major))]
    (tmp_path / "xlocale.h").touch()  # conda-forge builds with a glibc that still has it
    subprocess.run(["gcc", "-fsyntax-only", "-D_GNU_SOURCE", f"-I{include}", f"-I{SOURCES}", f"-I{tmp_path}",
                    f"-idirafter{prefix}/include", "-xc", "-"], input="\n".join(lines), text=True, check=True)


def single(make_cluster, **more):
    cluster = init_cluster(make_cluster, size=1, **more)
    return cluster, cluster.primary()


def restart(node):
    node.cluster.cli("restart", node.name, "--force")
    node.cluster.settle()


def pending(node):
    report = wait_for(lambda: (status := node.rest("/config-status")[1])["loaded"] and status, "the settings")
    return set(report.get("pending_restart_reason", ()))


@contextlib.contextmanager
def stalled(node):
    """Yields a pool, whose statements have ended after the block."""
    with ThreadPoolExecutor() as pool:
        await_standby(node, "absent")
        try:
            yield pool
        finally:
            await_standby(node, "")


def canceled_while_waiting(node, session, statement):
    """The statement's exception, or None."""
    with stalled(node) as pool:
        commit = begin_commit(pool, node, session, statement)
        cancel_in_vain(session, commit)
    assert session.notices == []
    return commit.exception()


@on_every_version
def test_only_a_waiting_commit_is_held(make_cluster, major):
    cluster, node = single(make_cluster, bin_dir=programs_of(major))
    configure(cluster, "-s", "synchronous_mode=off", "-p", "max_prepared_transactions=1",
              "-p", "log_min_duration_statement=0")
    restart(node)
    node.sql("""create table t (what text);
        create procedure fill(what text) language plpgsql as
            'begin for i in 1..1000 loop insert into t values (what); commit; end loop; end';
        create table slow (n int);
        create function sleep() returns trigger language plpgsql as 'begin perform pg_sleep(60); return null; end';
        create constraint trigger sleep after insert on slow initially deferred
            for each row execute function sleep()""")
    canceled = psycopg2.errors.QueryCanceled

    def rows(what):
        return node.value("select count(*) from t where what = %s", what)

    with contextlib.closing(node.connect()) as session:
        execute, pid = session.cursor().execute, session.get_backend_pid()

        with step("a statement that has committed succeeds, and its cancel does not hit the next one"):
            assert canceled_while_waiting(node, session, "insert into t values ('plain')") is None
            execute("select pg_sleep(0.01)")
            execute("begin; insert into t values ('plain')")
            assert canceled_while_waiting(node, session, "commit") is None
            execute("begin; insert into t values ('plain')")
            assert canceled_while_waiting(node, session, "prepare transaction 'one'") is None
            assert canceled_while_waiting(node, session, "commit prepared 'one'") is None
            assert rows("plain") == 3

        with step("a termination ends a session after its commit, or at once if it does not wait"):
            with stalled(node) as pool:
                other, idle = node.connect(), node.connect()
                other_pid = other.get_backend_pid()
                begin_commit(pool, node, other, "insert into t values ('terminated')")
                assert terminate(node, other_pid) and rows("terminated") == 0
                idle.cursor().execute("set synchronous_commit = local; insert into t values ('idle')")
                assert not terminate(node, idle.get_backend_pid())
            wait_for(lambda: not alive(other_pid), "the session's end")
            assert rows("terminated") == 1

        with step("the cancel ends a procedure or a script after that commit"):
            assert isinstance(canceled_while_waiting(node, session, "call fill('call')"), canceled)
            script = "begin; insert into t values ('script'); commit; insert into t values ('script')"
            assert isinstance(canceled_while_waiting(node, session, script), canceled)
            assert rows("call") == rows("script") == 1

        with step("so does statement_timeout"):
            execute("set statement_timeout = '2s'")
            with stalled(node) as pool:
                commit = begin_commit(pool, node, session, "call fill('timeout')")
                wait_for(lambda: commit.done() or holds_a_cancel(pid), "the timeout")
                assert not commit.done()
            assert "statement timeout" in str(commit.exception()) and rows("timeout") == 1
            execute("reset statement_timeout")

        with step("a statement or a deferred trigger is canceled at once"), stalled(node) as pool:
            for statement in ("insert into t values ('early'); select pg_sleep(60)", "insert into slow values (1)"):
                work = pool.submit(execute, statement)
                wait_for(lambda: node.sql("select 1 from pg_stat_activity where wait_event = 'PgSleep'"), "its sleep")
                session.cancel()
                assert isinstance(work.exception(), canceled)

        with step("a commit that fails holds no later cancel"), contextlib.closing(node.connect()) as other:
            for each in (session, other):
                each.cursor().execute("begin isolation level serializable; insert into t select count(*) from t")
            other.cursor().execute("commit")
            with pytest.raises(psycopg2.errors.SerializationFailure):
                execute("commit")
            execute("set statement_timeout = '1s'")
            with pytest.raises(canceled):
                execute("select pg_sleep(60)")
            execute("reset statement_timeout")

        with step("a stop waits neither for a held commit nor for one at an exit"), ThreadPoolExecutor() as pool:
            pooled = node.connect()
            pooled.cursor().execute("set local synchronous_commit = off; create temporary table dropped_at_exit ()")
            await_standby(node, "absent")
            commit = begin_commit(pool, node, session, "insert into t values ('stop')")
            cancel_in_vain(session, commit)
            assert terminate(node, pid)
            assert node.stop() == 0
            assert isinstance(commit.exception(), psycopg2.OperationalError)
            assert "database system is shut down" in node.whole_log() and "killing PostgreSQL" not in node.whole_log()


def test_the_owners_libraries_stay(make_cluster):
    cluster, node = single(make_cluster)

    def runs_with(setting, *names):
        maps = Path(f"/proc/{node.postmaster()}/maps").read_text()
        assert has_module(node) and node.value(f"show {LIBRARIES}") == setting
        assert set(re.findall(r"/(auto_explain|pg_stat_statements)\.so", maps)) == set(names)

    def restart_applies(*expected):
        wait_for(lambda: pending(node) == {LIBRARIES}, "a pending restart")
        restart(node)
        runs_with(*expected)
        assert pending(node) == set()

    with step("a reload finds no difference"):
        runs_with("pg_stat_statements", "pg_stat_statements")
        configure(cluster, "-p", "work_mem=7MB")
        assert pending(node) == set() and not node.sql("select name from pg_file_settings where error is not null")

    with step("ALTER SYSTEM"):
        set_in_auto_conf(node, LIBRARIES, '"$libdir/auto_explain", pg_stat_statements')
        cluster.cli("reload", node.name, "--force")
        restart_applies('"$libdir/auto_explain", pg_stat_statements', "auto_explain", "pg_stat_statements")
        assert node.rest("/config-status")[1]["overridden"][LIBRARIES] == "ALTER SYSTEM"

    with step("no library"):
        node.sql(f"alter system reset {LIBRARIES}")
        configure(cluster, "-p", f"{LIBRARIES}=null")
        restart_applies("")

    with step("a blank list"):
        configure(cluster, "-p", f"{LIBRARIES}=' '")
        restart(node)
        assert has_module(node)
        configure(cluster, "-p", f"{LIBRARIES}=null")

    with step("an included file"):
        with open(Path(node.data, "postgresql.base.conf"), "a") as file:
            file.write(f"{LIBRARIES} = 'auto_explain'\n")
        cluster.cli("reload", node.name, "--force")
        restart_applies("auto_explain", "auto_explain")

    with step("the last working list replaces a bad one"):
        configure(cluster, "-p", f"{LIBRARIES}=missing")
        cluster.cli("restart", node.name, "--force", check=False)
        seen_everywhere(node, "config_fallback", "wrong", node, LIBRARIES)
        runs_with("auto_explain", "auto_explain")


def test_beside_other_libraries(make_cluster):
    """They have hooks for utility statements, and pg_cron's workers have their own handlers of signals."""
    libraries = ("pg_stat_statements", "pg_cron", "pgaudit")
    directory = run([f"{plain_postgres.bin_dir()}/pg_config", "--pkglibdir"]).stdout.strip()
    if not all(Path(directory, f"{name}.so").exists() for name in libraries):
        pytest.skip("needs pg_cron and pgaudit for this PostgreSQL")
    cluster, node = single(make_cluster)
    configure(cluster, "-s", "synchronous_mode=off", "-p", f"{LIBRARIES}={','.join(libraries)}",
              "-p", "max_prepared_transactions=1")
    restart(node)
    node.sql("create table t (what text); create extension pg_stat_statements; create extension pg_cron;"
             "create extension pgaudit")
    configure(cluster, "-p", "cron.use_background_workers=on")

    with step("their hooks see a held statement"), contextlib.closing(node.connect()) as session:
        session.cursor().execute("set pgaudit.log = 'all'; set pg_stat_statements.track_utility = on")
        session.cursor().execute("begin; insert into t values ('prepared'); prepare transaction 'one'")
        assert canceled_while_waiting(node, session, "commit prepared 'one'") is None
        assert node.sql("select 1 from pg_stat_statements where query like 'commit prepared%%'")
        wait_for(lambda: re.search(r"AUDIT: .*COMMIT PREPARED", node.whole_log()), "the audit record")

    def waiting(kind):
        found = "select pid from pg_stat_activity where wait_event = 'SyncRep' and backend_type = %s"
        return wait_for(lambda: node.sql(found, kind), f"a commit of {kind}")[0][0]

    with step("a job's termination waits for its commit"):
        node.sql("create table gate ()")
        at_gate = "do $$ begin while not exists (select from gate) loop perform pg_sleep(0.1); end loop; end $$"
        for job in (at_gate, f"{at_gate}; insert into t values ('job')"):
            node.sql("select cron.schedule('@reboot', %s)", job)
        restart(node)
        wait_for(lambda: node.value("select count(*) from cron.job_run_details where status = 'running'") == 2, "both")
        await_standby(node, "absent")
        node.sql("set synchronous_commit = local; insert into gate default values")
        assert terminate(node, waiting("pg_cron")) and not node.sql("select 1 from t where what = 'job'")

    with step("a stop waits neither for that job, nor for the launcher, which records the end of the other"):
        waiting("pg_cron launcher")
        logged = len(node.whole_log())
        assert node.stop() == 0
        assert "checkpoint starting: shutdown" in node.whole_log()[logged:]
    assert "PANIC" not in node.whole_log()


THREAD = """
#include <pthread.h>
#include <unistd.h>
static void *idle(void *unused) { for (;;) pause(); }
void _PG_init(void) { pthread_t thread; pthread_create(&thread, 0, idle, 0); }
"""
CHAINED_HANDLER = """
#include <signal.h>
void (*pqsignal(int signo, void (*handler)(int)))(int);
static void (*earlier)(int);
static void handle(int signo) { earlier(signo); }
void _PG_init(void) { earlier = pqsignal(SIGINT, handle); }
"""


def with_library(make_cluster, source, **more):
    """A server with the table t, and the path of a library that it can load."""
    cluster, node = single(make_cluster, **more)
    configure(cluster, "-s", "synchronous_mode=off")
    restart(node)
    node.sql("create table t (n int)")
    (module,) = Path(node.raft).glob("commit-module-*")  # the library takes its magic block from there
    library = f"{cluster.directory}/library.so"
    subprocess.run(["gcc", "-shared", "-fPIC", "-o", library, "-xc", "-", "-xnone", "-Wl,--no-as-needed", module],
                   input=source, text=True, check=True)
    return node, library


def test_a_librarys_thread_lets_no_signal_through(make_cluster):
    """Such a thread blocks no signal, like that of a PL/Python function with a ThreadPoolExecutor."""
    node, library = with_library(make_cluster, THREAD)
    with contextlib.closing(node.connect()) as session, stalled(node) as pool:
        pid = session.get_backend_pid()
        session.cursor().execute("load %s", (library,))
        assert len(os.listdir(f"/proc/{pid}/task")) == 2
        cancel_in_vain(session, begin_commit(pool, node, session, "insert into t values (1)"))
        assert terminate(node, pid) and not node.sql("select from t")


@pytest.mark.parametrize("major", [16, 17])
@pytest.mark.parametrize("loads_first", [False, True])
def test_a_library_may_chain_its_handler(make_cluster, major, loads_first):
    """As PostGIS does. From version 18 on, pqsignal() does not return the earlier handler."""
    node, library = with_library(make_cluster, CHAINED_HANDLER, bin_dir=programs_of(major))
    statements = [f"load '{library}'", "insert into t values (1)"]
    with contextlib.closing(node.connect()) as session:
        for statement in statements if loads_first else reversed(statements):
            session.cursor().execute(statement)
        with pytest.raises(psycopg2.Error) as error:
            session.cursor().execute("set statement_timeout = '100ms'; select pg_sleep(60)")
        assert isinstance(error.value, psycopg2.errors.QueryCanceled)
        assert canceled_while_waiting(node, session, "insert into t values (2)") is None


def test_a_bad_file_refuses_nothing(make_cluster):
    _, node = single(make_cluster)
    (module,) = Path(node.raft).glob("commit-module-*")
    intact = module.read_bytes()

    with step("the file has the name of another release's"):
        module.rename(module.with_name("commit-module-0123456789abcdef.so"))
        assert node.value("select 1") == 1
        restart(node)
        assert has_module(node) and list(Path(node.raft).glob("commit-module-*")) == [module]

    with step("it is damaged, and is not overwritten"):
        module.unlink()
        module.write_bytes(intact[:1000])
        with open(module, "rb") as damaged:
            restart(node)
            assert has_module(node) and module.read_bytes() == intact and damaged.read() == intact[:1000]

    with step("it cannot be written"):
        module.unlink()
        module.mkdir()
        restart(node)
        seen_everywhere(node, "commit_module_missing", "risk", node)


@pytest.mark.skipif(os.geteuid() != 0 or bool(isolation.obstacle()), reason="needs root and namespaces")
def test_noexec(make_cluster):
    cluster, node = single(make_cluster)
    assert node.stop() == 0
    run(["mount", "--bind", "-o", "noexec", node.raft, node.raft], as_root=True)
    try:
        node.start()
        wait_for(lambda: "started PostgreSQL" in node.log(), "a start")
        assert "starting PostgreSQL without the commit module: FATAL:  could not load library" in node.log()
        cluster.settle()
        assert not has_module(node) and node.value(f"show {LIBRARIES}") == "pg_stat_statements"
        node.kill_agent()
        node.start()
        seen_everywhere(node, "commit_module_missing", "risk", node)
        assert pending(node) == set()
    finally:
        run(["umount", "--lazy", node.raft], as_root=True)


def test_the_data_directory_does_not_name_the_module(make_cluster):
    """So no copy of it does."""
    _, node = single(make_cluster)
    assert node.stop() == 0
    assert run(["grep", "-rlE", "--exclude-dir=log", "commit[-_]module", node.data], check=False).stdout == ""
    (module,) = Path(node.raft).glob("commit-module-*")
    module.unlink()
    run([f"{plain_postgres.bin_dir()}/pg_ctl", "restart", "-D", node.data, "-l", f"{node.directory}/by-hand.log"])
    assert not has_module(node) and node.value(f"show {LIBRARIES}") == "pg_stat_statements"


def test_no_retry_succeeds_after_the_postmasters_death(make_cluster):
    """The retry is busy at that moment, so it does not notice. The frozen agent cannot end it first."""
    cluster, node = single(make_cluster, options=["--ttl", "30"])
    configure(cluster, "-s", "synchronous_mode=off")
    restart(node)
    node.sql("create table orders (id int primary key)")
    retry = ("do $$ begin while not exists (select from orders) loop end loop; "
             "insert into orders values (1) on conflict do nothing; end $$")
    await_standby(node, "absent")
    with ThreadPoolExecutor() as pool:
        begin_commit(pool, node, node.connect(), "insert into orders values (1)")
        outcome = pool.submit(node.sql, retry)
        wait_for(lambda: node.value("select count(*) from pg_stat_activity where query = %s", retry), "the retry")
        frozen = node.freeze_agent()
        try:
            node.kill_postmaster()
            assert isinstance(outcome.exception(60), psycopg2.OperationalError)
        finally:
            thaw(frozen)
