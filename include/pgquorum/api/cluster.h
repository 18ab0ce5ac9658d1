/* The answer to GET /cluster, which http/ fills and the CLI reads, also from Patroni. The descriptions become the
 * manual's (scripts/reference). */
#ifndef PGQUORUM_API_CLUSTER_H
#define PGQUORUM_API_CLUSTER_H

#include "pgquorum/api/procedure.h"
#include "pgquorum/api/states.h"
#include "pgquorum/base/json_document.h"
#include "pgquorum/base/limits.h"

/* clang-format off */
#define API_TAGS(X) \
    X(WHOLE, whole) \
    X(FLAG, nofailover, "It is never promoted.") \
    X(NUMBER, failover_priority, "A higher one is promoted first, and 0 never.") \
    X(FLAG, nosync, "It is never a synchronous standby.") \
    X(FLAG, noloadbalance, "It gets no reads from a load balancer.") \
    X(FLAG, nostream, "It takes its WAL only from the archive.") \
    X(TEXT, replicatefrom, "The standby from which it streams.")
JSON_DOCUMENT(api_tags, API_TAGS)

#define API_SCHEDULED_RESTART(X) \
    X(WHOLE, whole) \
    X(TEXT, schedule, "Its time.") \
    X(TEXT, postgres_version, "It takes place only if PostgreSQL is older.")
JSON_DOCUMENT(api_scheduled_restart, API_SCHEDULED_RESTART)

#define API_ARCHIVE(X) \
    X(COUNT, pending_files, "WAL files that wait for the archiver.") \
    X(COUNT, pending_bytes, "Their size.") \
    X(COUNT, kept_files, "WAL files that the agent has set aside, and archives later.") \
    X(COUNT, kept_bytes, "Their size.") \
    X(TEXT, kept_directory, "Where they are.") \
    X(COUNT, age_seconds, "How long the oldest file has waited.") \
    X(TEXT, error, "Why archiving fails.") \
    X(TEXT, given_up, "The newest file that it has given up, until a later backup.")
JSON_DOCUMENT(api_archive, API_ARCHIVE)

#define API_POOLER(X) \
    X(WHOLE, whole) \
    X(TEXT, address, "The address of its console.") \
    X(BOOL, remote, "It runs on another host.") \
    X(TEXT, state, "`active`, `unreachable`, or a step of a pause.") \
    X(TEXT, error, "Why the agent cannot reach or repoint it.") \
    X(TEXT, pool_mode, "The value of `pgbouncer.pool_mode`.")
JSON_DOCUMENT(api_pooler, API_POOLER)

#define API_VIP(X) \
    X(TEXT, address, "The address, with its prefix length.") \
    X(TEXT, interface, "The network interface for it.") \
    X(BOOL, held, "This member has it now.") \
    X(TEXT, error, "Why this member cannot use it.") \
    X(TEXT, conflict, "The link-layer address of another machine that answers for it.") \
    X(TEXT, taken, "A new address that was not applied, because it is in use.")
JSON_DOCUMENT(api_vip, API_VIP)

#define API_DISK(X) \
    X(COUNT, size_bytes, "The size of the file system.") \
    X(COUNT, free_bytes, "Its free space.")
JSON_DOCUMENT(api_disk, API_DISK)

#define API_DISKS(X) \
    X##_STRUCT(api_disk, data, "The disk of the data directory.") \
    X##_STRUCT(api_disk, wal, "The disk of `pg_wal`.") \
    X##_STRUCT(api_disk, tablespace, "The disk of a tablespace.") \
    X##_STRUCT(api_disk, raft, "The disk of the Raft directory.")
JSON_DOCUMENT(api_disks, API_DISKS)

#define API_RESERVE(X) \
    X(LINE, state, "`kept`, `closing`, `released` or `admitting`.") \
    X(COUNT, held_bytes, "Its size now.") \
    X(COUNT, wanted_bytes, "Its configured size.") \
    X(BOOL, fits, "The disk has room to refill it.") \
    X(FLAG, unguarded, "No rule of `pg_hba.conf` keeps the applications out.") \
    X(TEXT, error, "Why its last change has failed.")
JSON_DOCUMENT(api_reserve, API_RESERVE)

#define API_SLOT(X) \
    X(LINE, name, "The slot's name.") \
    X(LINE, type, "`physical` or `logical`.") \
    X(BOOL, active, "It is in use.") \
    X(COUNT, retained_bytes, "The WAL that it keeps.") \
    X(TEXT, wal_status, "As in `pg_replication_slots`.") \
    X(FLAG, internal, "It is for another member.")
JSON_DOCUMENT(api_slot, API_SLOT)

#define API_LAST_ARCHIVED(X) \
    X(LINE, wal, "The file's name.") \
    X(LINE, time, "When it was archived.")
JSON_DOCUMENT(api_last_archived, API_LAST_ARCHIVED)

#define API_OPERATION(X) \
    X(LINE, name, "The task, or else the server's state.") \
    X(U64, idle_ms, "How long it has made no progress.")
JSON_DOCUMENT(api_operation, API_OPERATION)

#define API_CLIENT_LOAD(X) \
    X(COUNT, connections, "Open connections of clients.") \
    X(COUNT, limit, "How many the server admits for ordinary roles.") \
    X(COUNT, waiting, "Sessions that wait for a lock or a standby.") \
    X(COUNT, commits_per_second, "The recent rate.")
JSON_DOCUMENT(api_client_load, API_CLIENT_LOAD)

#define API_LOGIN_REFUSED(X) \
    X(LINE, member, "The member that refuses it.") \
    X(LINE, error, "Its message.")
JSON_DOCUMENT(api_login_refused, API_LOGIN_REFUSED)

#define API_MEMBER_FACTS(X) \
    X(TEXT, version, "Its release of pgquorum.") \
    X(U64, server_version, "PostgreSQL's version, such as 170005.") \
    X(TEXT, upstream, "The member from which it streams.") \
    X##_STRUCT(api_disks, disks, "Its file systems.") \
    X##_STRUCT(api_reserve, reserve, "The disk space that it holds back.") \
    X##_LIST(api_slot, slots, "Its replication slots.") \
    X(NUMBER, max_slot_wal_keep_bytes, "The most WAL that a slot may keep; -1 without a limit.") \
    X##_STRUCT(api_last_archived, last_archived, "The last WAL file that it has archived.") \
    X##_STRUCT(api_operation, operation, "Its running operation.") \
    X##_STRUCT(api_client_load, clients, "Its load.") \
    X(U64, cpu_throttled_percent, "How often its cgroup has lately run out of CPU quota.") \
    X(TEXT, streaming_error, "Why it cannot stream.") \
    X##_STRUCT(api_login_refused, login_refused, "A login to another member that fails.")
JSON_DOCUMENT(api_member_facts, API_MEMBER_FACTS)

#define API_TASK(X) \
    X(TEXT, task, "What it is busy with.") \
    X(NUMBER, task_percent, "How far that is.") \
    X(NUMBER, task_bytes, "What it has copied.") \
    X(NUMBER, task_total_bytes, "What it has to copy.")

#define API_MEMBER(X) \
    X(LINE, name, "The member's name.") \
    X##_ENUM(api_role, role, "`leader`, `standby_leader`, `promoted` (until its recovery ends), `sync_standby`, " \
                             "`quorum_standby`, `replica` or `witness`.") \
    X##_ENUM(api_state, state, "`running`, `streaming`, `in archive recovery`, `unreachable`, `unknown`, or another " \
                               "state of its server, such as `stopped`.") \
    X(LINE, api_url, "The address of its REST API.") \
    X(TEXT, host, "The host of its PostgreSQL.") \
    X(U64, port, "The port of its PostgreSQL.") \
    X(U64, timeline, "Its timeline ID.") \
    X(FLAG, pending_restart, "A changed parameter needs a restart.") \
    X(JSON, pending_restart_reason, "The `old_value` and `new_value` of each such parameter.") \
    X##_STRUCT(api_scheduled_restart, scheduled_restart, "A restart that is not due yet, with its conditions.") \
    X(TEXT, site, "Its site.") \
    X##_STRUCT(api_tags, tags, "The tags of its configuration, including your own.") \
    X(TEXT, receive_lsn, "The WAL that a standby has received, or `unknown`.") \
    X(NUMBER, receive_lag, "How many bytes that is behind the leader, or `unknown`.") \
    X(TEXT, replay_lsn, "The WAL that it has replayed, or `unknown`.") \
    X(NUMBER, replay_lag, "How many bytes that is behind the leader, or `unknown`.") \
    X(TEXT, lsn, "The further of the two positions, or `unknown`.") \
    X(NUMBER, lag, "How many bytes that is behind the leader, or `unknown`.") \
    X(TEXT, refused, "Why it and the answering member refuse to connect.") \
    X##_STRUCT(api_archive, archive, "Its unarchived WAL.") \
    X(FLAG, holds_received_wal, "It has received WAL that the archive may lack.") \
    X##_LIST(api_pooler, pgbouncer, "The PgBouncers that it manages.") \
    API_TASK(X) \
    X(TEXT, query_error, "Why the agent's status query fails.") \
    X(U64, query_age_ms, "How long ago that was last answered.") \
    X(JSON, subscriptions_at_risk, "Subscriptions that can lose rows in a failover.") \
    X(TEXT, local_commits, "For whom `synchronous_commit` is off or local.") \
    X(TEXT, cannot_serve, "Why it would not serve the data correctly.") \
    X(TEXT, damaged_pages, "The damage that was found on it.") \
    X(FLAG, replay_held, "Its replay is paused or delayed.") \
    X(TEXT, config_refused, "The settings that its PostgreSQL refuses.") \
    X(TEXT, config_fallback, "Why it runs with the last working configuration.") \
    X(FLAG, disk_full, "Its data or WAL disk is full.") \
    X##_STRUCT(api_vip, vip, "Its virtual IP.") \
    X(TEXT, reason, "What its agent does, if it neither leads nor streams.") \
    X(TEXT, reason_code, "The [code](codes.md#reasons) for that.") \
    X##_STRUCT(api_member_facts, pgquorum, "What it has measured. An absent field is unknown.") \
    X(FLAG, vote_withheld, "It gets no vote, as in a standby site.")
JSON_DOCUMENT(api_member, API_MEMBER)

#define API_SITE(X) \
    X(LINE, name, "The site's name.") \
    X(TEXT, role, "`primary`, `standby` or `synchronous`.") \
    X(BOOL, reachable, "One of its members answers.") \
    X(NUMBER, lag_seconds, "The age of the oldest WAL that none of them has received.") \
    X(TEXT, if_lost_code, "A code for `if_lost`.") \
    X(TEXT, if_lost, "What its loss would mean now.")
JSON_DOCUMENT(api_site, API_SITE)

#define API_REFUSED_CALLER(X) \
    X(LINE, name, "The name that it gives.") \
    X(LINE, address, "Its Raft address.") \
    X(LINE, refused, "Why it is refused.")
JSON_DOCUMENT(api_refused_caller, API_REFUSED_CALLER)

#define API_REPLACING(X) \
    X(WHOLE, whole) \
    X(TEXT, old, "The member that leaves.") \
    X(TEXT, new, "The member that takes its place.")
JSON_DOCUMENT(api_replacing, API_REPLACING)

#define API_BACKUPS(X) \
    X(LINE, repository, "Where the backups are.") \
    X(LINE, stanza, "Their stanza in pgBackRest.") \
    X(BOOL, encrypted, "The repository is encrypted.") \
    X(BOOL, blocks, "Incremental backups copy only changed blocks.") \
    X(TEXT, restorable_from, "The earliest time that can be restored.") \
    X(TEXT, restorable_to, "The latest time that can be restored.") \
    X(JSON, gaps, "The periods between them that cannot be restored.") \
    X(TEXT, unprotected, "Why the newest commits cannot be restored.") \
    X(TEXT, broken, "Why the newest backup cannot be used.") \
    X(FLAG, window_checked, "The primary's check of these times is current.") \
    X(TEXT, last_backup, "When the last backup ended.") \
    X(TEXT, last_proof, "When the last restore test passed.") \
    X(TEXT, proof_failed, "When a restore test of the last backup failed.")
JSON_DOCUMENT(api_backups, API_BACKUPS)

#define API_SCHEDULED_SWITCHOVER(X) \
    X(TEXT, at, "Its time.") \
    X(TEXT, from, "The leader.") \
    X(TEXT, to, "The candidate, or `site NAME`.")
JSON_DOCUMENT(api_scheduled_switchover, API_SCHEDULED_SWITCHOVER)

#define API_CLUSTER(X) \
    X(TEXT, membership, "The pending change of the members, or why it waits.") \
    X##_LIST(api_member, members, "The members, sorted by name.") \
    X##_LIST(api_site, sites, "The sites, if members have any.") \
    X(TEXT, waiting, "Why the answering member takes no part in a cluster yet.") \
    X##_STRUCT(api_refused_caller, refused_caller, "A node that is no member, and contacts the cluster.") \
    X(LINE, scope, "The cluster's name.") \
    X(TEXT, cluster_identity, "An ID that differs between clusters of the same name.") \
    X##_TEXTS(voters, "The names of the members that vote.") \
    X(FLAG, votes_moving, "The votes are moving to other members.") \
    X##_STRUCT(api_replacing, replacing, "A replacement in progress.") \
    X##_STRUCT(api_procedure, procedure, "The running procedure.") \
    X##_STRUCT(api_backups, backups, "The state of the backups, once they are set up.") \
    X##_STRUCT(api_procedure, restore, "A restore that waits for the operator.") \
    X(FLAG, pause, "Automatic failover is disabled.") \
    X##_STRUCT(api_scheduled_switchover, scheduled_switchover, "A switchover that is not due yet.") \
    X(MAYBE, quorum, "The answering member has a majority.") \
    X(NUMBER, age_ms, "The age of its knowledge.")
JSON_DOCUMENT(api_cluster, API_CLUSTER)
/* clang-format on */

/* These return NULL if there is none. */
const struct api_member *members_named(const struct api_cluster *cluster, const char *name);
const struct api_member *members_leader(const struct api_cluster *cluster);

/* These also accept NULL, for which the name is "" and every answer is no. */
const char *member_name(const struct api_member *member);
bool member_in_state(const struct api_member *member, enum api_state state);
bool member_in_role(const struct api_member *member, enum api_role role);
bool member_is_leader(const struct api_member *member);
/* It could be promoted: it is a standby, and its tags allow that. */
bool member_may_lead(const struct api_member *member);
bool member_is_ready(const struct api_member *member); /* it may lead, and streams */
/* "http://host:port" of the member's api_url; false if it has none. */
bool member_base(const struct api_member *member, char ret[URL_LEN]);
bool api_url_base(const char *url, char ret[URL_LEN]);

/* Its server accepts connections, as a primary or a standby. A witness counts too. */
bool member_is_up(const struct api_member *member);
/* It can neither become the primary nor confirm commits, as after `join --read-replica`. */
bool member_is_read_replica(const struct api_member *member);
bool member_in_standby_site(const struct api_cluster *cluster, const struct api_member *member);

bool pooler_is_active(const struct api_pooler *pooler);
bool pooler_is_paused(const struct api_pooler *pooler);

#endif
