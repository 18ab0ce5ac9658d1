"""docs/restore/cluster.md: an owner drops a table, and gets it back."""

from pathlib import Path

from lab.features.backups import archive, backed_up_cluster, backup, backup_json
from lab.features.configuration import configure, set_in_auto_conf
from lab.features.findings import gone_everywhere, seen_everywhere
from lab.features.procedures import application, assert_rows, base_backups, fail_over, ids, postmasters
from lab.features.restore import beside, insert, prepare, record, refused, restore, rows
from lab.features.rotation import login_refused
from lab.features.rows_back import printed_statement, restored_name
from lab.processes import wait_for
from lab.story import step


def moment(primary, writers, then="select"):
    """Returns a time, and the writer's rows at that time. The next commit is that of `then`."""
    writers.wait_writes(3)
    writers.pause()
    time = primary.value("select clock_timestamp()::text")
    primary.sql(then)
    kept = ids(primary, writers)
    writers.resume()
    writers.wait_writes(3)
    return time, kept


def returned_to(cluster, writers, kept, but=None):
    """Returns the new primary, once each member has its rows, and of the earlier primaries' exactly `kept`."""
    primary = cluster.settle([node for node in cluster.nodes if node is not but])
    writers.wait_writes(3)
    discarded = before(primary, writers) - kept
    assert discarded
    assert_rows([node for node in cluster.databases() if node is not but], writers, discarded)
    return primary


def before(primary, writers):
    epoch = primary.epoch()
    return {op.id for op in writers.ok() if op.epoch < epoch}


def rotate(cluster, primary):
    """Returns the superuser that it has retired."""
    former = primary.superuser()
    cluster.cli("rotate", "--force", "--now", node=primary)
    return former


def test_restore_in_place(make_cluster):
    cluster = backed_up_cluster(make_cluster)
    configure(cluster, "-s", "backup.incremental_every=1d", "-s", "slots.consumer.type=physical")
    with application(cluster) as writers:
        with step("after two failovers a table is dropped, and then the secrets are rotated"):
            for number in (1, 2):
                insert(cluster, number)
                keeper = fail_over(cluster, writers)
            generation = wait_for(lambda: keeper.rest("/slots")[1]["slots"]["consumer"]["generation"], "the slot")
            target, kept = moment(keeper, writers, "drop table t")
            retired = rotate(cluster, keeper)

        with step("bad requests change nothing"):
            running = postmasters(cluster)
            for said, *words in (("Failed: the plan", "--to=2001-01-01 10:00+00"), ("Failed: the plan", "--to=FF/0"),
                                 ("no restore point 'x'", "--to-point=x"), ("in the future", "--to=2100-01-01 10:00"),
                                 ("is the primary", "--to", target, "--member", keeper.name), ("no restore", "switch")):
                assert said in refused(cluster, *words, "--force")
            assert "not confirmed" in refused(cluster, "--to", target, input="n\n") and postmasters(cluster) == running

        with step("a standby prepares the copy while the primary serves"):
            for node in cluster.nodes:
                set_in_auto_conf(node, "work_mem", "7MB")
            copies, worker = base_backups(cluster), prepare(cluster, target)
            query = "select sum(n), current_setting('listen_addresses'), current_setting('archive_mode') from t"
            assert restore(cluster, "psql", "--", "-Atc", query, node=worker).stdout == "3||off\n"
            assert "\n1\n2\n\\.\n" in restore(cluster, "dump", "--table", "t", node=worker).stdout
            assert f"on the host of {worker.name}" in refused(cluster, "psql", node=keeper)
            assert "DISCARDS all that was committed after" in refused(cluster, "switch", input="n\n")
            assert "another restore" in refused(cluster, "--to", target, "--force")
            assert "has not switched" in refused(cluster, "undo", "--force")
            assert cluster.cli("reinit", worker.name, "--force", check=False).returncode != 0
            assert worker.status("/replica") == 503

        with step("after a cancel it is a standby again, without a base backup"):
            backup(cluster, "now")
            restore(cluster, "cancel")
            assert cluster.settle() is keeper and base_backups(cluster) == copies
            assert_rows(cluster.nodes, writers)
            assert worker.value("show work_mem") == "7MB"

        with step("the switch discards the later commits, and the former primary keeps them"):
            worker = prepare(cluster, target)
            restore(cluster, "switch", input="y\n")
            assert returned_to(cluster, writers, kept, but=keeper) is worker and rows(worker) == [1, 2]
            login_refused(worker, retired)
            wait_for(lambda: worker.rest("/slots")[1]["slots"]["consumer"]["generation"] > generation, "a new slot")
            seen_everywhere(worker, "restore_unfinished", "risk", keeper, "former data")
            assert (keeper.postmaster(), keeper.status("/replica")) == (None, 503)
            wait_for(lambda: "restore finish" in cluster.cli("list").stdout, "the reason why its server is stopped")
            for words in (["reinit", keeper.name], ["failover", "--candidate", keeper.name]):
                assert cluster.cli(*words, "--force", check=False).returncode != 0
            timeline = worker.timeline()
            wait_for(lambda: backup_json(cluster, "list")["backups"][-1]["timeline"] == timeline, "a new backup")

        with step("the undo returns to the former data, with the roles of a later rotation"):
            former, in_trial = before(worker, writers), moment(worker, writers)
            archive(cluster)
            retired = rotate(cluster, worker)
            assert "DISCARDS all that was committed since" in restore(cluster, "undo", input="y\n").stdout
            assert returned_to(cluster, writers, former) is keeper
            assert keeper.timeline() == timeline + 1 and keeper.value("select to_regclass('t')") is None
            login_refused(keeper, retired)

        with step("a second restore reaches the commits that the undo has discarded"):
            target, kept = in_trial
            worker = prepare(cluster, target, "--switch")
            restore(cluster, "finish", "--force")
            assert returned_to(cluster, writers, kept) is worker
            gone_everywhere(worker, "restore_unfinished")
            assert rows(cluster.switchover(keeper)) == [1, 2]


def test_restore_in_a_new_directory(make_cluster):
    cluster = backed_up_cluster(make_cluster, size=2, witness=True)
    with application(cluster) as writers:
        with step("a table is dropped after an incremental backup"):
            primary = cluster.primary()
            primary.sql("create database other")
            label = backup_json(cluster, "now")["result"]["label"]
            insert(cluster, 1, 2)
            primary.sql("create table teams as select 1 id; alter table teams add primary key (id);"
                        "create table people (team int references teams on delete cascade);"
                        "insert into people values (1)")
            _, kept = moment(primary, writers, "select pg_create_restore_point('then'); drop table t")
            primary.sql("delete from teams")
            set_in_auto_conf(primary, "work_mem", "7MB")

        with step("the primary prepares a copy beside its data"):
            assert f"backup {label} on member {primary}" in restore(cluster, "--to-point", "then", "--force").stdout
            assert restore(cluster, "psql", "--", "-Atc", "select sum(n) from t", node=primary).stdout == "3\n"

        with step("the drop is found, the copy gives three tables back to their owner alone, and is removed"):
            assert "| public.t | drop " in restore(cluster, "find", "--since=yesterday").stdout
            primary.sql("alter default privileges grant select on tables to app")
            said = restore(cluster, "table", "t", "people", "teams", "--dbname=postgres", node=primary).stdout
            name = restored_name(said)
            assert primary.sql(f"select sum(n), has_table_privilege('app', %s, 'select') from {name}", name) == [
                (3, False)]
            primary.sql(printed_statement(said))
            assert primary.sql("select team, sum(n) from people, t group by team") == [(1, 3)]
            restore(cluster, "cancel")
            assert not beside(primary)

        with step("a copy that is made for a table lacks the other database"):
            said = restore(cluster, "table", "t", "--dbname=postgres", "--to-point=then", "--force",
                           node=primary).stdout
            assert primary.value(f"select sum(n) from {restored_name(said)}") == 3 and not beside(primary)
            other = primary.value("select oid::text from pg_database where datname = 'other'")
            assert other not in record(cluster)["data"]["plan"]["only"]

        with step("the switch exchanges the directories, and the member keeps its settings"):
            restore(cluster, "--to-point", "then", "--force", "--switch")
            assert returned_to(cluster, writers, kept) is primary and rows(primary) == [1, 2]
            assert primary.value("show work_mem") == "7MB"
            assert "restore_command" not in Path(primary.data, "postgresql.auto.conf").read_text()

        with step("the undo exchanges them again"):
            former, (target, kept) = before(primary, writers), moment(primary, writers, "drop database other")
            archive(cluster)
            restore(cluster, "undo", "--force")
            assert returned_to(cluster, writers, former) is primary and not beside(primary)

        with step("a finished restore brings a dropped database back, and leaves no directory"):
            prepare(cluster, target, "--switch")
            restore(cluster, "finish", "--force")
            assert returned_to(cluster, writers, kept) is primary and not beside(primary)
            primary.connect(dbname="other").close()
            assert "from the standby" in backup(cluster, "now").stdout
