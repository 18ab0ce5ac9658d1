#include "agent/proposals.h"
#include "agent_private.h"
#include "failsafe.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/lag.h"
#include "pgquorum/agent/policy/other_side.h"
#include "pgquorum/agent/policy/salvage.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/released.h"
#include "pgquorum/raft/timeline.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

enum {
    STRANDED_MS = 1000,
    TTL_SAY_MS = 600000,
    CHECKPOINT_EVERY_MS = 10000, /* requested again while the one after a promotion is missing */
    CHECKPOINT_DELAY_MS = 3000,
    /* The longest further delay, while the synchronous set may be emptied. Together they outlast
     * STALLED_AFTER_MS. */
    EMPTY_SET_MS = 8500,
    LARGE_CHECKPOINT_WAL = 64 << 20,
};

/* S282. An agent that has started since the grant does not know how the election went. */
static bool fork_is_unsure(const struct agent *a, const struct ha_view *v, uint32_t timeline)
{
    bool has_forgotten = a->grant.promised_epoch != v->lock.epoch && v->lock.elected;

    return timeline <= a->grant.unsure_timeline || (has_forgotten && timeline == v->lock.grant_timeline);
}

/* S321. Whether this primary has every row that a subscription of the former one has confirmed to its publisher.
 * A primary's status names the subscriptions that are not held, which without a synchronous mode are all. */
static bool fork_has_subscribed_rows(const struct agent *a, const struct ha_view *v, uint32_t timeline)
{
    const struct member_status *former = a->slots.heard_epoch + 1 == v->lock.epoch ? &a->slots.primary : NULL;
    bool remembers = a->grant.promised_epoch == v->lock.epoch && timeline == v->lock.grant_timeline;
    bool has_none_at_risk = former != NULL && former->commits_checked && former->subscriptions == NULL;

    if (!remembers || (a->grant.left_open[0] != 0 && a->grant.left_open_epoch == v->lock.epoch))
        return false;
    if (a->grant.promised_lsn == PROMISED_ALL || a->slots.has_all_wal)
        return true;
    if (a->grant.promised_lsn == 0)
        return has_none_at_risk && a->dynconf.sync_mode == SYNC_OFF;
    return former != NULL && former->foreign_senders == NULL && (former->holds_consumers || has_none_at_risk);
}

static void agent_run_history(struct agent *a, const struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    const struct pg_history_line *fork = pg_last_fork(v->pg);
    const struct state_history *last;
    struct command c = {.type = COMMAND_HISTORY};
    time_t seconds = (time_t)(a->cfg.clock->wall_us(a->cfg.clock->ctx) / 1000000);
    struct tm tm;

    if (fork == NULL || fork->timeline >= v->pg->timeline || !promotion_is_announced(s, v))
        return;
    last = s->history_nr > 0 ? &s->history[s->history_nr - 1] : NULL;
    if (last != NULL &&
        (last->timeline > fork->timeline || (last->timeline == fork->timeline && last->lsn == fork->lsn)))
        return; /* the history has this fork already, or a later one */
    c.history.epoch = v->lock.epoch;
    c.history.timeline = fork->timeline;
    c.history.lsn = fork->lsn;
    snprintf(c.history.reason, sizeof(c.history.reason), "%s", fork->reason);
    if (a->grant.left_open[0] != 0 && a->grant.left_open_epoch == v->lock.epoch) {
        snprintf(c.history.reason, sizeof(c.history.reason), "PostgreSQL of %s may have accepted writes; %.150s",
                 a->grant.left_open, fork->reason);
    }
    if (fork_is_unsure(a, v, c.history.timeline))
        released_add_unsure(c.history.reason);
    else if (same_text(fork->reason, HISTORY_PROMOTION_REASON) && !fork_has_subscribed_rows(a, v, c.history.timeline))
        released_add_may_lack_rows(c.history.reason);
    if (a->grant.promised_epoch == v->lock.epoch && c.history.timeline == s->lock.grant_timeline)
        released_add_promise(c.history.reason, a->grant.promised_lsn, c.history.lsn);
    snprintf(c.history.holder, sizeof(c.history.holder), "%s", v->name);
    gmtime_r(&seconds, &tm);
    strftime(c.history.time, sizeof(c.history.time), "%Y-%m-%dT%H:%M:%S+00:00", &tm);
    agent_propose(a, PROPOSAL_HISTORY, &c);
}

/* The lock record follows the configured ttl: up at once, down when every longer lease has expired. The guard's and the
 * watchdog's deadlines lie within the lease. */
void agent_run_ttl(struct agent *a, const struct ha_view *v)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    struct command c = {.type = COMMAND_TTL, .ttl = {.epoch = v->lock.epoch, .ttl_ms = agent_configured_ttl_ms(a)}};
    char why_not[REASON_LEN];

    if (!v->lease.valid || c.ttl.ttl_ms == s->lock.ttl_ms)
        return;
    if (c.ttl.ttl_ms < s->lock.ttl_ms) {
        c.type = COMMAND_TTL_LOWER;
        c.ttl.config_version = s->config.version;
        /* Only a ttl that a restarted agent would read from this version again. */
        if (a->settings.usable_version != s->config.version || !dcs_lease_may_lower(a->cfg.dcs, c.ttl.ttl_ms))
            return;
        if (!dcs_supports(a->cfg.dcs, c.type, why_not)) {
            if (log_changed(&a->pending[PROPOSAL_TTL].said, v->now_ms, TTL_SAY_MS, why_not))
                log_warning(a->cfg.log, "the lowered ttl waits for an upgrade or a switchover: %s", why_not);
            return;
        }
    }
    agent_propose(a, PROPOSAL_TTL, &c);
}

void agent_run_site_alone(struct agent *a, const struct ha_view *v)
{
    const char *site = other_side_site_alone(&v->other_side, v);
    struct command c = {.type = COMMAND_SITE_ALONE, .site_alone.epoch = v->lock.epoch};
    char why_not[REASON_LEN];

    if (same_text(site, v->cluster.site_alone) || !dcs_supports(a->cfg.dcs, c.type, why_not))
        return;
    snprintf(c.site_alone.site, sizeof(c.site_alone.site), "%s", site);
    agent_propose(a, PROPOSAL_SITE_ALONE, &c);
}

/* The status query that follows lets the primary record its position. */
static void origin_proposed(struct agent *a, int err, uint64_t index)
{
    (void)index;
    if (err == 0)
        a->cfg.postgres.refresh(a->cfg.postgres.ctx);
}

void agent_record_origin(struct agent *a, const struct ha_view *v)
{
    struct command c = {.type = COMMAND_ORIGIN, .origin = v->pg->origin};

    if (promotion_origin_is_due(dcs_state(a->cfg.dcs), v))
        agent_propose_then(a, PROPOSAL_ORIGIN, &c, origin_proposed);
}

/* A primary that answers no query knows neither its position nor its slots, so it keeps the recorded slots. */
static void record_granted_position(struct agent *a, const struct state *s)
{
    struct state_status status = s->status;
    struct command c = {.type = COMMAND_STATUS,
                        .status = {s->lock.epoch, s->lock.grant_lsn, status.slots_nr, status.slots}};

    agent_propose(a, PROPOSAL_STATUS, &c);
}

/* Records a promotion, in the order of lag.h; slots.c normally records the position. Once the timeline is recorded, a
 * former primary on an older one must be compared before it may lead, and the ID is never used again. */
static void agent_run_promotion(struct agent *a, const struct ha_view *v)
{
    enum promotion_step step = promotion_next_step(dcs_state(a->cfg.dcs), v);
    struct command c = {.type = COMMAND_TIMELINE, .timeline = {.epoch = v->lock.epoch, .timeline = v->pg->timeline}};

    if (step == PROMOTION_ORIGIN)
        agent_record_origin(a, v);
    else if (step == PROMOTION_POSITION && v->pg->query_failing)
        record_granted_position(a, dcs_state(a->cfg.dcs));
    else if (step == PROMOTION_TIMELINE)
        agent_propose(a, PROPOSAL_TIMELINE, &c);
}

/* Switches to the segment for which a stranded standby waits. The primary first waits a moment, because right after a
 * promotion the standbys still report what they had from the old primary. */
static void agent_run_stranded(struct agent *a, const struct ha_view *v)
{
    uint64_t lsn = 0;
    const struct ha_peer *p = ha_view_stranded(v, &lsn);

    if (lsn != a->primary.stranded_lsn) {
        a->primary.stranded_lsn = lsn;
        a->primary.stranded_ms = v->now_ms;
    }
    /* A standby of a busy primary may be ahead of the primary's last status query, so a later query must confirm it. */
    if (p == NULL || v->pg->query_ms < a->primary.stranded_ms + STRANDED_MS)
        return;
    log_info(a->cfg.log,
             "%s waits for WAL from %" PRIX32 "/%" PRIX32 " on, which is not written yet (it has a part of a record "
             "that was lost with the old primary): switching to that segment",
             p->name, (uint32_t)(lsn >> 32), (uint32_t)lsn);
    a->cfg.postgres.want_wal(a->cfg.postgres.ctx, lsn);
    a->primary.stranded_ms = v->now_ms; /* again after a while, if need be */
}

/* Whether this member may archive, or have archived, WAL beyond the fork. A lost primary's last status shows that. */
static bool may_archive_past(const struct member_status *s, const struct pg_history_line *fork, uint32_t segment_size)
{
    if (s == NULL || segment_size == 0)
        return false;
    if (s->archive.kept_files > 0)
        return true;
    return s->last_archived.name[0] != '\0' && s->timeline == fork->timeline &&
           s->flush_lsn / segment_size > fork->lsn / segment_size;
}

/* Completes the first segment of our timeline, which an idle primary would not do, if the archive can have WAL beyond
 * the fork. A recovery would follow that WAL as long as the archive lacks our segment. Commits wait while the segment's
 * padding is written, so the clients that have waited for the promotion go first. */
static void agent_run_fork_segment(const struct agent *a, const struct ha_view *v)
{
    const struct pg_history_line *fork = pg_last_fork(v->pg);
    uint32_t segment_size = v->pg->control.wal_segment_size;

    if (fork == NULL || v->now_ms < a->primary.delay_until_ms)
        return;
    EACH_PEER(a->cfg.dcs, peer) {
        if (may_archive_past(peer->status, fork, segment_size))
            a->cfg.postgres.want_wal(a->cfg.postgres.ctx, fork->lsn - fork->lsn % segment_size + segment_size);
    }
}

/* Commits wait for standbys of which none streams, so synchronous_standby_names may be emptied soon (L20). */
static bool set_may_be_emptied(const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    if (v->dynconf->sync_mode == SYNC_OFF || v->sync.needs_standby || !pg->sync_names_set)
        return false;
    return !ANY_OF(pg->senders, pg->senders_nr, s, s->sync_priority > 0 && strcmp(s->state, "streaming") == 0);
}

/* A large checkpoint competes with commits for the disk, so the clients that have waited for the promotion go first.
 * It cannot be left to PostgreSQL, which spreads it over minutes: pgBackRest refuses a backup until it has ended. */
static uint64_t checkpoint_due_ms(const struct agent_primary *primary, const struct ha_view *v)
{
    if (v->pg->flush_lsn <= v->pg->checkpoint.redo_lsn + LARGE_CHECKPOINT_WAL)
        return 0;
    /* Only the checkpointer can release those commits, and it does not reload during a requested checkpoint. */
    if (set_may_be_emptied(v))
        return primary->delay_until_ms + EMPTY_SET_MS;
    if (ANY_OF(v->peers, v->peers_nr, p, p->fresh && (p->obstacles & OBSTACLE_BIT(OBSTACLE_DIVERGED)) != 0))
        return 0;
    return primary->delay_until_ms;
}

static void request_checkpoint(struct agent *a, uint64_t now_ms)
{
    uint64_t due_ms = checkpoint_due_ms(&a->primary, &a->view);

    if (now_ms < due_ms) {
        agent_wake_at(a, due_ms);
        return;
    }
    a->primary.checkpoint_ms = now_ms;
    a->cfg.postgres.want_checkpoint(a->cfg.postgres.ctx);
}

void agent_want_checkpoint(struct agent *a, uint64_t now_ms)
{
    a->primary.checkpoint_pending = true;
    a->primary.checkpoint_ms = 0;
    a->primary.delay_until_ms = now_ms + CHECKPOINT_DELAY_MS;
    request_checkpoint(a, now_ms);
}

/* pg_rewind reads the timeline from the control file, which has that of the last checkpoint. So a rewind waits for the
 * first checkpoint after a promotion. The control file shows whether that is still missing, also if an earlier agent
 * began the promotion. */
static void agent_run_checkpoint(struct agent *a, const struct ha_view *v)
{
    a->primary.checkpoint_pending = v->pg->checkpoint.timeline != v->pg->timeline;
    if (a->primary.checkpoint_pending &&
        (a->primary.checkpoint_ms == 0 || v->now_ms >= a->primary.checkpoint_ms + CHECKPOINT_EVERY_MS))
        request_checkpoint(a, v->now_ms);
}

void agent_run_primary(struct agent *a, const struct ha_view *v)
{
    if (!pg_is_open(v->pg) || !v->lease.valid)
        return;
    agent_run_checkpoint(a, v);
    agent_run_promotion(a, v);
    agent_run_history(a, v);
    agent_run_failsafe(a, v);
    agent_run_stranded(a, v);
    agent_run_fork_segment(a, v);
}
