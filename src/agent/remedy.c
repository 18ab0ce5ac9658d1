/* Chooses the steps that the operator is advised to take in an outage, ordered so that the least loss comes first.
 * There are none while the cluster recovers by itself. Otherwise one of them leads on (L29), and each says what it can
 * lose (S152). Pure. */

#include "pgquorum/agent/remedy.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/other_side.h"
#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/agent/takeover_forecast.h"
#include "pgquorum/api/explanation.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/text_code.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

enum {
    ELECTION_MS = 5000, /* a lock that is free for longer is not about to be taken */
    STALLED_MS = 60000, /* a start that makes no progress for longer counts as failed */
    NAMES_LEN = MEMBERS_MAX * (NAME_LEN + 2),
    TEXT_MAX = 4 * NAMES_LEN,
};

enum step {
    RESERVE,
    START,
    MOUNT,
    REPAIR,
    KEEP_UPGRADE,
    RESTART,
    RECONNECT,
    WATCHDOG,
    UNTAG,
    REINIT,
    RESUME,
    RELAX,
    ONE_DISK,
    FAILOVER,
    UNFENCED,
    TAKEOVER,
    RECOVER,
    REBUILD,
    END_RESTORE,
    END_UPGRADE,
    RESTORE,
    RESET_WAL,
    START_OVER
};

/* In the texts, @ stands for the member and # for the last holder of the lock. */
static const struct {
    const char *code, *command, *condition;
    const char *loses;          /* NULL: what the member lacks */
    const char *runbook;        /* in place of a command, for a step that takes several */
    bool elects;                /* an election can follow, which this member need not win */
    bool local;                 /* to be run on that member's host */
    enum obstacle obstacles[2]; /* of a member, which this step removes; or else its reasons */
    enum reason reasons[7];
} steps[] = {
    [RESERVE] = {"release_reserve", "pgquorum reserve release", "if you cannot enlarge the full disks",
                 .loses = "no data, but keeps the applications out until you have freed room"},
    [START] = {"start", "systemctl start pgquorum", "if that host and its data are available", "nothing", .local = true,
               .elects = true, .obstacles = {OBSTACLE_UNREACHABLE}},
    [MOUNT] = {"mount_data", "systemctl restart pgquorum", "once its own data directory is back, not an older copy",
               "nothing", .local = true, .elects = true},
    [REPAIR] = {"repair", "systemctl restart pgquorum", "once you have removed the cause that `pgquorum list` shows",
                "nothing", .local = true, .elects = true},
    [KEEP_UPGRADE] = {"keep_upgrade", .runbook = "docs/upgrade/major.md#if-pg_upgrade-has-already-run",
                      .condition = "if you have run pg_upgrade on @", .loses = "the commits that @ lacked then"},
    [RESTART] = {"restart", "pgquorum restart @ --force", "if the maintenance allows it", "nothing",
                 .reasons = {REASON_paused_not_running}},
    [RECONNECT] = {"free_connections", "pgquorum restart @ --force", "if @ has no free connection", "the sessions on @",
                   .elects = true, .obstacles = {OBSTACLE_STALE_POSITION, OBSTACLE_UNVERIFIED_SLOT}},
    [WATCHDOG] = {"restart_agent", "systemctl restart pgquorum", "once its watchdog can be used", "nothing",
                  .local = true, .elects = true, .obstacles = {OBSTACLE_WATCHDOG}},
    [UNTAG] = {"untag", "pgquorum reload @ --force", "after you allow @ to lead in the tags of its file",
               .obstacles = {OBSTACLE_NOFAILOVER}},
    [REINIT] = {"reinit", "pgquorum reinit @", "if you can wait for a base backup", "the data directory of @",
                .reasons = {REASON_rewind_interrupted, REASON_rewind_failed, REASON_diverged, REASON_wal_removed,
                            REASON_wal_damaged, REASON_old_data_kept, REASON_checksums_differ}},
    [RESUME] = {"resume", "pgquorum resume", "if the maintenance is over and no PostgreSQL runs as a primary",
                .loses = "what an automatic failover would"},
    [RELAX] = {"relax_strict", "pgquorum edit-config -s synchronous_mode_strict=false", "if you cannot wait",
               .loses = "later commits, if # is lost before a standby has them"},
    [ONE_DISK] = {"one_disk", "pgquorum resume --one-disk", "if you cannot wait",
                  .loses = "later commits, if # is lost before a standby has them"},
    /* For a holder with these reasons, and for every obstacle that LEAD_FAILOVER overrides. */
    [FAILOVER] = {"failover", "pgquorum failover --candidate @", "if you cannot wait",
                  .reasons = {REASON_primary_start_timed_out, REASON_start_awaits_watchdog, REASON_promotion_failed,
                              REASON_paused_lease_expired}},
    [UNFENCED] = {"failover_unfenced", "pgquorum failover --candidate @ --unfenced #",
                  .condition = "only after you have made sure that PostgreSQL on # is down"},
    [TAKEOVER] = {"takeover", "pgquorum takeover",
                  "only if the missing voters cannot be started, and are off or cut off from all clients",
                  "all commits that @ lacks; a missing member may have been the primary without its knowledge",
                  .local = true},
    [RECOVER] = {"recover", RECOVER_COMMAND, "only if the missing voters are lost for good and switched off",
                 "the commits that only they had", .local = true},
    [REBUILD] = {"rebuild", .runbook = "docs/runbooks/recovery.md#every-raft-directory-is-lost",
                 .condition = "only if every member has lost its Raft directory",
                 .loses = "nothing, if you begin on the last primary"},
    [END_RESTORE] = {"end_restore", "pgquorum restore status", "to go on with the unfinished restore, or to undo it",
                     .loses = "nothing; the commands that it names say what they discard"},
    [END_UPGRADE] = {"end_upgrade", "pgquorum upgrade status", "to finish the major upgrade, or to roll it back",
                     .loses = "nothing; the commands that it names say what they discard"},
    [RESTORE] = {"restore", "pgquorum restore --to latest --switch", "only if no data directory can be saved",
                 .loses = "the commits that were not archived, and the rows of unlogged tables"},
    [RESET_WAL] = {"reset_wal", .runbook = "docs/runbooks/recovery.md#without-a-backup",
                   .condition = "only if no backup can be restored, to try pg_resetwal on @",
                   .loses = "recent commits, and can leave tables inconsistent"},
    [START_OVER] = {"start_over", .runbook = "docs/runbooks/recovery.md#no-member-has-usable-data",
                    .condition = "only if no member's data directory can be saved",
                    .loses = "all commits that no backup has"},
};

_Static_assert((int)FINDING_TEXT_LEN <= (int)EXPLAIN_LEN, "remedies_text() fills an advice");

struct search {
    const struct forecast *f;
    json_t *list;
};

static json_t *expand(const char *text, const char *member, const char *holder, bool for_shell)
{
    buf_auto out = {.max = TEXT_MAX};

    for (; *text != '\0'; text++) {
        const char *name = *text == '@' ? member : *text == '#' ? holder : NULL;

        if (name == NULL)
            buf_append(&out, text, 1);
        for (; name != NULL && *name != '\0'; name++) {
            if (for_shell && isascii(*name) && !isalnum(*name) && strchr("._-", *name) == NULL)
                buf_append(&out, "\\", 1);
            buf_append(&out, name, 1);
        }
    }
    return json_string(buf_cstr(&out));
}

/* A member may have confirmed more than the primary's last status showed. */
static uint64_t most_wal(const struct forecast *f, uint32_t timeline)
{
    uint64_t lsn = f->leader_lsn;

    for (const struct forecast_member *m = f->members; m < f->members + f->members_nr; m++) {
        if (m->candidate.timeline == timeline && m->candidate.known_lsn > lsn)
            lsn = m->candidate.known_lsn;
    }
    return lsn;
}

static json_t *lacking(const struct forecast *f, const struct ha_peer *p)
{
    const char *slot = p->slots_missing ? "; a replication slot, whose consumer must start over" : "";
    uint64_t lag = candidate_lag(most_wal(f, p->timeline), p->lsn, p->fork_lsn);

    if ((p->obstacles & OBSTACLE_BIT(OBSTACLE_PARTNER_SILENT)) != 0)
        return json_sprintf("all commits of the other host or site, if you have run `pgquorum takeover` there%s", slot);
    if (forecast_has_all_commits(f, p))
        return json_sprintf("no acknowledged commit%s", slot);
    if (lag == 0)
        return json_sprintf("any commits that %s has not received%s", p->name, slot);
    return json_sprintf("the commits that %s lacks, at least %" PRIu64 " bytes of WAL%s", p->name, lag, slot);
}

/* ---- what each member's data is good for ---- */

enum data {
    DATA_UNHEARD, /* the member does not answer */
    DATA_USABLE,  /* or nothing is known against it yet */
    DATA_BLOCKED, /* PostgreSQL does not run on it, for a cause that may lie elsewhere */
    DATA_FOREIGN, /* it has another system identifier */
    DATA_DAMAGED,
    DATA_GONE,
    DATA_NONE /* a witness, or a restore has discarded it */
};

static bool has_reason(const struct member_status *s, enum reason reason)
{
    return same_text(s->reason_code, reason_name(reason));
}

static enum text_code cause_of(const struct member_status *s)
{
    return text_code_of(IN_REASON, s->reason_cause);
}

static bool is_full(const struct ha_peer *p)
{
    return (p->obstacles & OBSTACLE_BIT(OBSTACLE_DISK_FULL)) != 0;
}

/* The error stays in the reason during each further attempt. */
static bool fails_to_start(const struct member_status *s)
{
    if (s->state == PG_STARTING && s->task_idle_ms > STALLED_MS)
        return true;
    return s->state == PG_START_FAILED || cause_of(s) == CODE_START_FAILED;
}

/* An error that is missing here, or is not in English, only keeps us from advising a restore directly. */
static bool reports_damage(const struct member_status *s)
{
    static const char *const errors[] = {
        "checkpoint record", "redo location", "WAL ends before", "invalid page", "checksum in control file", NULL};

    return has_reason(s, REASON_wal_damaged) || contains_any(s->reason, errors);
}

static enum data data_of(const struct forecast *f, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;

    if (m->candidate.witness)
        return DATA_NONE;
    if (!m->candidate.fresh || s == NULL)
        return DATA_UNHEARD;
    if (s->lent || s->state == PG_CREATING_REPLICA)
        return DATA_USABLE;
    if (has_reason(s, REASON_restore_awaits_primary))
        return DATA_NONE;
    if (s->data_empty || cause_of(s) == CODE_DATA_VANISHED)
        return DATA_GONE;
    if (has_reason(s, REASON_system_id_mismatch) || has_reason(s, REASON_paused_system_id_mismatch))
        return DATA_FOREIGN;
    if (is_full(&m->candidate) || has_reason(s, REASON_data_unusable))
        return DATA_BLOCKED;
    /* Without a majority the reason is about that, and not about the data. */
    if (!f->view.raft.quorum && s->system_id != 0 && m->last_known.foreign_data)
        return DATA_FOREIGN;
    if (!f->view.raft.quorum && !s->data_known && s->task[0] == '\0' &&
        (m->candidate.obstacles & OBSTACLE_BIT(OBSTACLE_WRONG_DATA)) != 0)
        return DATA_BLOCKED;
    if (fails_to_start(s))
        return reports_damage(s) ? DATA_DAMAGED : DATA_BLOCKED;
    return DATA_USABLE;
}

static bool any_data_is(const struct forecast *f, enum data data)
{
    return ANY_OF(f->members, f->members_nr, m, data_of(f, m) == data);
}

/* ---- one step ---- */

/* A member with another system identifier may have been upgraded by hand, and a failover gives that up. */
static void append_lost_upgrade(const struct forecast *f, const char *member, struct buf *out)
{
    const struct forecast_member *heir = FIRST_OF(f->members, f->members_nr, m, same_text(m->shown.name, member));
    const struct forecast_member *upgraded = FIRST_OF(f->members, f->members_nr, m, data_of(f, m) == DATA_FOREIGN);

    if (upgraded == NULL)
        return;
    buf_printf(out, ", and any pg_upgrade on %s", upgraded->shown.name);
    if (heir != NULL && heir->shown.status != NULL && heir->shown.status->server_version != 0)
        buf_printf(out, ": the cluster stays on PostgreSQL %d", heir->shown.status->server_version / 10000);
}

static void append_unheard(const struct forecast *f, struct buf *out)
{
    char names[NAMES_LEN] = "";

    EACH_OF(f->members, f->members_nr, m) {
        if (data_of(f, m) == DATA_UNHEARD)
            text_append_item(names, sizeof(names), ", ", m->shown.name);
    }
    if (names[0] != '\0')
        buf_printf(out, ", although %s may still have them", names);
}

/* Whether a step on these members can let a standby win an election without the last primary's commits. Only a
 * synchronous set prevents that. */
static bool can_elect_with_loss(const struct forecast *f, const char *members)
{
    bool only_last_primary = same_text(members, f->view.lock.holder) || same_text(members, f->last_primary);

    if (f->view.sync.active || ANY_OF(f->members, f->members_nr, m, m->last_known.in_sync) || forecast_leader_ready(f))
        return false;
    return !only_last_primary || (!f->view.raft.quorum && f->voters > 1);
}

static json_t *loss_of(const struct forecast *f, enum step step, const char *member)
{
    buf_auto out = {.max = TEXT_MAX};
    json_auto_t *loss = NULL;
    struct ha_peer p;

    candidate_named(&f->view, member, &p);
    loss = steps[step].loses != NULL ? expand(steps[step].loses, member, f->view.lock.holder, false) : lacking(f, &p);
    buf_printf(&out, "%s", loss != NULL ? json_string_value(loss) : "");
    if (steps[step].elects && can_elect_with_loss(f, member))
        buf_printf(&out, ", but a standby can then take over without the last commits (asynchronous replication)");
    if (steps[step].loses == NULL)
        append_lost_upgrade(f, member, &out);
    if (step == START_OVER)
        append_unheard(f, &out);
    return json_string(buf_cstr(&out));
}

/* `member` may be a list of names. */
static void add(const struct search *s, enum step step, const char *member)
{
    const char *holder = s->f->view.lock.holder;
    json_auto_t *command = steps[step].runbook != NULL ? json_sprintf("follow %s", steps[step].runbook)
                                                       : expand(steps[step].command, member, holder, true);
    json_auto_t *condition = expand(steps[step].condition, member, holder, false);
    json_auto_t *loses = loss_of(s->f, step, member);
    struct api_remedy row = {.present = true,
                             .code = steps[step].code,
                             .command = json_string_value(command),
                             .run_on = steps[step].local ? member : NULL,
                             .condition = json_string_value(condition),
                             .loses = json_string_value(loses)};

    json_array_append_new(s->list, api_remedy_json(&row));
}

/* ---- which steps ---- */

static bool calls_for(const struct forecast *f, const struct forecast_member *m, enum step step)
{
    enum obstacle obstacle = eligibility(&f->view, &m->candidate, LEAD_ELECTION);
    const char *reason = m->candidate.fresh && m->shown.status != NULL ? m->shown.status->reason_code : "";
    bool found =
        obstacle != OBSTACLE_NONE && (obstacle == steps[step].obstacles[0] || obstacle == steps[step].obstacles[1]);

    for (size_t i = 0; i < sizeof(steps[0].reasons) / sizeof(steps[0].reasons[0]); i++)
        found = found || (reason[0] != '\0' && strcmp(reason, reason_name(steps[step].reasons[i])) == 0);
    return found && m->shown.refusal == NULL;
}

static bool reserve_would_help(const struct forecast_member *m)
{
    return m->candidate.fresh && is_full(&m->candidate) && m->shown.status != NULL && m->shown.status->reserve.held > 0;
}

/* The best member for a manual failover, or NULL. A member with a full disk is skipped: promoting it could lose
 * commits, and it would accept no new ones. */
static const struct ha_peer *failover_candidate(const struct forecast *f)
{
    const struct ha_peer *best = NULL;

    EACH_OF(f->members, f->members_nr, m) {
        const struct ha_peer *p = &m->candidate;
        enum obstacle obstacle = eligibility(&f->view, p, LEAD_FAILOVER);

        if (is_full(p))
            continue;
        if ((obstacle == OBSTACLE_NONE || obstacle == OBSTACLE_FAILSAFE) && (best == NULL || ranking_before(p, best)))
            best = p;
    }
    return best;
}

static void add_failover(const struct search *s, bool unfenced)
{
    const struct ha_peer *best = failover_candidate(s->f);

    if (best != NULL)
        add(s, unfenced || best->barred ? UNFENCED : FAILOVER, best->name);
}

/* Without a leader, and in synchronous mode, only a member of the synchronous set can be elected. Another one is of use
 * only if there is no candidate for a manual failover yet. */
static bool is_of_use(const struct forecast *f, const struct forecast_member *m)
{
    return f->view.lock.phase == LOCK_HELD || !f->view.sync.active || m->candidate.in_sync ||
           failover_candidate(f) == NULL;
}

static void add_for_members(const struct search *s, enum step step)
{
    EACH_OF(s->f->members, s->f->members_nr, m) {
        if (calls_for(s->f, m, step) && is_of_use(s->f, m))
            add(s, step, m->shown.name);
    }
}

/* Adds one row for all members whose data is in either state, so that the later steps still fit into a finding. */
static void add_for_data(const struct search *s, enum step step, enum data one, enum data other)
{
    char names[NAMES_LEN] = "";

    EACH_OF(s->f->members, s->f->members_nr, m) {
        if ((data_of(s->f, m) == one || data_of(s->f, m) == other) && is_of_use(s->f, m))
            text_append_item(names, sizeof(names), ", ", m->shown.name);
    }
    if (names[0] != '\0')
        add(s, step, names);
}

/* The steps that put a member's own data to use again. */
static void add_repairs(const struct search *s)
{
    add_for_data(s, MOUNT, DATA_GONE, DATA_FOREIGN);
    add_for_data(s, REPAIR, DATA_BLOCKED, DATA_DAMAGED);
    EACH_OF(s->f->members, s->f->members_nr, m) {
        if (data_of(s->f, m) == DATA_FOREIGN)
            add(s, KEEP_UPGRADE, m->shown.name);
    }
}

/* A member whose data is intact needs only to be made to run, and a full disk does not damage any. */
static bool has_hope(const struct forecast *f)
{
    return any_data_is(f, DATA_USABLE) ||
           ANY_OF(f->members, f->members_nr, m, m->candidate.fresh && is_full(&m->candidate));
}

/* The last primary has the most commits. NULL if no member's data is damaged. */
static const struct forecast_member *best_damaged(const struct forecast *f)
{
    const struct forecast_member *best = NULL;

    EACH_OF(f->members, f->members_nr, m) {
        if (data_of(f, m) == DATA_DAMAGED && (best == NULL || same_text(m->shown.name, f->view.lock.holder)))
            best = m;
    }
    return best;
}

/* The steps that give the present data up. A restore is advised only if every member is known to have none that is of
 * use, because it discards commits that such data would keep. */
static void add_last_resorts(const struct search *s)
{
    const struct forecast *f = s->f;
    const struct forecast_member *damaged = best_damaged(f);
    bool all_lost = !any_data_is(f, DATA_UNHEARD) && !any_data_is(f, DATA_BLOCKED) && !any_data_is(f, DATA_FOREIGN);
    bool restores = all_lost && f->has_backups && f->view.dynconf->standby_cluster == NULL;

    if (has_hope(f))
        return;
    if (restores)
        add(s, RESTORE, "");
    if (all_lost && damaged != NULL)
        add(s, RESET_WAL, damaged->shown.name);
    else if (!restores)
        add(s, START_OVER, "");
}

/* Advises a takeover by the best survivor, even if it has an obstacle such as a tag. The command will name the
 * obstacle, and that member may have the last copy of the data. */
static void add_takeover(const struct search *s)
{
    struct takeover_candidate best;

    (void)forecast_takeover(s->f, NULL, &best);
    if (best.has_data) {
        add(s, s->f->needs_recover != NULL ? RECOVER : TAKEOVER, best.peer.name);
    } else if (!has_hope(s->f)) {
        add_repairs(s);
        add(s, START_OVER, "");
    }
}

bool remedy_commits_wait(const struct forecast *f)
{
    if (f->view.raft.quorum && forecast_leader_ready(f) && forecast_holder(f)->shown.status->commits_await[0] != 0)
        return true;
    if (forecast_confirming(f, NULL) > 0)
        return false;
    return f->view.raft.quorum && f->view.sync.active && f->view.sync.needs_standby && forecast_leader_ready(f);
}

/* There is a majority, but no member becomes the primary by itself. */
static void add_ways_out(const struct search *s)
{
    const struct forecast *f = s->f;
    const struct ha_view *v = &f->view;

    add_for_members(s, START);
    add_repairs(s);
    EACH_OF(f->members, f->members_nr, m) {
        bool awaits_partner = (m->candidate.obstacles & OBSTACLE_BIT(OBSTACLE_PARTNER_SILENT)) != 0;

        if (calls_for(f, m, RESTART) && same_text(m->shown.name, v->lock.holder) && !awaits_partner)
            add(s, RESTART, m->shown.name);
    }
    for (enum step step = RECONNECT; step <= UNTAG; step++)
        add_for_members(s, step);
    if (v->dynconf->pause && v->lock.phase == LOCK_FREE)
        add(s, RESUME, "");
    if (failover_candidate(f) != NULL)
        add_failover(s, false);
    else if (v->transition.phase != TRANSITION_NONE)
        add(s, v->transition.upgrading ? END_UPGRADE : END_RESTORE, "");
    else
        add_last_resorts(s);
}

static bool election_is_due(const struct forecast *f)
{
    const struct ha_view *v = &f->view;
    struct ha_peer next;

    return !v->dynconf->pause && (forecast_successor(f, &next) || v->now_ms < v->lock.leaderless_ms + ELECTION_MS);
}

/* This node has a database, but no record of a cluster. A server that runs is being adopted. */
static bool has_lost_records(const struct forecast *f)
{
    const struct ha_view *v = &f->view;

    return !f->knows_cluster && v->pg->data == PG_DATA_USED && v->pg->run == PG_RUN_NONE && v->lock.phase == LOCK_FREE;
}

/* A member whose Raft connection is refused is running, so it needs no start, and `recover` would make a second cluster
 * beside it. */
static bool any_refusal(const struct forecast *f)
{
    return ANY_OF(f->members, f->members_nr, m, m->shown.refusal != NULL);
}

static bool any_database_answers(const struct forecast *f)
{
    return ANY_OF(f->members, f->members_nr, m, !m->candidate.witness && m->candidate.fresh);
}

json_t *remedies_json(const struct forecast *f)
{
    const struct forecast_member *holder = forecast_holder(f);
    const struct ha_view *v = &f->view;
    const struct search s = {f, json_array()};

    if (!forecast_leader_ready(f) && ANY_OF(f->members, f->members_nr, m, reserve_would_help(m)))
        add(&s, RESERVE, "");
    if (remedy_commits_wait(f) && v->sync.needs_standby) {
        add_for_members(&s, START);
        add_for_members(&s, REINIT);
        add(&s, v->dynconf->sync_strict ? RELAX : ONE_DISK, "");
    }
    if (has_lost_records(f)) {
        add(&s, REBUILD, "");
        return s.list;
    }
    if (f->waiting[0] != '\0' || forecast_leader_ready(f) || other_side_objects(&v->other_side))
        return s.list;
    if (f->voters_reachable < f->voters_needed) {
        if (any_refusal(f))
            return s.list;
        add(&s, START, f->missing);
        /* The quorum flag is cleared a moment after the connections are lost; until then `takeover` refuses. */
        if (!v->raft.quorum)
            add_takeover(&s);
    } else if (v->raft.quorum && v->lock.phase == LOCK_FREE && v->cluster.initialized) {
        if (!election_is_due(f))
            add_ways_out(&s);
    } else if (!v->raft.quorum || holder == NULL) {
        /* Raft elects its leader, or the lock is being revoked */
    } else if (holder->candidate.fresh && holder->shown.status != NULL) {
        if (calls_for(f, holder, FAILOVER) || fails_to_start(holder->shown.status))
            add_ways_out(&s);
    } else if (v->lock.unenforced) {
        add(&s, START, v->lock.holder);
        add_failover(&s, true);
    } else if (f->failsafe && !any_database_answers(f) && !any_refusal(f)) { /* the lock is then not revoked */
        add_ways_out(&s);
    }
    return s.list;
}

const char *remedies_text(const struct forecast *f, char ret[EXPLAIN_LEN])
{
    const size_t room = FINDING_TEXT_LEN - sizeof("see pgquorum explain");
    json_auto_t *list = remedies_json(f);
    size_t at = 0;

    ret[0] = '\0';
    EACH_ITEM(list, row) {
        struct api_remedy remedy = api_remedy_of(NULL, row);
        bool has_host = remedy.run_on[0] != '\0';
        bool is_page = ANY_OF(steps, LENGTH_OF(steps), one, one->runbook != NULL && same_text(remedy.code, one->code));
        const char *quote = is_page ? "" : "`";
        int len;

        len = snprintf(ret + at, EXPLAIN_LEN - at, "%s%s%s%s%s: %s%s%s, which loses %s; ", at > 0 ? "or " : "",
                       has_host ? "on " : "", remedy.run_on, has_host ? ", " : "", remedy.condition, quote,
                       remedy.command, quote, remedy.loses);
        if (at + (size_t)len >= room)
            break; /* a later remedy might fit, but may lose more data */
        at += (size_t)len;
    }
    ret[at] = '\0';
    return ret;
}
