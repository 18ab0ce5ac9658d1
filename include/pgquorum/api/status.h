/* A member's status: the answer to GET /patroni, and to its health checks. */
#ifndef PGQUORUM_API_STATUS_H
#define PGQUORUM_API_STATUS_H

#include "pgquorum/api/cluster.h"
#include "pgquorum/api/states.h"
#include "pgquorum/base/json_document.h"

/* clang-format off */
#define API_XLOG(X) \
    X(NUMBER, location, "The WAL that a primary has flushed.") \
    X(NUMBER, received_location, "The WAL that a standby has received.") \
    X(NUMBER, replayed_location, "The WAL that it has replayed.") \
    X(NULLABLE, replayed_timestamp, "The time of the last commit that it has replayed.") \
    X(MAYBE, paused, "Its replay is paused.")
JSON_DOCUMENT(api_xlog, API_XLOG)

#define API_SENDER(X) \
    X(LINE, usename, "The role of the receiver.") \
    X(LINE, application_name, "Its name.") \
    X(NULLABLE, client_addr, "Its address.") \
    X(LINE, state, "Such as `streaming` or `catchup`.") \
    X(LINE, sync_state, "Such as `async` or `quorum`.") \
    X(COUNT, sync_priority, "0 unless it may be synchronous.")
JSON_DOCUMENT(api_sender, API_SENDER)

#define API_PATRONI(X) \
    X(TEXT, version, "The release of Patroni whose API this follows.") \
    X(TEXT, scope, "The cluster's name.") \
    X(TEXT, name, "The member's name.")
JSON_DOCUMENT(api_patroni, API_PATRONI)

#define API_SUPERSEDED(X) \
    X(ID, system_identifier, "The system identifier of the data that no longer counts.") \
    X(COUNT, index, "The Raft index from which that is so.")
JSON_DOCUMENT(api_superseded, API_SUPERSEDED)

#define API_WATCHDOG(X) \
    X(TEXT, state, "`off`, `absent`, `ready`, `armed` or `failed`.") \
    X(U64, timeout, "Its timeout in seconds.") \
    X(U64, minimum_ttl, "The shortest `ttl` that it can enforce.") \
    X(FLAG, nowayout, "It cannot be disarmed.") \
    X(TEXT, error, "Why it cannot be used.")
JSON_DOCUMENT(api_watchdog, API_WATCHDOG)

#define API_POSITION(X) \
    X(COUNT, timeline, "Its timeline ID.") \
    X(COUNT, location, "Its position; 0 while that is unknown.")
JSON_DOCUMENT(api_position, API_POSITION)

#define API_DATA(X) \
    X(COUNT, timeline, "The timeline ID in the control file.") \
    X(COUNT, location, "The WAL position in it.") \
    X(BOOL, exact, "No WAL follows that position.") \
    X##_STRUCT(api_position, wal_end, "The end of the WAL in `pg_wal`.")
JSON_DOCUMENT(api_data, API_DATA)

#define API_AGENT(X) \
    X(TEXT, version, "Its release.") \
    X(TEXT, cluster_identity, "An ID that differs between clusters of the same name.") \
    X(TEXT, reason, "What it does now, and why.") \
    X(TEXT, reason_code, "The [code](codes.md#reasons) for that.") \
    X(TEXT, failure, "What keeps PostgreSQL from starting.") \
    X(COUNT, epoch, "The epoch of the leader lock.") \
    X(U64, fractional_ttl_ms, "The lock's `ttl`, unless that is whole seconds.") \
    X(U64, timeline_floor, "After a restore, data of an earlier timeline may not lead.") \
    X##_STRUCT(api_superseded, superseded, "The other major version, after an upgrade or its rollback.") \
    API_TASK(X) \
    X(BOOL, reinit_dropped, "It has dropped the last request to reinitialize.") \
    X(TEXT, reinit_dropped_because, "Why it has.") \
    X(FLAG, reinit_keeps_files, "It keeps the files that differ, before it reinitializes.") \
    X(TEXT, reinit_refusal, "Why that has failed.") \
    X(JSON, certificate_expiry, "For each setting, when its certificate expires, in seconds since 1970.") \
    X##_STRUCT(api_watchdog, watchdog, "The host's watchdog.") \
    X(FLAG, reload_failed, "The last reload of its file was refused.") \
    X(TEXT, agent_restart_keys, "Changed keys that need a restart of the agent.") \
    X(TEXT, credentials_problem, "Why a member refuses its reloaded credentials.") \
    X##_STRUCT(api_vip, vip, "Its virtual IP.") \
    X##_LIST(api_pooler, pgbouncer, "The PgBouncers that it manages.") \
    X##_STRUCT(api_data, data, "The data directory, while PostgreSQL does not run.")
JSON_DOCUMENT(api_agent, API_AGENT)

#define API_STATUS(X) \
    X##_ENUM(api_state, state, "The state of its server, such as `running`, `starting` or `stopped`; `unknown` " \
                               "if the server does not answer.") \
    X##_ENUM(api_role, role, "`primary`, `replica`, `standby_leader`, `promoted`, `demoted`, `uninitialized` or " \
                             "`witness`.") \
    X(TEXT, postmaster_start_time, "When its server started.") \
    X(NUMBER, server_version, "PostgreSQL's version, such as 170005.") \
    X##_STRUCT(api_xlog, xlog, "Its WAL positions, in bytes.") \
    X(U64, timeline, "Its timeline ID.") \
    X(U64, foreign_timeline, "The highest timeline ID in the archive, if it is above the cluster's.") \
    X##_ENUM(api_state, replication_state, "`streaming` or `in archive recovery`.") \
    X##_LIST(api_sender, replication, "The rows of `pg_stat_replication`.") \
    X(FLAG, sync_standby, "It is a synchronous standby.") \
    X(FLAG, quorum_standby, "It is a quorum standby.") \
    X(FLAG, pause, "Automatic failover is disabled.") \
    X(FLAG, cluster_unlocked, "It knows of no leader.") \
    X(FLAG, failsafe_mode_is_active, "The primary goes on without a majority.") \
    X(COUNT, dcs_last_seen, "Its last contact with a majority, in seconds since 1970.") \
    X##_STRUCT(api_tags, tags, "The tags of its configuration, including your own.") \
    X(ID, database_system_identifier, "PostgreSQL's system identifier, as a text.") \
    X(FLAG, pending_restart, "A changed parameter needs a restart.") \
    X(JSON, pending_restart_reason, "The `old_value` and `new_value` of each such parameter.") \
    X##_STRUCT(api_scheduled_restart, scheduled_restart, "A restart that is not due yet, with its conditions.") \
    X(FLAG, watchdog_failed, "Its watchdog could not be armed.") \
    X##_STRUCT(api_patroni, patroni, "Which member this is.") \
    X(TEXT, site, "Its site.") \
    X##_STRUCT(api_agent, pgquorum, "Its agent.")
JSON_DOCUMENT(api_status, API_STATUS)
/* clang-format on */

#endif
