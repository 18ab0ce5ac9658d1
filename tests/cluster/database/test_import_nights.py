"""Draws nights at the source of an import that follows. In the morning `--finish` must leave what pg_dump finds equal,
or refuse as its rehearsal has. PGQUORUM_NIGHTS=FIRST-LAST chooses the seeds."""

import os
import random
import shutil

from lab.features.configuration import configure
from lab.features.imports import SETTINGS, cancel, contents, database, follow, source_of, traces
from lab.host import init_cluster
from lab.processes import run
from lab.sql import query

DEFINITIONS = """
CREATE TABLE orders (id serial PRIMARY KEY, total int); INSERT INTO orders (total) SELECT generate_series(1, 20);
ALTER TABLE orders ADD paid bool NOT NULL DEFAULT false; CREATE VIEW unpaid AS SELECT id FROM orders WHERE NOT paid;
CREATE TABLE items (id serial, day int, "order" int REFERENCES orders, total int, PRIMARY KEY (id, day))
    PARTITION BY LIST (day);
CREATE TABLE items_0 PARTITION OF items FOR VALUES IN (0); CREATE TABLE items_1 PARTITION OF items FOR VALUES IN (1);
CREATE TABLE remarks (id int, day int, PRIMARY KEY (id, day), FOREIGN KEY (id, day) REFERENCES items);
CREATE TABLE log (day int, total numeric) PARTITION BY LIST (day); CREATE TABLE log_rest PARTITION OF log DEFAULT;
CREATE TABLE log_0 PARTITION OF log FOR VALUES IN (0);
ALTER TABLE log_rest REPLICA IDENTITY FULL; ALTER TABLE log_0 REPLICA IDENTITY FULL;
CREATE FUNCTION logged() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN INSERT INTO public.log VALUES (NEW.day, NEW.total); RETURN NULL; END';
CREATE TRIGGER logged AFTER INSERT ON items FOR EACH ROW EXECUTE FUNCTION logged();
ALTER TABLE items ENABLE ALWAYS TRIGGER logged; CREATE UNLOGGED TABLE cache (n int); CREATE INDEX i0 ON items (total)
"""
# What pg_dump does not show.
BROKEN = """SELECT indexrelid FROM pg_index WHERE NOT indisvalid
    UNION ALL SELECT tgrelid FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid WHERE NOT relhastriggers"""


class Night:
    def __init__(self, seed, cluster, source):
        self.random, self.cluster, self.source = random.Random(seed), cluster, source
        self.days, self.indexes, self.names = [0, 1], ["i0"], iter(range(2, 1000))
        self.may_refuse = False
        self.events = []

    def sql(self, *statements):
        self.source.sql("SET ROLE shop", *statements)

    def write(self):
        n, day = self.random.randrange(1, 99), self.random.choice(self.days)
        self.sql(f"INSERT INTO orders (total) VALUES ({n}), ({n}); INSERT INTO cache VALUES ({n})",
                 f"""INSERT INTO items (day, "order", total) VALUES ({day}, currval('orders_id_seq'), {n})""",
                 f"INSERT INTO remarks VALUES (currval('items_id_seq'), {day})",
                 f"UPDATE orders SET paid = NOT paid WHERE id % 3 = {n % 3}; UPDATE items SET total = total + 1",
                 f"DELETE FROM log WHERE total < {n // 3}; INSERT INTO log VALUES (0, {n})")

    def add_partition(self):
        self.days.append(next(self.names))
        self.sql(f"CREATE TABLE items_{self.days[-1]} PARTITION OF items FOR VALUES IN ({self.days[-1]})")

    def remove_partition(self):
        if len(self.days) > 1:
            day = self.days.pop(self.random.randrange(len(self.days)))
            self.sql(f"DELETE FROM remarks WHERE day = {day}",
                     f"ALTER TABLE items DETACH PARTITION items_{day} {self.random.choice(['', 'CONCURRENTLY'])}",
                     self.random.choice([f"DROP TABLE items_{day}", f"UPDATE items_{day} SET total = 0"]))

    def drop_beside_default(self):
        self.sql("DROP TABLE IF EXISTS log_0")

    def add_table(self):
        name = f"new_{next(self.names)}"
        self.sql(f"CREATE TABLE {name} (id int GENERATED ALWAYS AS IDENTITY, n int); GRANT SELECT ON {name} TO readers",
                 f"INSERT INTO {name} (n) SELECT total FROM orders")

    def add_index(self):
        self.indexes.append(f"i{next(self.names)}")
        on = self.random.choice(["orders (total, id)", "log (day)", f"items ((total + {len(self.events)}))"])
        self.sql(f"CREATE INDEX {self.indexes[-1]} ON {on}")

    def drop_index(self):
        if self.indexes:
            self.sql(f"DROP INDEX {self.indexes.pop(self.random.randrange(len(self.indexes)))}")

    def rewrite(self):
        self.sql(self.random.choice(["VACUUM FULL orders", "VACUUM FULL items", "CLUSTER orders USING orders_pkey",
                                     "GRANT USAGE ON SCHEMA public TO readers"]))

    def rewrite_using(self):
        self.sql("ALTER TABLE orders ALTER total TYPE int USING total + 1")

    def change_column(self):
        self.sql("ALTER TABLE orders ALTER total TYPE bigint")
        self.may_refuse = True

    def truncate(self):
        self.sql(self.random.choice(["TRUNCATE orders CASCADE", "TRUNCATE log", "TRUNCATE items, remarks"]))

    def restart(self):
        self.random.choice([self.source.stop, self.source.close])()
        self.source.start(*SETTINGS)

    def revert(self):
        source, snapshot = self.source, f"{self.source.directory}/snapshot"
        source.stop()
        run(["cp", "-a", source.data, snapshot])
        source.start(*SETTINGS)
        self.write()
        database(self.cluster.primary(), "import", "--finish", "--check", code=None)  # the rows arrive
        source.close()
        shutil.rmtree(source.data)
        os.rename(snapshot, source.data)
        source.start(*SETTINGS)
        self.may_refuse = True

    def fail_over(self):
        lost = self.cluster.settle()
        lost.kill_all()
        self.cluster.wait_primary(other_than=lost)
        lost.start()
        self.cluster.settle()

    def rehearse(self):
        database(self.cluster.primary(), "import", "--finish", "--check", code=None if self.may_refuse else 0)

    def pass_by(self):
        weights = {self.add_partition: 20, self.remove_partition: 20, self.drop_beside_default: 6, self.add_table: 8,
                   self.add_index: 12, self.drop_index: 8, self.rewrite: 12, self.rewrite_using: 8, self.truncate: 10,
                   self.restart: 4, self.rehearse: 3, self.change_column: 1, self.revert: 1, self.fail_over: 1}
        for event in self.random.choices(list(weights), list(weights.values()), k=self.random.randrange(8)):
            self.events.append(event.__name__)
            event()
            self.write()


def test_nights(make_cluster):
    first, last = map(int, os.environ.get("PGQUORUM_NIGHTS", "1-30").split("-"))
    cluster = init_cluster(make_cluster, size=3)
    configure(cluster, "-p", "wal_retrieve_retry_interval=200ms")
    with source_of(cluster, "SELECT") as source:
        for seed in range(first, last + 1):
            source.renew(DEFINITIONS)
            night = Night(seed, cluster, source)
            night.write()
            follow(cluster.primary(), source, "--jobs=1")
            night.pass_by()
            primary = cluster.primary()
            refusal = database(primary, "import", "--finish", "--check", code=None).get("error")
            print(f"night {seed}: {' '.join(night.events)}: {refusal or 'finishes'}", flush=True)
            assert database(primary, "import", "--finish", code=None).get("error") == refusal
            if refusal:
                assert night.may_refuse
                cancel(primary, source)
                continue
            assert contents(primary, "--create") == contents(source, "--create")
            assert not query(primary.dsn(dbname="shop"), BROKEN) and not traces(primary) and not source.traces()
            primary.sql("DROP DATABASE shop WITH (FORCE)")
