"""The members' replication slots."""


def slots(node):
    return dict(node.sql("select slot_name, restart_lsn from pg_replication_slots where restart_lsn is not null"))


def findings(node):
    return [(finding["code"], finding["member"]) for finding in node.rest("/findings")[1]["findings"]]
