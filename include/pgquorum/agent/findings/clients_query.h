/* The SQL that shows how a server's clients are served. It writes nothing. Statements' texts are read only for the
 * activity history (S121). */
#ifndef PGQUORUM_CLIENTS_QUERY_H
#define PGQUORUM_CLIENTS_QUERY_H

#define CLIENTS_TERMINATE "SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity WHERE "

/* For a row of pg_stat_activity: whether its commit waits for a standby, or is queued behind such a commit for the lock
 * of NOTIFY. The commit module postpones the termination of such a session, so nothing may wait for its end. */
#define CLIENTS_COMMIT_WAITS                                                                           \
    "(wait_event = 'SyncRep' OR wait_event = 'object' AND pid IN (SELECT pid FROM pg_catalog.pg_locks" \
    " WHERE locktype = 'object' AND classid = 'pg_catalog.pg_database'::regclass AND objid = 0)) IS TRUE"

/* For a row of pg_stat_activity: the statement that ends its transaction. It ends no other if it is run too late, or on
 * the wrong member. */
#define CLIENTS_END_TRANSACTION \
    "concat('" CLIENTS_TERMINATE "pid = ', pid, ' AND xact_start = ' || quote_literal(xact_start))"

/* Part of the sample: the oldest of the clients' transactions and the standbys' feedback. A transaction that has
 * written makes later snapshots as old as itself, also on the standbys, so the earliest transaction wins a tie. */
#define CLIENTS_HORIZON                                                                                            \
    "(SELECT to_json(h) FROM (SELECT pid, backend_type AS type, state, application_name AS application,"           \
    "   pg_get_userbyid(usesysid) AS role, (SELECT datname FROM pg_database WHERE oid = datid) AS database,"       \
    "   host(client_addr) AS client, slot, age, concat(slot, ' ', pid, ' ', xid) AS transaction,"                  \
    "   " CLIENTS_END_TRANSACTION " AS statement"                                                                  \
    "  FROM (SELECT pid, NULL::name, unnest(ARRAY[backend_xid, backend_xmin]) FROM backends"                       \
    "    WHERE backend_type IN ('client backend', 'prepared') OR backend_type = 'walsender' AND datid IS NULL"     \
    "   UNION ALL SELECT active_pid, slot_name, xmin FROM pg_get_replication_slots() WHERE slot_type = 'physical'" \
    "  ) AS held(pid, slot, xid) LEFT JOIN backends USING (pid), age(xid)"                                         \
    "  WHERE age > 0 ORDER BY age DESC, xact_start, slot, pid LIMIT 1) h)"

/* Part of the sample, for client_load.h: the busy sessions, and those whose last statement was slow, grouped by
 * cause and statement. Each cause gets a row before any gets a second. A statement is passed as bytes, because it has
 * the encoding of its own database, and an error here would cost the whole sample. A session that waits for its
 * parallel workers counts as running. */
#define CLIENTS_LOAD                                                                                             \
    "(SELECT json_agg(l) FROM (SELECT cause, blocks,"                                                            \
    "   (SELECT datname FROM pg_database WHERE oid = datid) AS database,"                                        \
    "   application_name AS application, encode(substr(textsend(query), 1, 1000), 'hex') AS statement,"          \
    "   count(*) AS sessions, (sum(count(*)) OVER (PARTITION BY cause))::int AS of_cause,"                       \
    "   (extract(epoch FROM max(took)) * 1000)::bigint AS ms"                                                    \
    "  FROM (SELECT datid, application_name, query,"                                                             \
    "    NOT blocked AND pid IN (SELECT blocker FROM waits) IS TRUE AS blocks,"                                  \
    "    CASE state WHEN 'active' THEN clock_timestamp() ELSE state_change END - query_start AS took,"           \
    "    CASE WHEN state = 'idle' THEN NULL WHEN state <> 'active' THEN 'client'"                                \
    "     WHEN wait_event_type IS NULL THEN 'cpu'"                                                               \
    "     WHEN wait_event_type = 'IPC' AND wait_event ~* '^(BgWorker|ExecuteGather|Hash|MessageQueue|Parallel)'" \
    "      THEN 'cpu'"                                                                                           \
    "     WHEN wait_event_type = 'Lock' THEN 'lock' WHEN wait_event = 'SyncRep' THEN 'standby'"                  \
    "     WHEN wait_event_type = 'IO' THEN 'disk' ELSE 'other' END AS cause"                                     \
    "   FROM backends WHERE backend_type IN ('client backend', 'autovacuum worker') AND query_start IS NOT NULL" \
    "    AND pid <> pg_backend_pid() AND NOT starts_with(application_name, 'pgquorum') AND (state <> 'idle'"     \
    "     OR state_change > now() - interval '10 s' AND state_change > query_start + interval '10 ms')) busy"    \
    "  GROUP BY cause, blocks, datid, application_name, query"                                                   \
    "  ORDER BY blocks DESC, row_number() OVER (PARTITION BY cause ORDER BY count(*) DESC, max(took) DESC)"      \
    "  LIMIT 24) l)"

/* One JSON object, for clients.h:
 *
 *   connections, limit   of clients; the limit is that for ordinary roles
 *   waiting              the clients that wait for a lock or a standby
 *   commits              a counter. Before PostgreSQL 15 a reader of statistics would wait for the collector, so it
 *                        counts transaction IDs there
 *   xid                  the next transaction ID
 *   full                 the connection limits that are reached, each with its largest group of sessions, and how
 *                        many of those are "commits" that wait for a standby. The keys "all_..." count in all groups,
 *                        and "all_blocked" includes waits for advisory locks
 *   sessions             by process ID: those that have waited longest for a lock, and one "blocker" of each. Process 0
 *                        stands for the prepared transactions, as in pg_blocking_pids()
 *   unconfirmed          the oldest commit that waits for a standby
 *   horizon              on a primary, what keeps vacuum from removing the oldest dead rows
 *   own                  the process IDs of pgquorum's sessions: they have its role and one of its application names
 *   load, rows_read      for client_load.h; the second is a counter, from PostgreSQL 15 on
 *
 * Only locks that last until the end of a transaction count: applications wait for advisory locks on purpose, and the
 * others are held for a moment. pg_blocking_pids() locks the whole lock table, so its calls are limited. */
#define CLIENTS_SAMPLE_QUERY                                                                                          \
    "WITH backends AS MATERIALIZED (SELECT pid, datid, usesysid, application_name, state, backend_type, wait_event,"  \
    "  client_addr, backend_xmin, wait_event_type, state_change, query,"                                              \
    "  xact_start, query_start, backend_xid, wait_event_type IS NOT DISTINCT FROM 'Lock'"                             \
    "   AND wait_event IN ('relation', 'transactionid', 'tuple', 'object', 'virtualxid') AS blocked"                  \
    "  FROM pg_stat_get_activity(NULL)"                                                                               \
    "  UNION ALL (SELECT 0, dbid, ownerid, '', '', 'prepared', NULL, NULL, NULL, NULL, NULL, NULL,"                   \
    "   prepared, NULL, transaction, false"                                                                           \
    "   FROM pg_prepared_xact() ORDER BY prepared LIMIT 1)),"                                                         \
    " clients AS NOT MATERIALIZED (SELECT * FROM backends WHERE backend_type = 'client backend'),"                    \
    " server AS (SELECT count(*) AS used, count(*) FILTER (WHERE blocked OR wait_event = 'SyncRep') AS waiting,"      \
    "  current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int"              \
    "   - coalesce(current_setting('reserved_connections', true)::int, 0) AS allowed FROM clients),"                  \
    " reached(kind, id, name, allowed) AS (SELECT 'server', 0::oid, ''::name, allowed FROM server"                    \
    "   WHERE used >= allowed"                                                                                        \
    "  UNION ALL SELECT 'database', oid, datname, datconnlimit FROM pg_database JOIN clients ON datid = oid"          \
    "   WHERE datconnlimit > 0 GROUP BY 2, 3, 4 HAVING count(*) >= datconnlimit"                                      \
    "  UNION ALL SELECT 'role', oid, rolname, rolconnlimit FROM pg_authid JOIN clients ON usesysid = oid"             \
    "   WHERE rolconnlimit > 0 AND NOT rolsuper GROUP BY 2, 3, 4 HAVING count(*) >= rolconnlimit"                     \
    "  ORDER BY 4 DESC, 2 LIMIT 4),"                                                                                  \
    " waits AS (SELECT pid, (SELECT b.pid FROM backends b WHERE b.pid = ANY (blockers)"                               \
    "   ORDER BY b.blocked, b.xact_start, b.pid LIMIT 1) AS blocker"                                                  \
    "  FROM (SELECT pid FROM backends WHERE blocked ORDER BY query_start LIMIT 100) w,"                               \
    "  pg_blocking_pids(w.pid) AS blockers)"                                                                          \
    " SELECT json_build_object('connections', used, 'limit', allowed, 'waiting', waiting,"                            \
    " 'commits', CASE WHEN current_setting('server_version_num')::int >= 150000"                                      \
    "  THEN (SELECT sum(pg_stat_get_db_xact_commit(oid))::bigint FROM pg_database)"                                   \
    "  ELSE txid_snapshot_xmax(txid_current_snapshot()) END, 'xid', txid_snapshot_xmax(txid_current_snapshot()),"     \
    " 'full', (SELECT json_agg(f) FROM (SELECT kind, name, allowed, g.*,"                                             \
    "   EXISTS (SELECT FROM pg_database WHERE datdba = id) AS owns_database,"                                         \
    "   format('usename = %L AND application_name = %L AND state = %L', role, application, state)"                    \
    "    || concat(CASE kind WHEN 'database' THEN ' AND datid = ' || id END,"                                         \
    "     CASE WHEN pg_is_in_recovery() THEN ' AND pg_catalog.pg_is_in_recovery()'"                                   \
    "      WHEN state = 'active' THEN ' AND wait_event IS DISTINCT FROM ''SyncRep''' END) AS condition"               \
    "  FROM reached, LATERAL (SELECT pg_get_userbyid(usesysid) AS role, application_name AS application, state,"      \
    "   count(*), count(*) FILTER (WHERE " CLIENTS_COMMIT_WAITS ") AS commits,"                                       \
    "   (sum(count(*)) OVER ())::int AS all_sessions,"                                                                \
    "   (sum(count(*) FILTER (WHERE wait_event_type = 'Lock')) OVER ())::int AS all_blocked,"                         \
    "   (sum(count(*) FILTER (WHERE wait_event = 'SyncRep')) OVER ())::int AS all_commits FROM clients"               \
    "   WHERE id = CASE kind WHEN 'database' THEN datid WHEN 'role' THEN usesysid ELSE id END"                        \
    "   GROUP BY 1, 2, 3 ORDER BY 4 DESC, 1, 2, 3 LIMIT 1) g) f),"                                                    \
    " 'sessions', CASE WHEN waiting > 0 THEN (SELECT json_object_agg(pid, s) FROM (SELECT pid, blocker::text, state," \
    "   backend_type AS type, application_name AS application, pg_get_userbyid(usesysid) AS role,"                    \
    "   host(client_addr) AS client,"                                                                                 \
    "   wait_event AS wait, concat(extract(epoch FROM xact_start), ' ', backend_xid) AS transaction,"                 \
    "   (SELECT datname FROM pg_database WHERE oid = datid) AS database, " CLIENTS_END_TRANSACTION " AS statement"    \
    "  FROM backends LEFT JOIN waits USING (pid)"                                                                     \
    "  WHERE blocker IS NOT NULL OR pid IN (SELECT blocker FROM waits) ORDER BY query_start) s) END,"                 \
    " 'unconfirmed', CASE WHEN waiting > 0 THEN (SELECT to_json(c) FROM (SELECT count(*) OVER (),"                    \
    "   concat(pid, ' ', extract(epoch FROM query_start), ' ', backend_xid) AS transaction"                           \
    "  FROM clients WHERE wait_event = 'SyncRep' ORDER BY query_start, pid LIMIT 1) c) END,"                          \
    " 'load', " CLIENTS_LOAD ", 'rows_read', CASE WHEN current_setting('server_version_num')::int >= 150000"          \
    "  THEN (SELECT sum(pg_stat_get_db_tuples_returned(oid))::bigint FROM pg_database) END,"                          \
    " 'own', (SELECT json_agg(pid) FROM clients WHERE starts_with(application_name, 'pgquorum ')"                     \
    "  AND pg_get_userbyid(usesysid) = session_user),"                                                                \
    " 'horizon', CASE WHEN NOT pg_is_in_recovery() THEN " CLIENTS_HORIZON " END)"                                     \
    " FROM server"

/* A refused session leaves no trace in a sample, so the trial `writes` reads from the catalog why a database refuses
 * sessions or their writes. The application may use any login that has rights in the database: its owner, the owners
 * and grantees of its objects, and their members. The database `postgres` counts only if it has tables.
 *
 * The JSON object has one refused login, and is NULL if there is none. It is "urgent" if all are refused. So is an
 * expired password, which nobody has chosen now, if its role is connected or its database has no other login. Its list
 * "others" has such objects for up to three more databases. */
#define CLIENTS_REFUSED_QUERY                                                                                      \
    "(WITH RECURSIVE rights(dbid, roleid) AS (SELECT oid, datdba FROM pg_database"                                 \
    "  UNION SELECT dbid, refobjid FROM pg_shdepend WHERE deptype IN ('o', 'a')"                                   \
    "  UNION SELECT dbid, member FROM rights JOIN pg_auth_members USING (roleid)),"                                \
    " logins AS MATERIALIZED (SELECT dbid, roleid, datname, rolname, roleid = datdba AS is_owner, CASE"            \
    "   WHEN NOT datallowconn THEN 'database_closed' WHEN datconnlimit = 0 THEN 'database_limit'"                  \
    "   WHEN NOT rolcanlogin THEN 'role_closed' WHEN rolconnlimit = 0 THEN 'role_limit'"                           \
    "   WHEN rolvaliduntil < now() AND rolpassword IS NOT NULL AND NOT rolsuper THEN 'password_expired'"           \
    "   WHEN NOT has_database_privilege(roleid, dbid, 'CONNECT') THEN 'no_privilege'"                              \
    "   ELSE (SELECT CASE WHEN setting !~* '=(on|t|y|1)' THEN NULL WHEN setrole = 0 THEN 'database_read_only'"     \
    "     WHEN setdatabase = 0 THEN 'role_read_only' ELSE 'role_read_only_here' END"                               \
    "    FROM pg_db_role_setting, unnest(setconfig) setting WHERE setrole IN (0, roleid)"                          \
    "     AND setdatabase IN (0, dbid) AND (setrole <> 0 OR setdatabase <> 0)"                                     \
    "     AND starts_with(setting, 'default_transaction_read_only=')"                                              \
    "    ORDER BY setrole DESC, setdatabase DESC LIMIT 1) END AS cause"                                            \
    "  FROM rights JOIN pg_database d ON d.oid = dbid JOIN pg_authid a ON a.oid = roleid"                          \
    "  WHERE (rolcanlogin OR rolpassword IS NOT NULL) AND (roleid = datdba OR NOT rolsuper) AND NOT datistemplate" \
    "   AND datconnlimit <> -2 AND (datname <> 'postgres' OR datname = current_database()"                         \
    "   AND EXISTS (SELECT FROM pg_class WHERE oid >= 16384 AND relkind = 'r'))),"                                 \
    " found AS (SELECT quote_ident(datname) AS database, quote_ident(rolname) AS role, cause, is_owner,"           \
    "  datname AS name, bool_and(cause IS NOT NULL) OVER () OR cause = 'password_expired'"                         \
    "   AND (bool_and(cause IS NOT NULL) OVER (PARTITION BY dbid)"                                                 \
    "    OR (dbid, roleid) IN (SELECT datid, usesysid FROM pg_stat_get_activity(NULL))) IS TRUE AS urgent"         \
    "  FROM logins),"                                                                                              \
    " ranked AS (SELECT *, row_number() OVER (ORDER BY urgent DESC, cause = 'password_expired' DESC,"              \
    "  is_owner DESC, database, role) AS rank FROM found"                                                          \
    "  WHERE urgent OR cause = 'password_expired' OR is_owner AND cause IS NOT NULL)"                              \
    " SELECT (jsonb_agg(r ORDER BY rank) -> 0) || jsonb_build_object('others', jsonb_agg(r ORDER BY rank) - 0)"    \
    " FROM (SELECT * FROM ranked WHERE rank IN (SELECT min(rank) FROM ranked GROUP BY database)"                   \
    "  ORDER BY rank LIMIT 4) r)"

/* One JSON object, for applications.h. $1 and $2 are the "xid" and "open" of the previous one. This is a format, whose
 * argument is the expression for a database's number of sessions.
 *
 *   day         the date, counted from 1970
 *   committed   whether one of the transactions since then has committed a write
 *   open        by transaction ID, the database of the newest transactions that have written and not yet ended
 *   databases   their counters, which are NULL if reading them would wait for the collector. "committed" says whether
 *               one of its open transactions has committed since then
 *   sessions    by database and role, when the newest began. The agent's and a local superuser's are left out
 *   roles       those that were altered last
 *   rules       a digest of pg_hba.conf
 *
 * The other keys are the log's settings. */
#define APPLICATIONS_QUERY                                                                                        \
    "SELECT json_build_object('xid', xid, 'primary', NOT pg_is_in_recovery(),"                                    \
    " 'day', current_date - date '1970-01-01',"                                                                   \
    " 'committed', CASE WHEN $1 > 0 AND NOT pg_is_in_recovery() THEN EXISTS (SELECT"                              \
    "  FROM generate_series(xid - 1, greatest($1, xid - 10000), -1) x WHERE txid_status(x) = 'committed') END,"   \
    " 'open', (SELECT json_object_agg(x, datid::bigint) FROM (SELECT datid,"                                      \
    "   xid + (held::text::bigint - (xid & 4294967295))::bit(32)::int AS x"                                       \
    "  FROM (SELECT datid, backend_xid FROM pg_stat_get_activity(NULL) WHERE backend_type <> 'autovacuum worker'" \
    "   UNION ALL SELECT dbid, transaction FROM pg_prepared_xact()) t(datid, held)"                               \
    "  WHERE held IS NOT NULL AND datid IS NOT NULL ORDER BY x DESC LIMIT 100) o),"                               \
    " 'databases', (SELECT json_agg(d) FROM (SELECT datname AS name, datname = current_database() AS is_agents,"  \
    "   oid IN (SELECT value::oid FROM json_each_text($2) WHERE CASE WHEN key::bigint < xid"                      \
    "    AND NOT pg_is_in_recovery() THEN txid_status(key::bigint) = 'committed' END) AS committed,"              \
    "   (SELECT rolname FROM pg_authid a WHERE a.oid = datdba AND NOT rolsuper) AS owner,"                        \
    "   CASE WHEN counts THEN pg_stat_get_db_xact_commit(oid) END AS commits,"                                    \
    "   CASE WHEN counts THEN pg_stat_get_db_xact_rollback(oid) END AS rollbacks,"                                \
    "   CASE WHEN counts THEN pg_stat_get_db_tuples_inserted(oid) + pg_stat_get_db_tuples_updated(oid)"           \
    "    + pg_stat_get_db_tuples_deleted(oid) END AS rows, CASE WHEN counts THEN %s END AS sessions"              \
    "  FROM pg_database WHERE NOT datistemplate ORDER BY oid LIMIT 500) d),"                                      \
    " 'sessions', (SELECT json_agg(s) FROM (SELECT datname AS database, rolname AS role,"                         \
    "   (extract(epoch FROM max(backend_start)) * 1e6)::bigint AS start FROM pg_stat_get_activity(NULL)"          \
    "   JOIN pg_database d ON d.oid = datid JOIN pg_authid a ON a.oid = usesysid"                                 \
    "  WHERE backend_type = 'client backend' AND state <> 'starting' AND application_name NOT LIKE 'pgquorum%%'"  \
    "   AND NOT (rolsuper AND client_addr IS NULL) GROUP BY 1, 2 ORDER BY count(*) DESC LIMIT 250) s),"           \
    " 'roles', (SELECT json_agg(r) FROM (SELECT rolname AS name, xmin::text::bigint AS version,"                  \
    "   NOT rolcanlogin OR (rolvaliduntil < now()) IS TRUE AS retired FROM pg_authid"                             \
    "  ORDER BY age(xmin), oid LIMIT 8) r),"                                                                      \
    " 'rules', encode(sha256(pg_read_binary_file(current_setting('hba_file'), 0, 1000000, true)), 'hex'),"        \
    " 'prefix', current_setting('log_line_prefix'), 'destination', lower(current_setting('log_destination')),"    \
    " 'collector', current_setting('logging_collector')::bool, 'level', current_setting('log_min_messages'))"     \
    " FROM txid_snapshot_xmax(txid_current_snapshot()) AS xid, CAST(current_setting('track_counts')::bool"        \
    "  AND current_setting('server_version_num')::int >= 150000 AS bool) AS counts"

/* For the trial `databases`: the sequence that is nearest to its end, if it has used 80 percent of its range. That
 * range ends earlier if the sequence fills a column of a smaller type, which is then named.
 *
 * The column's default is recognized in its stored form, as nextval() with a cast to integer or smallint, since
 * printing it would lock the table. Reading a sequence takes the same lock as nextval() until the query ends. So it
 * skips those that are being altered, and reads only the 1000 with the smallest ranges and the largest tables. */
#define CLIENTS_SEQUENCE_QUERY                                                                                        \
    "CASE WHEN NOT pg_is_in_recovery() THEN (WITH filled AS MATERIALIZED (SELECT DISTINCT ON (id) id, attrelid,"      \
    "  attname, CASE atttypid WHEN 21 THEN 32767 ELSE 2147483647 END AS top FROM ("                                   \
    "   SELECT objid, refobjid, refobjsubid FROM pg_depend WHERE classid = 1259 AND refclassid = 1259"                \
    "    AND objid IN (SELECT seqrelid FROM pg_sequence) AND deptype IN ('a', 'i')"                                   \
    "   UNION ALL SELECT refobjid, adrelid, adnum FROM pg_attrdef a JOIN pg_depend ON classid = 2604"                 \
    "    AND objid = a.oid AND refobjsubid = 0"                                                                       \
    "    WHERE adbin::text ~ '^.FUNCEXPR :funcid (480|714) [^{]*.FUNCEXPR :funcid 1574 ') AS f(id, rel, num)"         \
    "  JOIN pg_attribute ON attrelid = rel AND attnum = num AND atttypid IN (21, 23) ORDER BY id, top),"              \
    " ranges AS MATERIALIZED (SELECT seqrelid, seqstart::numeric, own, bound, attrelid, attname"                      \
    "  FROM pg_sequence JOIN pg_class c ON c.oid = seqrelid LEFT JOIN filled ON id = seqrelid,"                       \
    "  LATERAL (SELECT CASE WHEN seqincrement > 0 THEN seqmax ELSE seqmin END AS own,"                                \
    "   CASE WHEN seqincrement > 0 THEN least(seqmax, top) ELSE greatest(seqmin, -top - 1) END AS bound) b"           \
    "  WHERE relpersistence <> 't' AND bound <> seqstart AND (NOT seqcycle OR bound <> own) AND seqrelid NOT IN"      \
    "   (SELECT relation FROM pg_locks WHERE locktype = 'relation' AND mode ~ '^(ShareRow|Access)?Exclusive'"         \
    "    AND relation IS NOT NULL)"                                                                                   \
    "  ORDER BY abs(bound::numeric - seqstart), (SELECT relpages FROM pg_class WHERE oid = attrelid) DESC NULLS LAST" \
    "  LIMIT 1000)"                                                                                                   \
    " SELECT json_build_object('database', current_database(), 'name', seqrelid::regclass::text,"                     \
    "  'percent', least(floor(used), 100)::int,"                                                                      \
    "  'column', CASE WHEN attname IS NULL OR bound = own THEN '' ELSE attrelid::regclass || '.' || attname END)"     \
    " FROM (SELECT *, 100 * (pg_sequence_last_value(seqrelid) - seqstart) / (bound - seqstart) AS used"               \
    "  FROM ranges OFFSET 0) r WHERE used >= 80 ORDER BY used DESC LIMIT 1) END"

#endif
