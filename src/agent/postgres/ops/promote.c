/* The operation PROMOTE turns a running standby into the primary. It drops the slot copies that are not ready, loads
 * the primary's settings, runs pre_promote, reserves the timeline ID and waits for replay. Only then does it signal
 * PostgreSQL, since a promotion cannot be taken back. order_promote() lists the steps. */

#include "dispatch.h"

#include "agent/postgres/archive/promotion_marks.h"
#include "agent/postgres/archive/received_wal.h"
#include "agent/postgres/conf/connections.h"
#include "agent/postgres/conf/settings.h"
#include "agent/postgres/conf/shut_out.h"
#include "agent/postgres/configured.h"
#include "agent/postgres/io/files.h"
#include "agent/postgres/ops/look.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/ops/promote_reload.h"
#include "agent/postgres/ops/provenance_sync.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/process.h"
#include "agent/postgres/slots/slots_copy.h"
#include "agent/postgres/status/advance.h"
#include "agent/postgres/status/startup.h"
#include "agent/postgres/wal/timelines.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"

#include <assert.h>
#include <signal.h>

enum { PROMOTE_POLL_MS = 4, REPLAY_POLL_MS = 10, SLOTS_MS = 300, SESSIONS_MS = 2000, PRE_PROMOTE_MS = 600 * 1000 };

struct promote {
    struct buf drop_slots; /* the statement */
    uint64_t replayed_lsn; /* so far */
};

static void promote_close(void *state)
{
    buf_close(&((struct promote *)state)->drop_slots);
}

OP_STATE(struct promote, promote_close);

static void slots_dropped(struct pg *pg, int err)
{
    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    if (err != 0) /* the slots are then dropped right after the promotion */
        log_warning(pg->cfg.log, "replication slots that are not ready are not dropped: %s", pg->op.result.errmsg);
    pg->op.result.errmsg[0] = '\0';
    op_sql_close(pg);
    op_continue(pg, 0);
}

static void promote_drop_slots(struct pg *pg, int err)
{
    if (err != 0) {
        slots_dropped(pg, err);
        return;
    }
    log_warning(pg->cfg.log, "dropping copies of replication slots that are not ready");
    op_sql_query(pg, buf_cstr(&self(pg)->drop_slots), SLOTS_MS, slots_dropped);
}

/* Copies of logical slots that are not ready go before any client could read from them. */
static void drop_unready_slots(struct pg *pg, op_next next)
{
    struct sql_params params = {.n = 0};

    buf_init(&self(pg)->drop_slots, PG_OUTPUT_MAX);
    if (!slots_unready(pg, &self(pg)->drop_slots)) {
        next(pg, 0);
        return;
    }
    settings_local_params(pg, &params, "pgquorum promotion", NULL);
    op_sql_open_within(pg, &params, SLOTS_MS, promote_drop_slots);
}

static void write_settings(struct pg *pg, op_next next)
{
    pg->epoch = pg->op.order.epoch;
    if (pg->op.order.shut_out)
        shut_out_set(pg, true);
    received_wal_hold(pg);
    pg->settings.promoting = true;
    seq_standby_settings(pg, next);
    pg->settings.promoting = false;
}

static void sessions_ended(struct pg *pg, int err)
{
    op_sql_close(pg);
    op_continue(pg, err);
}

static void terminate_sessions(struct pg *pg, int err)
{
    static const char query[] = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity"
                                " WHERE backend_type = 'client backend'"
                                " AND NOT (usename = current_user AND application_name LIKE 'pgquorum %')";

    if (err != 0)
        sessions_ended(pg, err);
    else
        op_sql_query(pg, query, SESSIONS_MS, sessions_ended);
}

/* The access rules keep only new sessions out. One that began on the standby would become a session of the primary. */
static void end_sessions(struct pg *pg, op_next next)
{
    struct sql_params params = {.n = 0};

    if (!pg->op.order.shut_out) {
        next(pg, 0);
        return;
    }
    settings_local_params(pg, &params, "pgquorum promotion", NULL);
    op_sql_open_within(pg, &params, SESSIONS_MS, terminate_sessions);
}

static void pre_promote(struct pg *pg, op_next next)
{
    op_limit(pg, 0); /* the command may wait for an approval, and has its own limit */
    if (!op_command(pg, pg_setting_text(pg, "pre_promote"), NULL, NULL, PRE_PROMOTE_MS, NULL, next))
        next(pg, 0);
}

/* Makes the timeline IDs below the reserved one look taken, so that PostgreSQL picks the reserved one, which must be
 * free (timelines.c). No two promotions then use the same ID (S8). */
static void reserve_timeline(struct pg *pg, op_next next)
{
    uint32_t own = pg->facts.timeline, reserved = pg->op.order.timeline;

    op_limit(pg, pg_ctl_timeout_ms(pg));
    if (reserved != 0 && own == 0) {
        op_fail(pg, ERR_UNKNOWN, "the timeline of the server is not known: not promoted");
    } else if (reserved <= own) {
        next(pg, 0);
    } else {
        pg->op.result.number_used = true;
        op_job(pg, timelines_reserve(pg, own + 1, reserved), next);
    }
}

/* What pg_ctl promote does: the file, then the signal. */
static void promote_file(struct pg *pg, op_next next)
{
    struct files *files = files_new();

    timelines_drop_torn(files, pg);
    files_add_in(files, pg, FILE_TOUCH, "promote");
    op_files(pg, files, next);
}

/* PostgreSQL replays all that it has received before it accepts writes, however long that takes. So the time limit
 * begins again whenever replay advances. */
static int replay_watch(struct pg *pg)
{
    if (pg->facts.replayed_lsn > self(pg)->replayed_lsn) {
        self(pg)->replayed_lsn = pg->facts.replayed_lsn;
        advance_note_recovery(pg);
        op_limit(pg, pg_ctl_timeout_ms(pg));
    }
    if (pg->process.pid == 0)
        return errmsg_fail(-ERR_CHILD, pg->op.result.errmsg, "PostgreSQL ended during its promotion");
    if (pg->facts.run == PG_RUN_STARTING) /* a backend crashed, and the server has forgotten the request */
        return errmsg_fail(-ERR_CHILD, pg->op.result.errmsg, "PostgreSQL restarted itself during its promotion");
    return 0;
}

/* Whether the wait for replay is over. A promotion ends at the first record that PostgreSQL cannot read, without an
 * error, so replay must reach the end of the WAL first (S62). If replay cannot be observed, or is paused or delayed, we
 * rely on CHECK_WAL alone. */
static int replayed(struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;
    int err = replay_watch(pg);

    if (err != 0)
        return err;
    return facts->replayed_lsn >= pg->op.order.lsn_end || !facts->recovery || facts->replay_paused ||
           facts->replay_delayed || facts->files_ms > facts->query_ms;
}

static void await_replay(struct pg *pg, op_next next)
{
    if (replayed(pg) > 0) {
        next(pg, 0);
        return;
    }
    pg->op.result.may_open = true; /* from here on startup.c removes what blocks replay */
    advance_note_recovery(pg);
    op_until(pg, replayed, REPLAY_POLL_MS, next);
}

static int promoted(struct pg *pg)
{
    int err = replay_watch(pg);

    return err != 0 ? err : pg->facts.run == PG_RUN_UP && !pg->facts.recovery;
}

static void promote_signal(struct pg *pg, op_next next)
{
    if (pg->process.pid == 0) {
        next(pg, ERR_STOPPED);
        return;
    }
    assert(pg->facts.epoch_loaded == pg->op.order.epoch);
    pg->op.result.may_open = true;
    advance_note_recovery(pg);
    self(pg)->replayed_lsn = pg->facts.replayed_lsn;
    process_signal(pg, SIGUSR1);
    op_until(pg, promoted, PROMOTE_POLL_MS, next);
}

/* The new timeline's ID must be the reserved one, or one that PostgreSQL found free above it. Another server may have
 * used a lower one (S8). */
static void promoted_number(struct pg *pg)
{
    if (pg->facts.timeline >= pg->op.order.timeline)
        return;
    log_critical(pg->cfg.log,
                 "PostgreSQL took timeline %u although %u was reserved: another server may have created a "
                 "timeline with that ID. Switch over to another member now, then run `pgquorum reinit` on "
                 "every member that was down during this promotion, before it follows; do not mix their "
                 "WAL archives",
                 pg->facts.timeline, pg->op.order.timeline);
}

static void promote_done(struct pg *pg, int err)
{
    if (err == 0) {
        pg->op.result.timeline = pg->facts.timeline;
        pg->op.result.lsn = pg->facts.flush_lsn;
        data_set_signals(pg, false, pg->facts.recovery_signal);
        log_info(pg->cfg.log, "promoted: timeline %u, %u ms after the request", pg->facts.timeline,
                 (unsigned)(pg_now_ms(pg) - pg->op.began_ms));
        promoted_number(pg);
        startup_end_command(pg, "checkpointer");
    }
    op_end(pg, err);
}

void order_promote(struct pg *pg)
{
    static const op_step steps[] = {drop_unready_slots,
                                    seq_summarizer_promotion,
                                    write_settings,
                                    seq_promote_reload,
                                    end_sessions,
                                    pre_promote,
                                    seq_find_free_timeline,
                                    seq_provenance_synced,
                                    reserve_timeline,
                                    await_replay,
                                    seq_mark_received_segments,
                                    promote_file,
                                    promote_signal,
                                    NULL};

    if (pg->facts.run != PG_RUN_UP || !pg->facts.recovery) {
        op_fail(pg, ERR_STOPPED, "PostgreSQL does not run as a standby");
        return;
    }
    op_enter(pg, &sequence, op_end);
    op_steps(pg, steps, promote_done);
}
