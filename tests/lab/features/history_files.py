"""Timeline history files in data directories and archives."""

from contextlib import contextmanager
from pathlib import Path

from lab.cluster import PASSWORD
from lab.features.archive import TAKE
from lab.features.scripts import script
from lab.plain_postgres import PlainPostgres, bin_dir
from lab.ports import free_ports
from lab.processes import run, wait_for

# Keeps every version of a history file that is offered to the archive.
SPY = """case $1 in *.history) cp $1 {offered}/$(basename $1).$(md5sum < $1 | cut -c1-32);; esac
exec {command}
"""


@contextmanager
def recovered(cluster, label, create, *settings):
    """Yields a function that queries one value of a plain server after its recovery. `create` fills its directory."""
    plain = PlainPostgres(f"{cluster.directory}/{label}", free_ports(1)[0])
    cluster.make_directory(plain.directory)
    create(plain.data)
    run(["touch", f"{plain.data}/recovery.signal"])
    Path(plain.directory, "hba").write_text("host all all 127.0.0.1/32 trust\n", encoding="ascii")
    try:
        plain.start(f"config_file={plain.data}/postgresql.base.conf", f"hba_file={plain.directory}/hba", *settings)
        with plain.connect() as connection, connection.cursor() as cursor:

            def value(statement):
                cursor.execute(statement)
                result = cursor.fetchone()[0]
                connection.commit()
                return result

            wait_for(lambda: not value("select pg_is_in_recovery()"), f"the end of the recovery of {label}")
            yield value
    finally:
        plain.close()


def try_out(cluster, create, timeline, restore_command, archive_command):
    settings = "archive_mode=on", f"restore_command={restore_command}", f"archive_command={archive_command}"
    with recovered(cluster, f"copy{timeline}", create, *settings) as value:
        value("create table if not exists of_the_copy (); select txid_current()")
        segment = value("select pg_walfile_name(pg_switch_wal())")
        assert int(segment[:8], 16) == timeline
        wait_for(lambda: value("select last_archived_wal from pg_stat_archiver") == segment, "the copy's archiver")


def name(timeline):
    return f"{timeline:08X}.history"


def text(directory, timeline):
    path = Path(directory, name(timeline))
    return path.read_text(encoding="ascii") if path.exists() else None


def local(node, timeline):
    return text(f"{node.data}/pg_wal", timeline)


def offered(cluster, timeline):
    return {path.read_text(encoding="ascii") for path in Path(cluster.offered).glob(name(timeline) + ".*")}


def with_archive(cluster, mode, command=None, **postgresql):
    """`command` gets the path in $1. The default refuses a file that differs from the archived one."""
    cluster.archive, cluster.offered = f"{cluster.directory}/archive", f"{cluster.directory}/offered"
    cluster.make_directory(cluster.archive)
    cluster.make_directory(cluster.offered)
    command = command or f"{script(cluster, 'take', TAKE)} {cluster.archive} $1 $(basename $1)"
    spy = script(cluster, "spy", SPY.format(offered=cluster.offered, command=command))
    for node in cluster.nodes:
        parameters = {"archive_mode": mode, "archive_command": f"{spy} %p # pgbackrest checks for its name here"}
        node.extra = {"postgresql": {"parameters": parameters, **postgresql}}
        node.write_config()
    return cluster


def write(node, value):
    """Returns the segment that holds the row."""
    node.sql("create table if not exists t (a text)")
    node.sql("insert into t values (%s)", value)
    return node.value("select pg_walfile_name(pg_switch_wal())")


def wait_archived(node, segment):
    done = Path(node.data, "pg_wal", "archive_status", segment + ".done")
    last = "select last_archived_wal from pg_stat_archiver"
    wait_for(lambda: done.exists() or node.value(last) == segment, f"{node} to archive {segment}")


def recovered_rows(cluster, label, create, *settings):
    with recovered(cluster, label, create, *settings) as value:
        return set(value("select array(select a from t)"))


def replication_dsn(node):
    return node.dsn(user="replicator", password=f"'replication {PASSWORD}'")


def base_backup(cluster, node):
    """Returns a function that restores it."""
    path = f"{cluster.directory}/backup"
    run([f"{bin_dir()}/pg_basebackup", "-D", path, "-c", "fast", "-N", "-d", replication_dsn(node)])
    return lambda data: run(["cp", "-a", path, data])
