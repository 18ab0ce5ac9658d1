"""The story of docs/tasks/rows-back.md, for any kind of host."""

import json
import re

ORDER = "insert into orders (item) select 'tea ' || n from generate_series(1, {}) n"


def printed_statement(said):
    return "\n".join(line for line in said.splitlines() if line.startswith("  "))


def restored_name(said):
    return re.search(r"^(restored_.*) now has the", said, re.M)[1]


def deleted_rows_come_back(restore, app, dbname):
    """`restore(*words)` returns the output of `pgquorum restore`. `app` is an Application that may create tables."""
    with app.undisturbed():
        app.sql(f"create table orders (id serial primary key, item text); {ORDER.format(100)}")
        app.wait_writes(5)
        deleted = app.sql("delete from orders where id between 11 and 50 returning *")
        app.sql(f"{ORDER.format(200)}; update orders set item = 'coffee' where id = 1")
        today = app.sql("table orders order by id")

        (found,) = json.loads(restore("find", "--since", "yesterday", "--format=json"))
        assert [found[key] for key in ("Database", "Table", "Action", "Rows")] == [
            dbname, "public.orders", "delete", 40]
        said = restore("table", "orders", "--dbname", dbname, "--to", found["Target"], "--force")
        assert "triggers" in said and "on purpose" in said and "100 rows" in said and "setval" not in said
        assert "40 missing, 59 equal, 1 with the same key and other contents" in said
        assert app.sql("table orders order by id") == today

        for _ in range(2):
            app.sql(printed_statement(said))
            assert app.sql("table orders order by id") == sorted(today + deleted)
        assert app.sql(f"{ORDER.format(1)} returning id") == [(301,)]
        app.sql(re.search(r"DROP SCHEMA .*", said)[0])
        assert "No restore is in progress" in restore("status")
