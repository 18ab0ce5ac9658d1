"""Declared replication slots and their copies."""

from lab.features.configuration import configure
from lab.processes import wait_for

LOGICAL = {
    "slots": {"cdc": {"type": "logical", "database": "postgres", "plugin": "test_decoding"}},
    "postgresql": {"parameters": {"wal_level": "logical"}},
}
RESTART = "restarting PostgreSQL to copy the primary's logical replication slots"
WAL_LEVEL = {"postgresql": LOGICAL["postgresql"]}


def slots(node, columns="slot_name"):
    return {row[0]: row[1:] for row in node.sql(f"select slot_name, {columns} from pg_replication_slots")}


def ready(cluster, slot="cdc"):
    """The slot is usable on every node, with one generation: returned."""
    generations = set()
    for node in cluster.nodes:
        member = told(node, slot)["members"][node.name]
        if member["condition"] != "ready":
            raise ValueError(f"{node}: {member}")
        generations.add(member["generation"])
    return len(generations) == 1 and generations.pop()


def wait_copied(cluster):
    """The same where nobody consumes: from PostgreSQL 17 on a confirmation spares the standbys a restart."""

    def condition():
        primary = cluster.wait_primary()
        if primary.value("select current_setting('server_version_num')::int >= 170000"):
            primary.sql("checkpoint")
            primary.sql("select pg_replication_slot_advance('cdc', pg_current_wal_lsn())")
        return ready(cluster)

    return wait_for(condition, "slot cdc to be copied everywhere")


def told(node, slot="cdc"):
    return node.rest("/slots")[1]["slots"][slot]


def set_tags(node, **tags):
    node.extra = {"tags": tags}
    node.write_config()
    node.rest("/reload", "POST")


def confirmed(node):
    return node.value("select confirmed_flush_lsn from pg_replication_slots where slot_name = 'cdc'")


def inserted(node):
    changes = node.sql("select data from pg_logical_slot_peek_changes('cdc', null, null)")
    return [int(data.rsplit(":", 1)[1]) for (data,) in changes if "INSERT" in data]


def declare_slot(cluster):
    """Gives a cluster made by `init` the logical slot cdc and the table events. Returns the primary."""
    configure(cluster, "-p", "wal_level=logical")
    cluster.cli("restart", "--force", cluster.nodes[0].settings()["scope"])
    primary = cluster.settle()
    primary.sql("create table events (id bigint)")
    configure(cluster, "-s", "slots.cdc={type: logical, database: postgres, plugin: test_decoding}")
    wait_for(lambda: told(primary)["members"][primary.name]["condition"] == "ready", "the slot")
    return primary


def wait_lost(node, slot="cdc"):
    """Returns the reason."""
    return wait_for(lambda: node.rest("/slots")[1]["lost"].get(slot), f"the loss of {slot}")["reason"]


def create_again(primary, slot="cdc"):
    """As the owner of a lost slot does."""
    primary.sql("select pg_create_logical_replication_slot(%s, 'test_decoding')", slot)
    wait_for(lambda: "lost" not in told(primary, slot), f"the next generation of {slot}")
