/* The SQL that shows how a server's clients are served. It writes nothing, and reads no statement's text (S121). */
#ifndef PGQUORUM_CLIENTS_QUERY_H
#define PGQUORUM_CLIENTS_QUERY_H

#define CLIENTS_TERMINATE "SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity WHERE "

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

/* One JSON object, for clients.h:
 *
 *   connections, limit   of clients; the limit is that for ordinary roles
 *   waiting              the clients that wait for a lock or a standby
 *   commits              a counter. Before PostgreSQL 15 a reader of statistics would wait for the collector, so it
 *                        counts transaction IDs there
 *   full                 the connection limits that are reached, each with its largest group of sessions
 *   sessions             by process ID: those that have waited longest for a lock, and one "blocker" of each. Process 0
 *                        stands for the prepared transactions, as in pg_blocking_pids()
 *   unconfirmed          the oldest commit that waits for a standby
 *   horizon              on a primary, what keeps vacuum from removing the oldest dead rows
 *
 * Only locks that last until the end of a transaction count: applications wait for advisory locks on purpose, and the
 * others are held for a moment. pg_blocking_pids() locks the whole lock table, so its calls are limited. */
#define CLIENTS_SAMPLE_QUERY                                                                                          \
    "WITH backends AS MATERIALIZED (SELECT pid, datid, usesysid, application_name, state, backend_type, wait_event,"  \
    "  client_addr, backend_xmin,"                                                                                    \
    "  xact_start, query_start, backend_xid, wait_event_type IS NOT DISTINCT FROM 'Lock'"                             \
    "   AND wait_event IN ('relation', 'transactionid', 'tuple', 'object', 'virtualxid') AS blocked"                  \
    "  FROM pg_stat_get_activity(NULL)"                                                                               \
    "  UNION ALL (SELECT 0, dbid, ownerid, '', '', 'prepared', NULL, NULL, NULL, prepared, NULL, transaction, false"  \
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
    "  ELSE txid_snapshot_xmax(txid_current_snapshot()) END,"                                                         \
    " 'full', (SELECT json_agg(f) FROM (SELECT kind, name, allowed, g.*,"                                             \
    "   EXISTS (SELECT FROM pg_database WHERE datdba = id) AS owns_database,"                                         \
    "   format('usename = %L AND application_name = %L AND state = %L', role, application, state)"                    \
    "    || concat(CASE kind WHEN 'database' THEN ' AND datid = ' || id END,"                                         \
    "     CASE WHEN pg_is_in_recovery() THEN ' AND pg_catalog.pg_is_in_recovery()'"                                   \
    "      WHEN state = 'active' THEN ' AND wait_event IS DISTINCT FROM ''SyncRep''' END) AS condition"               \
    "  FROM reached, LATERAL (SELECT pg_get_userbyid(usesysid) AS role, application_name AS application, state,"      \
    "   count(*) FROM clients WHERE id = CASE kind WHEN 'database' THEN datid WHEN 'role' THEN usesysid ELSE id END"  \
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
    " 'horizon', CASE WHEN NOT pg_is_in_recovery() THEN " CLIENTS_HORIZON " END)"                                     \
    " FROM server"

/* A refused session leaves no trace in a sample, so the trial `writes` reads from the catalog why a database refuses
 * sessions or their writes. The application may use any login that has rights in the database: its owner, the owners
 * and grantees of its objects, and their members. The database `postgres` counts only if it has tables.
 *
 * The JSON object has one refused login, and is NULL if there is none. It is "urgent" if all are refused. So is an
 * expired password, which nobody has chosen now, if its role is connected or its database has no other login. */
#define CLIENTS_REFUSED_QUERY                                                                                          \
    "(WITH RECURSIVE rights(dbid, roleid) AS (SELECT oid, datdba FROM pg_database"                                     \
    "  UNION SELECT dbid, refobjid FROM pg_shdepend WHERE deptype IN ('o', 'a')"                                       \
    "  UNION SELECT dbid, member FROM rights JOIN pg_auth_members USING (roleid)),"                                    \
    " logins AS MATERIALIZED (SELECT dbid, roleid, datname, rolname, roleid = datdba AS is_owner, CASE"                \
    "   WHEN NOT datallowconn THEN 'database_closed' WHEN datconnlimit = 0 THEN 'database_limit'"                      \
    "   WHEN NOT rolcanlogin THEN 'role_closed' WHEN rolconnlimit = 0 THEN 'role_limit'"                               \
    "   WHEN rolvaliduntil < now() AND rolpassword IS NOT NULL AND NOT rolsuper THEN 'password_expired'"               \
    "   WHEN NOT has_database_privilege(roleid, dbid, 'CONNECT') THEN 'no_privilege'"                                  \
    "   ELSE (SELECT CASE WHEN setting !~* '=(on|t|y|1)' THEN NULL WHEN setrole = 0 THEN 'database_read_only'"         \
    "     WHEN setdatabase = 0 THEN 'role_read_only' ELSE 'role_read_only_here' END"                                   \
    "    FROM pg_db_role_setting, unnest(setconfig) setting WHERE setrole IN (0, roleid)"                              \
    "     AND setdatabase IN (0, dbid) AND (setrole <> 0 OR setdatabase <> 0)"                                         \
    "     AND starts_with(setting, 'default_transaction_read_only=')"                                                  \
    "    ORDER BY setrole DESC, setdatabase DESC LIMIT 1) END AS cause"                                                \
    "  FROM rights JOIN pg_database d ON d.oid = dbid JOIN pg_authid a ON a.oid = roleid"                              \
    "  WHERE (rolcanlogin OR rolpassword IS NOT NULL) AND (roleid = datdba OR NOT rolsuper) AND NOT datistemplate"     \
    "   AND datconnlimit <> -2 AND (datname <> 'postgres' OR datname = current_database()"                             \
    "   AND EXISTS (SELECT FROM pg_class WHERE oid >= 16384 AND relkind = 'r')))"                                      \
    " SELECT to_json(r) FROM (SELECT quote_ident(datname) AS database, quote_ident(rolname) AS role, cause, is_owner," \
    "  bool_and(cause IS NOT NULL) OVER () OR cause = 'password_expired'"                                              \
    "   AND (bool_and(cause IS NOT NULL) OVER (PARTITION BY dbid)"                                                     \
    "    OR (dbid, roleid) IN (SELECT datid, usesysid FROM pg_stat_get_activity(NULL))) IS TRUE AS urgent"             \
    "  FROM logins) r WHERE urgent OR cause = 'password_expired' OR is_owner AND cause IS NOT NULL"                    \
    " ORDER BY urgent DESC, cause = 'password_expired' DESC, is_owner DESC, database, role LIMIT 1)"

#endif
