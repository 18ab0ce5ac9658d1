#include "segment_fill.h"

#include "agent/postgres/archive/archive.h"
#include "agent/postgres/conf/connections.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/wal/fill_pace.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/databases.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum { QUERY_MS = 2000,
       POLL_MS = 5,
       PIDS_LEN = MEMBERS_MAX * 12,
       QUERY_LEN = PIDS_LEN + 256 };

static const char database_query[] =
    "SELECT datname, datname = current_database() AS connected FROM pg_database"
    " WHERE " DATABASE_IS_ORDINARY
    " AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE datoid = pg_database.oid)"
    " ORDER BY connected DESC, oid LIMIT 1";

struct fill {
    struct fill_pace pace;
    char pids[PIDS_LEN]; /* of the walsenders that set the pace, with commas */
};
OP_STATE(struct fill, NULL);

static bool serves_successor(const struct pg *pg, const struct pg_sender *sender)
{
    return same_text(sender->application_name, pg->op.order.fill.successor);
}

bool segment_fill_is_due(const struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;
    bool archives = pg->archive.mode >= ARCHIVE_ON && (archive_has_command(&pg->archive) || pg->archive.library);

    if (pg_now_ms(pg) >= pg->op.order.fill.deadline_ms || facts->recovery || facts->disk_full)
        return false;
    return archives && facts->control.wal_segment_size != 0 &&
           ANY_OF(facts->senders, facts->senders_nr, sender, serves_successor(pg, sender));
}

static void fill_end(struct pg *pg, int err)
{
    const struct fill_pace *pace = &self(pg)->pace;

    if (err != 0 && pg->op.abort_err == 0) {
        log_info(pg->cfg.log, "the WAL segment is not filled before the switchover: %s", pg->op.result.errmsg);
    } else if (pace->filled > 0) {
        log_info(pg->cfg.log, "filled %" PRIu64 " kB of the WAL segment in %" PRIu64 " ms, to shorten the switchover",
                 pace->filled >> 10, pg_now_ms(pg) - pace->began_ms);
    }
    op_return(pg, err);
}

static void read_positions(struct pg *pg, int err);

static void piece_written(struct pg *pg, int err)
{
    if (err == 0 && PQntuples(pg->op.res) == 0) /* the database has got a slot meanwhile */
        fill_end(pg, 0);
    else
        read_positions(pg, err);
}

static void write_piece(struct pg *pg)
{
    char query[QUERY_LEN];

    snprintf(query, sizeof(query), FILL_PIECE_QUERY, self(pg)->pace.piece);
    op_sql_query(pg, query, QUERY_MS, piece_written);
}

static void positions_read(struct pg *pg, int err)
{
    enum fill_step step = FILL_END;

    if (err == 0 && !pg->facts.disk_full) {
        uint64_t insert_lsn = strtoull(PQgetvalue(pg->op.res, 0, 0), NULL, 10);
        uint64_t confirmed_lsn = strtoull(PQgetvalue(pg->op.res, 0, 1), NULL, 10);

        step = fill_pace_next(&self(pg)->pace, pg_now_ms(pg), insert_lsn, confirmed_lsn);
    }
    if (step == FILL_WRITE)
        write_piece(pg);
    else if (step == FILL_WAIT)
        op_wait(pg, POLL_MS, read_positions);
    else if (step == FILL_UNCONFIRMED)
        op_return(pg, errmsg_fail(ERR_REFUSED, pg->op.result.errmsg, "%s confirms no WAL, so the primary keeps running",
                                  pg->op.order.fill.successor));
    else
        fill_end(pg, err);
}

static void read_positions(struct pg *pg, int err)
{
    char query[QUERY_LEN];

    if (err != 0) {
        fill_end(pg, err);
        return;
    }
    snprintf(query, sizeof(query),
             "SELECT pg_current_wal_insert_lsn() - '0/0'::pg_lsn, min(flush_lsn - '0/0'::pg_lsn)"
             " FROM pg_stat_get_wal_senders() WHERE pid IN (%s)",
             self(pg)->pids);
    op_sql_query(pg, query, QUERY_MS, positions_read);
}

static void database_chosen(struct pg *pg, int err)
{
    struct sql_params params = {.n = 0};
    char database[NAME_LEN];

    if (err != 0 || PQntuples(pg->op.res) == 0) {
        fill_end(pg, err);
        return;
    }
    if (same_text(PQgetvalue(pg->op.res, 0, 1), "t")) {
        read_positions(pg, 0);
        return;
    }
    snprintf(database, sizeof(database), "%s", PQgetvalue(pg->op.res, 0, 0));
    settings_local_params(pg, &params, "pgquorum checkpoint", NULL);
    sql_param(&params, "dbname", database);
    op_sql_close(pg);
    op_sql_open_within(pg, &params, QUERY_MS, read_positions);
}

void seq_fill_segment(struct pg *pg, op_next after)
{
    struct fill *fill = op_enter(pg, &sequence, after);

    fill->pace.segment_size = pg->facts.control.wal_segment_size;
    fill->pace.deadline_ms = pg->op.order.fill.deadline_ms;
    /* Every commit waits for a standby in the state "sync". Any other may be far away, and must not slow the fill. */
    EACH_OF(pg->facts.senders, pg->facts.senders_nr, sender) {
        if (serves_successor(pg, sender) || same_text(sender->sync_state, "sync"))
            text_append(fill->pids, sizeof(fill->pids), "%s%d", fill->pids[0] != '\0' ? "," : "", sender->pid);
    }
    op_sql_query(pg, database_query, QUERY_MS, database_chosen);
}
