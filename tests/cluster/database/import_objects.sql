-- Every common kind of object, for test_import.py. A superuser runs it in the database shop.
CREATE EXTENSION hstore;
CREATE EXTENSION postgres_fdw;
CREATE SCHEMA tools AUTHORIZATION shop;
CREATE EXTENSION pg_trgm SCHEMA tools;
ALTER SCHEMA public OWNER TO shop;
CREATE SERVER elsewhere FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '/nonexistent');
ALTER SERVER elsewhere OWNER TO shop;
SET ROLE shop;
CREATE USER MAPPING FOR shop SERVER elsewhere OPTIONS (user 'x');
CREATE FOREIGN TABLE remote (id int) SERVER elsewhere;
CREATE SCHEMA "Säles; 'x";
CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE TYPE pair AS (a int, b text);
CREATE TYPE span AS RANGE (subtype = float8);
CREATE DOMAIN price AS numeric CHECK (VALUE >= 0);
CREATE COLLATION bytes (locale = 'C');
CREATE SEQUENCE tickets START 100;
CREATE TABLE customers (id serial PRIMARY KEY, name text COLLATE bytes UNIQUE, mood mood, tags hstore, photo bytea);
CREATE TABLE orders (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer int REFERENCES customers, net price,
                     gross numeric GENERATED ALWAYS AS (net * 1.2) STORED, during span,
                     EXCLUDE USING gist (during WITH &&)) WITH (fillfactor = 80);
CREATE TABLE events (day date PRIMARY KEY, body jsonb) PARTITION BY RANGE (day);
CREATE TABLE events_old PARTITION OF events FOR VALUES FROM (MINVALUE) TO ('2020-01-01');
CREATE TABLE events_new PARTITION OF events DEFAULT;
CREATE TABLE notes (body text);
CREATE TABLE "Säles; 'x"."odd "" name" (extra pair) INHERITS (notes);
CREATE UNLOGGED TABLE cache (key text);
CREATE TABLE secrets (who name);
INSERT INTO customers (name, mood, tags, photo) SELECT 'é' || n, 'ok', 'a=>1', '\x00ff' FROM generate_series(1, 100) n;
INSERT INTO orders (customer, net) SELECT n, n FROM generate_series(1, 100) n;
INSERT INTO events VALUES ('2019-01-01', '{"a": 1}'), ('2021-01-01', NULL);
INSERT INTO notes VALUES ('\.'), (E'a;\n\\! b\r\n'), ('');
INSERT INTO "Säles; 'x"."odd "" name" VALUES ('x', (1, 'y'));
INSERT INTO cache VALUES (nextval('tickets'));
INSERT INTO secrets VALUES ('web'), ('shop');
ALTER TABLE orders ADD CONSTRAINT large CHECK (net > 50) NOT VALID;
CREATE FUNCTION twice(int, int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 + 2 * $2';
CREATE FUNCTION noted() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.notes VALUES ('
\connect other
ALTER TABLE x OWNER TO y;');
    RETURN NEW;
END $$;
CREATE PROCEDURE tidy() LANGUAGE sql AS 'DELETE FROM public.cache';
CREATE AGGREGATE doubled(int) (sfunc = twice, stype = int, initcond = 0);
CREATE OPERATOR +* (function = twice, leftarg = int, rightarg = int);
CREATE CAST (mood AS int) WITH INOUT;
CREATE TRIGGER noted AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION noted();
CREATE RULE told AS ON DELETE TO cache DO ALSO (NOTIFY a; NOTIFY b);
CREATE INDEX fuzzy ON customers USING gin (name tools.gin_trgm_ops);
CREATE INDEX partial ON orders (twice(id, 1)) WHERE net > 1;
CREATE STATISTICS related ON customer, net FROM orders;
CREATE TEXT SEARCH CONFIGURATION words (COPY = english);
CREATE VIEW names AS SELECT id, name FROM customers GROUP BY id;
CREATE MATERIALIZED VIEW totals AS SELECT id, net FROM orders GROUP BY id;
CREATE UNIQUE INDEX ON totals (id);
ALTER TABLE secrets ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON secrets TO readers, legacy USING (who = current_user);
CREATE PUBLICATION feed FOR TABLE orders;
SELECT lo_from_bytea(4711, 'large');
GRANT SELECT ON LARGE OBJECT 4711 TO readers;
COMMENT ON TABLE orders IS 'it''s; here';
COMMENT ON INDEX fuzzy IS 'an index';
COMMENT ON DATABASE shop IS 'a shop';
ALTER DATABASE shop SET search_path = public, tools;
ALTER DATABASE shop SET timezone = 'UTC0'; -- the servers' own may differ
REVOKE TEMPORARY ON DATABASE shop FROM PUBLIC;
REVOKE EXECUTE ON PROCEDURE tidy FROM PUBLIC;
REVOKE DELETE ON orders FROM shop;
GRANT SELECT ON secrets, totals TO readers, pg_monitor;
GRANT UPDATE (name) ON customers TO legacy;
GRANT SELECT ON notes TO legacy WITH GRANT OPTION;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO readers;
SET ROLE legacy;
GRANT SELECT ON notes TO readers;
RESET ROLE;
-- Only a superuser can add parameters that the server does not know.
ALTER FUNCTION twice SET search_path = public, tools SET app.tenant = 'é''s \ ;' SET pg_trgm.similarity_threshold = 0.5;
ALTER PROCEDURE tidy SET app.tenant = '';
ALTER ROLE legacy IN DATABASE shop SET work_mem = '5MB';
-- Its owner has no right to create it.
ALTER TABLE "Säles; 'x"."odd "" name" OWNER TO "Sales ""team";
