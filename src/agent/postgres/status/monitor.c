/* The eyes: one connection to the local server, one query, all facts.
 *
 * Happy path: a server is started or adopted; connection attempts follow each other every few
 * milliseconds until one is accepted; then one status query each loop_wait, at once on refresh(),
 * and every poll_ms while an order waits for something. Failure: a connection or query that fails
 * keeps what was last seen and says query_failing; only a server that refuses everyone for now is
 * STARTING again. An idle connection that breaks is an event: a backend crashed or the server is
 * going. */

#include "monitor.h"
#include "agent/postgres/fast_shutdown.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/status/rows.h"
#include "pgdata/conf/module_protocol.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/agent/policy/view.h"

#include <assert.h>
#include <signal.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    CONNECT_MS = 3000,
    QUERY_MS = 2500,
    FAILING_MS = 500,
    HURRIED = 100, /* attempts to reach a server that starts, 20 ms apart, ... */
    SILENT = 200,  /* ... and so many in all without a word, when nobody listens yet */
    SYNC_LOOKS = 200, /* looks, 20 ms apart, at a changed synchronous_standby_names */
};

static void ask(struct pg *pg);

/* The timeline in the column `tli`, or NULL if it forked off before the minimum recovery point. A standby that has replayed
 * past the fork still receives WAL of that timeline, but can never replay it and must not win an election with it. */
#define IF_REACHABLE(tli)                                                                          \
    " (SELECT " tli " FROM pg_control_recovery() WHERE CASE WHEN " tli " > min_recovery_end_timeline" \
    "  THEN min_recovery_end_lsn > substring(encode(pg_read_binary_file("                          \
    "   'pg_wal/' || lpad(upper(to_hex(" tli ")), 8, '0') || '.history', 0, 1048576, true), 'escape')," \
    "   '(?n)^' || min_recovery_end_timeline || '\t([0-9A-F]{1,8}/[0-9A-F]{1,8})')::pg_lsn"        \
    "  END IS NOT TRUE)"

/* A number that changes when a database is created or moved. It is NULL unless the transaction of such a change may have
 * ended after the checkpoint at which this standby's crash recovery would begin. */
#define NEW_DATABASES_QUERY                                                                        \
    "(SELECT sum(d.xmin::text::bigint) FROM pg_database d, pg_control_checkpoint()"                \
    " HAVING bool_or(age(d.xmin) BETWEEN 0 AND age("                                               \
    "  coalesce(nullif(oldest_active_xid::text, '0'), split_part(next_xid, ':', 2))::xid)))"

/* Planning takes most of the status query's time, and a failover waits for the query several times. */
#define EXECUTE_STATUS "EXECUTE pgquorum_status"

/* Without a WAL receiver the control file names the timeline of the last restart point, and a standby that had received
 * more would pass for one that has nothing of the newer timeline: its vote for a successor would lose what it had
 * acknowledged. Its WAL files tell.
 * pg_stat_activity is read only while it matters (sync_names.c, probe_wal). The view pg_stat_replication would
 * build a row of it for every client. */
#define STATUS_QUERY(activity)                                                                     \
    "DEALLOCATE ALL; PREPARE pgquorum_status AS "                                                  \
    "SELECT pg_is_in_recovery(),"                                                                  \
    " (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint,"                         \
    " CASE WHEN pg_is_in_recovery() THEN NULL"                                                     \
    "  ELSE ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::bigint END,"    \
    " CASE WHEN pg_is_in_recovery()"                                                               \
    "  THEN greatest((SELECT timeline_id FROM pg_control_checkpoint()),"                           \
    "                (SELECT min_recovery_end_timeline FROM pg_control_recovery()))"               \
    "  ELSE (SELECT timeline_id FROM pg_control_checkpoint()) END,"                                \
    " CASE WHEN pg_is_in_recovery() THEN NULL ELSE pg_current_wal_flush_lsn() END,"                \
    " CASE WHEN pg_is_in_recovery() THEN NULL ELSE pg_current_wal_insert_lsn() END,"               \
    " pg_last_wal_receive_lsn(),"                                                                  \
    " pg_last_wal_replay_lsn(),"                                                                   \
    " CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END,"                \
    " current_setting('recovery_min_apply_delay') <> '0',"                                         \
    " (extract(epoch FROM pg_last_xact_replay_timestamp()) * 1000000)::bigint,"                    \
    " (SELECT json_build_object('status', status, 'tli'," IF_REACHABLE("received_tli") ","         \
    "   'heard', (extract(epoch FROM nullif(last_msg_receipt_time, last_msg_send_time)) * 1e6)::bigint,"\
    "   'end', latest_end_lsn::text, 'host', sender_host, 'port', sender_port)"                    \
    "  FROM pg_stat_wal_receiver LIMIT 1),"                                                        \
    " current_setting('primary_conninfo') <> '',"                                                  \
    " current_setting('synchronous_standby_names')," activity ","                                  \
    " current_setting('pgquorum.epoch', true),"                                                    \
    " current_setting('" MODULE_PARAMETER "', true),"                                              \
    " current_setting('" MODULE_HAS_GATE "', true),"                                               \
    " current_setting('" MODULE_HOLDS_ALL "', true),"                                              \
    " current_setting('" MODULE_HOLDS_CONSUMERS "', true),"                                        \
    " current_setting('" MODULE_REVISION_PARAMETER "', true),"                                     \
    " current_setting('archive_mode'),"                                                            \
    " current_setting('restore_command', true),"                                                   \
    " (extract(epoch FROM pg_conf_load_time()) * 1000000)::bigint,"                                \
    " position('\nstopping\n' IN pg_read_binary_file('postmaster.pid', 0, 8192, true)) > 0,"       \
    " (SELECT json_agg(json_build_object('name', application_name, "                                \
    "   'user', pg_get_userbyid(usesysid),"                                                        \
    "   'addr', host(client_addr), 'state', state, 'sync', sync_state, 'prio', sync_priority,"     \
    "   'sent', sent_lsn::text, 'write', write_lsn::text, 'flush', flush_lsn::text,"               \
    "   'replay', replay_lsn::text, 'pid', w.pid))"                                                \
    "  FROM pg_stat_get_wal_senders() w, LATERAL (SELECT application_name, usesysid, client_addr"  \
    "   FROM pg_stat_get_activity(w.pid)) a"                                                       \
    "  WHERE application_name <> '" TRIAL_APPLICATION "'),"                                        \
    " current_setting('wal_sender_timeout'), current_setting('wal_receiver_timeout'),"             \
    " (SELECT json_agg(json_build_object('name', slot_name, 'type', slot_type, 'active', active,"  \
    "   'temporary', temporary, 'database', database, 'plugin', plugin,"                           \
    "   'restart', restart_lsn::text, 'confirmed', confirmed_flush_lsn::text,"                     \
    "   'xmin', xmin IS NOT NULL, 'catalog_xmin', catalog_xmin::text::bigint, 'pid', active_pid,"   \
    "   'status', j->>'wal_status', 'failover', j->>'failover', 'synced', j->>'synced',"           \
    "   'generation', pg_read_file('pg_replslot/' || slot_name || '/" SLOT_NOTE_FILE "', 0, 40, true)))"   \
    "  FROM pg_replication_slots s, LATERAL (SELECT to_json(s) AS j) AS all_of_it),"               \
    " CASE WHEN current_setting('ssl') = 'on'"                                                     \
    "  THEN (extract(epoch FROM pg_conf_load_time()) * 1000000)::bigint END,"                      \
    " current_setting('ssl_cert_file'), current_setting('ssl_ca_file'),"                           \
    " current_setting('wal_level'),"                                                               \
    " (SELECT redo_lsn FROM pg_control_checkpoint()),"                                             \
    " current_setting('synchronized_standby_slots', true),"                                        \
    " current_setting('" PGCONF_PLUGIN_LIST "', true),"                                            \
    " current_setting('max_slot_wal_keep_size', true),"                                            \
    " (SELECT sum(xmin::text::bigint) FROM pg_authid WHERE rolsuper OR rolreplication),"           \
    " current_setting('log_connections') NOT IN ('off', ''),"                                      \
    " CASE WHEN current_setting('server_version_num')::int >= 150000 THEN " CHECKSUM_FAILURE_QUERY " END," \
    " CASE WHEN current_setting('server_version_num')::int >= 150000 THEN " CACHE_INTAKE_QUERY " END," \
    " current_setting('archive_command'),"                                                         \
    " current_setting('archive_library', true) <> '',"                                             \
    " CASE WHEN current_setting('summarize_wal', true) = 'on' THEN EXISTS"                         \
    "  (SELECT FROM pg_stat_get_activity(NULL) WHERE wait_event = 'WalSummarizerError') END,"      \
    " CASE WHEN pg_is_in_recovery() THEN " NEW_DATABASES_QUERY " END,"                             \
    " CASE WHEN pg_is_in_recovery() AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver)"             \
    "  THEN (SELECT" IF_REACHABLE("newest") " FROM"                                                \
    "   (SELECT ('x' || max(left(name, 8) COLLATE \"C\"))::bit(32)::bigint FROM pg_ls_waldir()"    \
    "    WHERE name ~ '^[0-9A-F]{24}$') AS segments(newest)) END; " EXECUTE_STATUS

static const char status_query[] = STATUS_QUERY("NULL, NULL, NULL");
/* The checkpointer reloads its configuration before either wait. The case of wait events differs between versions. */
static const char status_query_activity[] =
    STATUS_QUERY("(SELECT wait_event IN ('CheckpointerMain', 'CheckpointWriteDelay') FROM pg_stat_activity"
                 " WHERE backend_type = 'checkpointer'),"
                 " EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'client backend'"
                 "  AND wait_event_type = 'IPC' AND wait_event = 'SyncRep'),"
                 " CASE WHEN NOT pg_is_in_recovery() AND EXISTS (SELECT FROM pg_stat_activity"
                 "  WHERE wait_event_type IN ('IO', 'LWLock') AND wait_event COLLATE \"C\" ~* '^wal(write|sync|init)')"
                 "  THEN pg_current_wal_lsn() END");

/* ---- reading the answer ---- */

static const char *text_or_null(const struct pg *pg, enum status_column column)
{
    assert(pg->monitor.answer != NULL);
    return PQgetisnull(pg->monitor.answer, 0, (int)column) ? NULL : PQgetvalue(pg->monitor.answer, 0, (int)column);
}

const char *monitor_text(const struct pg *pg, enum status_column column)
{
    const char *text = text_or_null(pg, column);

    return text != NULL ? text : "";
}

uint64_t monitor_lsn(const struct pg *pg, enum status_column column)
{
    uint64_t lsn;

    return lsn_parse(monitor_text(pg, column), &lsn) ? lsn : 0;
}

uint64_t monitor_number(const struct pg *pg, enum status_column column)
{
    return strtoull(monitor_text(pg, column), NULL, 10);
}

bool monitor_bool(const struct pg *pg, enum status_column column)
{
    return monitor_text(pg, column)[0] == 't';
}

static void read_tls(struct pg *pg)
{
    struct pg_tls *tls = &pg->facts.tls;
    bool on = text_or_null(pg, COL_TLS_LOADED_US) != NULL;

    tls->loaded_us = monitor_number(pg, COL_TLS_LOADED_US);
    snprintf(tls->cert_file, sizeof(tls->cert_file), "%s", on ? monitor_text(pg, COL_TLS_CERT) : "");
    snprintf(tls->ca_file, sizeof(tls->ca_file), "%s", on ? monitor_text(pg, COL_TLS_CA) : "");
}

#define MEMBER_COPY(to, object, key) snprintf(to, sizeof(to), "%s", member_text(object, key))

static uint64_t member_lsn(const json_t *object, const char *key)
{
    uint64_t lsn;

    return lsn_parse(member_text(object, key), &lsn) ? lsn : 0;
}

static uint64_t setting_ms(const struct pg *pg, enum status_column column)
{
    int64_t ms;

    return value_parse_int_text(monitor_text(pg, column), "ms", &ms) && ms > 0 ? (uint64_t)ms : 0;
}

/* After half of wal_receiver_timeout the receiver asks an idle upstream for a message. A new receiver has two equal times,
 * so `heard` is 0 until its first message. Only a change of that time counts, never its distance from a wall clock. */
static void read_heard(struct pg *pg, uint64_t heard)
{
    struct monitor *monitor = &pg->monitor;
    uint64_t timeout_ms = setting_ms(pg, COL_RECEIVER_TIMEOUT);

    if (pg->facts.query_ms == 0 || (heard != 0 && heard != monitor->heard))
        monitor->heard_ms = pg_now_ms(pg);
    monitor->heard = heard;
    pg->facts.upstream_silent = timeout_ms != 0 && pg_now_ms(pg) - monitor->heard_ms > timeout_ms / 4 * 3;
}

/* Returns the receiver's timeline, 0 none. */
static uint32_t read_receiver(struct pg *pg)
{
    struct pg_facts *facts = &pg->facts;
    json_auto_t *receiver = rows_parse(text_or_null(pg, COL_RECEIVER));

    facts->receiver_streaming = member_is(receiver, "status", "streaming");
    facts->latest_end_lsn = member_lsn(receiver, "end");
    MEMBER_COPY(facts->receiver_host, receiver, "host");
    facts->receiver_port = (int)member_count(receiver, "port");
    read_heard(pg, member_count(receiver, "heard"));
    return (uint32_t)member_count(receiver, "tli");
}

static void read_senders(struct pg *pg)
{
    struct pg_facts *facts = &pg->facts;
    json_auto_t *list = rows_parse(text_or_null(pg, COL_SENDERS));
    unsigned n;

    rows_trim_senders(pg, list);
    facts->sender_timeout_ms = setting_ms(pg, COL_SENDER_TIMEOUT);
    for (n = 0; n < json_array_size(list) && n < MEMBERS_MAX; n++) {
        const json_t *row = json_array_get(list, n);
        struct pg_sender *sender = &facts->senders[n];

        MEMBER_COPY(sender->application_name, row, "name");
        MEMBER_COPY(sender->usename, row, "user");
        MEMBER_COPY(sender->client_addr, row, "addr");
        MEMBER_COPY(sender->state, row, "state");
        MEMBER_COPY(sender->sync_state, row, "sync");
        sender->sync_priority = (int)member_count(row, "prio");
        sender->pid = (int)member_count(row, "pid");
        sender->sent_lsn = member_lsn(row, "sent");
        sender->write_lsn = member_lsn(row, "write");
        sender->flush_lsn = member_lsn(row, "flush");
        sender->replay_lsn = member_lsn(row, "replay");
    }
    facts->senders_nr = n;
}

static enum slot_wal wal_of(const char *text)
{
    enum slot_wal wal = SLOT_WALS - 1;

    while (wal != SLOT_WAL_UNKNOWN && strcmp(slot_wal_text(wal), text) != 0)
        wal--;
    return wal;
}

static void read_slots(struct pg *pg)
{
    struct pg_facts *facts = &pg->facts;
    json_auto_t *list = rows_parse(text_or_null(pg, COL_SLOTS));
    unsigned n;

    rows_trim_slots(pg, list);
    for (n = 0; n < json_array_size(list) && n < SERVER_SLOTS_MAX; n++) {
        const json_t *row = json_array_get(list, n);
        struct pg_slot *slot = &facts->slots[n];
        char *rest;

        MEMBER_COPY(slot->name, row, "name");
        MEMBER_COPY(slot->database, row, "database");
        MEMBER_COPY(slot->plugin, row, "plugin");
        slot->wal = wal_of(member_text(row, "status"));
        slot->logical = member_is(row, "type", "logical");
        slot->active = member_flag(row, "active");
        slot->temporary = member_flag(row, "temporary");
        slot->has_xmin = member_flag(row, "xmin");
        slot->catalog_xmin = (uint32_t)member_count(row, "catalog_xmin");
        slot->active_pid = (int)member_count(row, "pid");
        slot->failover = member_is(row, "failover", "true"); /* columns that only some versions have come as text */
        slot->synced = member_is(row, "synced", "true");
        slot->generation = strtoull(member_text(row, "generation"), &rest, 10); /* "GENERATION TIMELINE" */
        slot->timeline = (uint32_t)strtoul(rest, &rest, 10);
        slot->automatic = starts_with(rest, SLOT_NOTE_AUTOMATIC);
        slot->restart_lsn = member_lsn(row, "restart");
        slot->confirmed_lsn = member_lsn(row, "confirmed");
    }
    facts->slots_nr = n;
}

/* NULL before 13. */
static uint64_t slot_wal_limit(const char *text)
{
    int64_t mb;

    if (text == NULL || !value_parse_int_text(text, "MB", &mb))
        return 0;
    return mb < 0 ? SLOT_WAL_UNLIMITED : mb == 0 ? 1 : (uint64_t)mb << 20;
}

static void read_status(struct pg *pg)
{
    struct pg_facts *facts = &pg->facts;
    uint32_t received_timeline, found = (uint32_t)monitor_number(pg, COL_CONTROL_TIMELINE);

    if (found < monitor_number(pg, COL_WAL_TIMELINE))
        found = (uint32_t)monitor_number(pg, COL_WAL_TIMELINE);
    facts->recovery = monitor_bool(pg, COL_IN_RECOVERY);
    facts->postmaster_start_us = monitor_number(pg, COL_STARTED_US);
    facts->flush_lsn = monitor_lsn(pg, COL_FLUSH);
    facts->received_lsn = monitor_lsn(pg, COL_RECEIVED);
    if (facts->received_lsn != 0) /* it is NULL again after a backend has crashed */
        pg->file_status.local_end_lsn = 0;
    else if (facts->recovery)
        facts->received_lsn = pg->file_status.local_end_lsn;
    facts->replayed_lsn = monitor_lsn(pg, COL_REPLAYED);
    /* A receiver that was just started asks from the beginning of a segment: what was replayed is here. */
    if (facts->received_lsn != 0 && facts->received_lsn < facts->replayed_lsn)
        facts->received_lsn = facts->replayed_lsn;
    facts->replay_paused = monitor_bool(pg, COL_PAUSED);
    facts->replay_delayed = monitor_bool(pg, COL_DELAYED);
    facts->replayed_us = monitor_number(pg, COL_REPLAYED_US);
    received_timeline = read_receiver(pg);
    pg->monitor.receiver_runs = text_or_null(pg, COL_RECEIVER) != NULL;
    pg->monitor.has_conninfo = monitor_bool(pg, COL_CONNINFO);
    facts->detached = facts->detached && !pg->monitor.receiver_runs && !pg->monitor.has_conninfo;
    if (!facts->recovery)
        facts->timeline = (uint32_t)monitor_number(pg, COL_PRIMARY_TIMELINE);
    else if (received_timeline != 0)
        facts->timeline = received_timeline;
    else if (facts->timeline < found)
        facts->timeline = found;
    control_set_checkpoint(pg, (uint32_t)monitor_number(pg, COL_CONTROL_TIMELINE), monitor_lsn(pg, COL_REDO));
    facts->epoch_loaded = monitor_number(pg, COL_EPOCH);
    pg->summarizer.failing = monitor_bool(pg, COL_SUMMARIZER_FAILING);
    facts->archive_recovery = facts->recovery && !facts->receiver_streaming && monitor_text(pg, COL_RESTORE)[0] != '\0';
    facts->server_version = sql_server_version(pg->monitor.sql);
    facts->insert_lsn = monitor_lsn(pg, COL_INSERT);
    read_senders(pg);
    read_slots(pg);
    facts->slot_wal_limit = slot_wal_limit(text_or_null(pg, COL_SLOT_WAL_LIMIT));
    read_tls(pg);
    facts->login_settings = monitor_number(pg, COL_ROLES) + monitor_number(pg, COL_LOADED_US);
    facts->logs_connections = monitor_bool(pg, COL_LOGS_CONNECTIONS);
    snprintf(facts->checksum_failure, sizeof(facts->checksum_failure), "%s", monitor_text(pg, COL_CHECKSUM_FAILURE));
    utf8_sanitize(facts->checksum_failure, strlen(facts->checksum_failure));
    facts->cache_intake = monitor_number(pg, COL_CACHE_INTAKE);
    facts->wal_logical = pg_allows_logical_slots(pg, monitor_text(pg, COL_WAL_LEVEL));
    snprintf(facts->awaited_slots, sizeof(facts->awaited_slots), "%s", monitor_text(pg, COL_AWAITED));
    facts->has_plugin_list = text_or_null(pg, COL_PLUGIN_LIST) != NULL;
    snprintf(facts->plugin_list, sizeof(facts->plugin_list), "%s", monitor_text(pg, COL_PLUGIN_LIST));
    utf8_sanitize(facts->plugin_list, strlen(facts->plugin_list));
    pg_notify(pg, PG_EVENT_STATUS_READ);
    facts->query_ms = pg_now_ms(pg);
    facts->query_failing = false;
    if (facts->server_version > 0)
        pg->major = (unsigned)facts->server_version / 10000;
}

/* ---- what is known without an answer ---- */

void monitor_files_read(struct pg *pg, const struct file_reading *reading)
{
    struct pg_facts *facts = &pg->facts;
    bool known = facts->run == PG_RUN_UP;

    facts->query_failing = true;
    facts->recovery = !reading->primary;
    if (facts->timeline < reading->end.timeline)
        facts->timeline = reading->end.timeline;
    if (!reading->primary || !known) /* a primary's is not known without SQL */
        facts->flush_lsn = 0;
    if (reading->primary) {
        facts->receiver_streaming = facts->archive_recovery = false;
        return;
    }
    facts->receiver_streaming = reading->receiver_runs && (facts->receiver_streaming || reading->receiver_streams ||
                                                           (known && reading->end.lsn > facts->received_lsn));
    pg->monitor.receiver_runs = reading->receiver_runs;
    facts->detached = facts->detached && !reading->receiver_runs;
    if (!known || facts->replayed_lsn < reading->replayed_lsn)
        facts->replayed_lsn = reading->replayed_lsn;
    facts->received_lsn = reading->end.lsn;
    if (pg->file_status.closed)
        snprintf(facts->problem, sizeof(facts->problem), "the standby does not accept connections yet");
}

void monitor_set_detached(struct pg *pg, bool detached)
{
    pg->facts.detached = detached;
}

void monitor_set_epoch(struct pg *pg, uint64_t epoch)
{
    pg->facts.epoch_loaded = epoch;
}

/* ---- rhythm ---- */

static void timer_cb(uv_timer_t *timer)
{
    ask(timer->data);
}

static uint64_t interval_ms(const struct pg *pg)
{
    const struct monitor *monitor = &pg->monitor;
    uint64_t most = ha_look_ms(&pg->facts, pg->loop_wait_ms);

    if (!monitor->was_up && pg->facts.order != PG_ORDER_PROMOTE) { /* starting: look often at first, then with patience */
        if (monitor->attempts < HURRIED)
            return 20;
        return monitor->attempts < SILENT ? 100 : 500;
    }
    if (pg->op.until != NULL && pg->op.poll_ms != 0)
        return monitor->sql != NULL ? pg->op.poll_ms : 20; /* each attempt to connect forks a process */
    if ((monitor->sync_looks > 0 && monitor->sync_looks < SYNC_LOOKS) ||
        (monitor->sync_ignored_looks > 0 && monitor->sync_ignored_looks < SYNC_LOOKS))
        return 20;
    if (pg->facts.run == PG_RUN_STARTING)
        return 50;
    return pg->facts.query_failing && most > FAILING_MS ? FAILING_MS : most;
}

static void ask_later(struct pg *pg)
{
    struct monitor *monitor = &pg->monitor;

    monitor->busy = false;
    if (pg->closing || pg->process.pid == 0 || pg->facts.run == PG_RUN_STOPPING)
        return;
    uv_timer_start(&monitor->timer, timer_cb, monitor->again ? 0 : interval_ms(pg), 0);
    monitor->again = false;
}

static void drop(struct pg *pg)
{
    sql_drop(&pg->monitor.sql);
    pg->monitor.prepared = NULL;
}

static void query_ended(struct pg *pg, enum query_failure failure)
{
    pg->monitor.failure = failure;
    pg_notify(pg, PG_EVENT_QUERY_ENDED);
}

/* The server answered: it is up. */
static void answered(struct pg *pg, const PGresult *res)
{
    struct monitor *monitor = &pg->monitor;
    bool first = !monitor->was_up, started = pg->facts.run == PG_RUN_STARTING;

    if (PQntuples(res) != 1 || PQnfields(res) != STATUS_COLUMNS)
        return;
    read_status(pg);
    monitor->facts_ms = monitor->asked_ms;
    monitor->was_up = true;
    query_ended(pg, QUERY_ANSWERED);
    monitor->errmsg[0] = '\0';
    monitor->said = (struct log_once){0}; /* what comes back is news */
    pg->facts.problem[0] = '\0';
    pg->facts.login_rejected = false;
    if (started)
        pg_run_move(pg, PG_RUN_UP);
    pg->start_again = false; /* whatever happens to this server is new */
    if (first)
        pg_notify(pg, PG_EVENT_FIRST_ANSWER);
    else if (started)
        pg_notify(pg, PG_EVENT_SETTINGS_DUE);
    pg_notify(pg, PG_EVENT_ANSWERED);
}

/* Logged once per change, and a fact for the operator as long as it lasts. */
static void say_problem(struct pg *pg, const char *problem, const char *words)
{
    snprintf(pg->facts.problem, sizeof(pg->facts.problem), "%s", problem);
    if (log_changed(&pg->monitor.said, pg_now_ms(pg), 0, words[0] != '\0' ? words : problem))
        log_warning(pg->cfg.log, "%s%s%s", problem, words[0] != '\0' ? ": " : "", words);
}

/* Quotes the server's own line if there is one: libpq puts the addresses that it has tried before it. */
static void say_error(struct pg *pg, const char *error)
{
    const char *line = strstr(error, "FATAL:");
    char problem[REASON_LEN];

    if (pg->process.ordered) /* the agent's own stop has ended the query */
        return;
    line = line != NULL ? line : error;
    snprintf(problem, sizeof(problem), "cannot query the local PostgreSQL: %.*s", (int)strcspn(line, "\n"), line);
    utf8_sanitize(problem, strlen(problem)); /* it may be cut within a character */
    say_problem(pg, problem, "");
}

static enum query_failure failure_of(const struct sql *sql, int err)
{
    if (sql_refused_for_now(sql))
        return QUERY_REFUSED;
    if (sql_server_full(sql))
        return QUERY_NO_SLOT;
    return err == ERR_TIMEOUT ? QUERY_TIMED_OUT : QUERY_OTHER;
}

static void failed(struct pg *pg, int err)
{
    struct monitor *monitor = &pg->monitor;
    bool refused = sql_refused_for_now(monitor->sql);
    const char *advice;

    errmsg_set(monitor->errmsg, "%s", sql_errmsg(monitor->sql));
    advice = refusal_advice(monitor->errmsg);
    pg->facts.login_rejected = advice != NULL;
    if (advice != NULL)
        say_problem(pg, advice, monitor->errmsg);
    else if (!refused && (pg_position_ms(&pg->facts) != 0 || monitor->attempts > SILENT))
        say_error(pg, monitor->errmsg);
    query_ended(pg, failure_of(monitor->sql, err));
    if (monitor->attempts == HURRIED)
        pg_notify(pg, PG_EVENT_SETTINGS_DUE); /* a change made early in a slow start may be its remedy */
    drop(pg);
    if (pg_position_ms(&pg->facts) == 0)
        return; /* still starting: nothing is known yet */
    pg->facts.query_failing = true;
    if (refused && pg->facts.run == PG_RUN_UP && !pg->file_status.closed)
        pg_run_move(pg, PG_RUN_STARTING); /* crash of a backend: the server recovers */
}

/* The connection stays. A single error is normal: the server may be promoted between two functions of the query. */
static void query_rejected(struct pg *pg)
{
    pg->monitor.prepared = NULL;
    if (pg->monitor.failure == QUERY_OTHER)
        say_error(pg, sql_errmsg(pg->monitor.sql));
    pg->facts.query_failing = pg_position_ms(&pg->facts) != 0;
    query_ended(pg, QUERY_OTHER);
}

/* A smart shutdown (SIGTERM from somebody else) refuses new clients and waits for the open sessions, ours included. */
static void shutdown_seen(struct pg *pg)
{
    log_warning(pg->cfg.log, "PostgreSQL is shutting down without a request from pgquorum%s",
                pg->paused ? "" : ": ending its sessions with a fast shutdown");
    if (!pg->paused)
        fast_shutdown_begin(pg);
    drop(pg);
    pg->monitor.again = true;
}

/* An error of the sample says nothing about the server (S120). After a broken connection, the next status query finds
 * out whether the server has failed. */
static void sample_cb(void *ctx, int err, const PGresult *res)
{
    struct pg *pg = ctx;

    client_sampler_answered(pg, res, err != 0 ? sql_errmsg(pg->monitor.sql) : "");
    if (err != 0) {
        pg->monitor.prepared = NULL; /* it is unknown whether PREPARE has succeeded */
        pg->monitor.again = true;
    }
    ask_later(pg);
}

/* False if no sample is taken now. */
static bool sample_clients(struct pg *pg)
{
    struct monitor *monitor = &pg->monitor;
    text_auto *text = monitor->sql != NULL ? client_sampler_query(pg, monitor->sample_prepared) : NULL;

    if (text == NULL || sql_query(monitor->sql, text, QUERY_MS, sample_cb, pg) != 0)
        return false;
    monitor->sample_prepared = true;
    return true;
}

static void status_cb(void *ctx, int err, const PGresult *res)
{
    struct pg *pg = ctx;

    pg->monitor.answer = res;
    if (err == 0 && PQntuples(res) == 1 && monitor_bool(pg, COL_STOPPING))
        shutdown_seen(pg);
    else if (err == 0)
        answered(pg, res);
    else if (err == ERR_SQL)
        query_rejected(pg);
    else
        failed(pg, err);
    pg->monitor.answer = NULL;
    pg_changed(pg);
    if (err != 0 || !sample_clients(pg))
        ask_later(pg);
}

static void lost_cb(void *ctx)
{
    struct pg *pg = ctx;

    drop(pg);
    pg->facts.query_failing = pg_position_ms(&pg->facts) != 0;
    pg_changed(pg);
    if (!pg->monitor.busy)
        ask(pg);
}

static void query(struct pg *pg)
{
    const char *text = pg->monitor.sync_looks > 0 || pg->probe.wal_pending ? status_query_activity : status_query;
    bool prepared = pg->monitor.prepared == text;

    pg->monitor.prepared = text;
    if (!prepared) /* the text begins with DEALLOCATE ALL */
        pg->monitor.sample_prepared = false;
    pg->monitor.asked_ms = pg_now_ms(pg);
    if (sql_query(pg->monitor.sql, prepared ? EXECUTE_STATUS : text, QUERY_MS, status_cb, pg) != 0)
        status_cb(pg, ERR_CONN, NULL);
}

static void open_cb(void *ctx, int err, const PGresult *res)
{
    struct pg *pg = ctx;

    (void)res;
    errno = 0;
    if (err == 0 && process_parent(sql_backend_pid(pg->monitor.sql)) != pg->process.pid) {
        /* Another server has our port: ours cannot start, and nothing that one says is about us. */
        if (!errno_is_shortage(errno))
            say_problem(pg, "another PostgreSQL answers on the port of postgresql.listen: stop it, or change the port", "");
        drop(pg);
        pg_changed(pg);
        ask_later(pg);
        return;
    }
    if (err == 0) {
        pg_notify(pg, PG_EVENT_CONNECTED);
        sql_on_lost(pg->monitor.sql, lost_cb, pg);
        query(pg);
        return;
    }
    failed(pg, err);
    pg_changed(pg);
    ask_later(pg);
}

static void ask(struct pg *pg)
{
    const char *role = pg->config->postgresql.superuser.username;
    struct monitor *monitor = &pg->monitor;
    struct sql_params params = {.n = 0};

    if (pg->process.pid == 0 || pg->closing || pg->facts.run == PG_RUN_STOPPING)
        return;
    if (monitor->busy) {
        monitor->again = true;
        return;
    }
    monitor->busy = true;
    /* A rotation ends the sessions of the former role. */
    if (monitor->sql != NULL && sql_usable(monitor->sql) &&
        (role == NULL || role[0] == '\0' || strcmp(PQuser(sql_conn(monitor->sql)), role) == 0)) {
        query(pg);
        return;
    }
    drop(pg);
    monitor->attempts++;
    settings_local_params(pg, &params, "pgquorum heartbeat", "-c statement_timeout=2000 -c log_min_error_statement=fatal");
    if (!sql_start(&monitor->sql, pg->loop, &pg->open_handles,
                   (struct sql_request){.params = &params, .login_ms = CONNECT_MS, .cb = open_cb, .ctx = pg})) {
        drop(pg);
        ask_later(pg);
    }
}

void monitor_refresh(struct pg *pg)
{
    ask(pg);
}

void monitor_stop(struct pg *pg)
{
    uv_timer_stop(&pg->monitor.timer);
    drop(pg);
    pg->monitor.busy = false;
    pg->monitor.again = false;
}

void monitor_server_started(struct pg *pg)
{
    monitor_stop(pg);
    pg->facts.detached = false;
    pg->monitor.has_conninfo = !pg->upstream_known || pg->upstream.host[0] != '\0' || pg->process.child == NULL;
    pg->monitor.attempts = 0;
    pg->monitor.was_up = false;
    pg->facts.query_ms = 0;
    advance_note_recovery(pg);
    pg->monitor.failure = QUERY_ANSWERED;
    pg->facts.timeline = 0; /* grows while a server runs, may be lower after a rewind or clone */
    pg->facts.query_failing = false;
    pg->facts.problem[0] = '\0';
    uv_timer_start(&pg->monitor.timer, timer_cb, 0, 0);
}

void monitor_server_gone(struct pg *pg)
{
    struct pg_facts *facts = &pg->facts;

    monitor_stop(pg);
    client_sampler_reset(pg);
    facts->query_failing = false;
    facts->problem[0] = '\0';
    facts->login_rejected = false;
    facts->receiver_streaming = false;
    facts->archive_recovery = false;
    pg->wal_retry = (struct wal_retry){0};
    facts->senders_nr = 0;
    facts->receiver_host[0] = '\0';
}
