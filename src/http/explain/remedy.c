/* Chooses the commands that the operator is advised to run in an outage, ordered so that the least loss comes first.
 * There are none while the cluster recovers by itself, or where only a repair helps, such as replacing a disk. Pure. */

#include "http/internal.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/other_side.h"
#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/agent/takeover_forecast.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

enum { ELECTION_MS = 5000 }; /* a lock that is free for longer is not about to be taken */

enum step { RESERVE,
            START,
            RESTART,
            RECONNECT,
            WATCHDOG,
            UNTAG,
            REINIT,
            RESUME,
            RELAX,
            FAILOVER,
            UNFENCED,
            TAKEOVER,
            RECOVER };

/* In the texts, @ stands for the member and # for the last holder of the lock. */
static const struct {
    const char *code, *command, *condition;
    const char *loses;          /* NULL: what the member lacks */
    bool local;                 /* to be run on that member's host */
    enum obstacle obstacles[2]; /* of a member, which this step removes; or else its reasons */
    enum reason reasons[7];
} steps[] = {
    [RESERVE] = {"release_reserve", "pgquorum reserve release", "if you cannot enlarge the full disks",
                 .loses = "no data, but keeps the applications out until you have freed room"},
    [START] = {"start", "systemctl start pgquorum", "if that host and its data are available", "nothing",
               .local = true, .obstacles = {OBSTACLE_UNREACHABLE}},
    [RESTART] = {"restart", "pgquorum restart @ --force", "if the maintenance allows it", "nothing",
                 .reasons = {REASON_paused_not_running}},
    [RECONNECT] = {"free_connections", "pgquorum restart @ --force", "if @ has no free connection", "the sessions on @",
                   .obstacles = {OBSTACLE_STALE_POSITION, OBSTACLE_UNVERIFIED_SLOT}},
    [WATCHDOG] = {"restart_agent", "systemctl restart pgquorum", "once its watchdog can be used", "nothing",
                  .local = true, .obstacles = {OBSTACLE_WATCHDOG}},
    [UNTAG] = {"untag", "pgquorum reload @ --force", "after you allow @ to lead in the tags of its file",
               .obstacles = {OBSTACLE_NOFAILOVER}},
    [REINIT] = {"reinit", "pgquorum reinit @", "if you can wait for a base backup", "the data directory of @",
                .reasons = {REASON_rewind_interrupted, REASON_rewind_failed, REASON_diverged, REASON_wal_removed,
                            REASON_wal_damaged, REASON_old_data_kept, REASON_checksums_differ}},
    [RESUME] = {"resume", "pgquorum resume", "if the maintenance is over and no PostgreSQL runs as a primary",
                .loses = "what an automatic failover would"},
    [RELAX] = {"relax_strict", "pgquorum edit-config -s synchronous_mode_strict=false", "if you cannot wait",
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
    [RECOVER] = {"recover", RECOVER_COMMAND,
                 "only if the missing voters are lost for good and switched off", "the commits that only they had",
                 .local = true},
};

_Static_assert((int)FINDING_TEXT_LEN <= (int)EXPLAIN_LEN, "remedies_text() fills an advice");

struct search {
    const struct forecast *f;
    json_t *list;
};

static json_t *expand(const char *text, const char *member, const char *holder, bool for_shell)
{
    buf_auto out = {.max = HTTP_HEAD_MAX};

    for (; *text != '\0'; text++) {
        const char *name = *text == '@' ? member : *text == '#' ? holder
                                                                : NULL;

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

    if (forecast_has_all_commits(f, p))
        return json_sprintf("no acknowledged commit%s", slot);
    if (lag == 0)
        return json_sprintf("any commits that %s has not received%s", p->name, slot);
    return json_sprintf("the commits that %s lacks, at least %" PRIu64 " bytes of WAL%s", p->name, lag, slot);
}

static void add(const struct search *s, enum step step, const char *member)
{
    const char *holder = s->f->view.lock.holder;
    json_t *row = json_object();
    struct ha_peer p;

    candidate_named(&s->f->view, member, &p);
    json_add_text(row, "code", steps[step].code);
    json_add(row, "command", expand(steps[step].command, member, holder, true));
    json_add_text(row, "run_on", steps[step].local ? member : NULL);
    json_add(row, "condition", expand(steps[step].condition, member, holder, false));
    json_add(row, "loses",
             steps[step].loses != NULL ? expand(steps[step].loses, member, holder, false) : lacking(s->f, &p));
    json_array_append_new(s->list, row);
}

static bool calls_for(const struct forecast *f, const struct forecast_member *m, enum step step)
{
    enum obstacle obstacle = eligibility(&f->view, &m->candidate, LEAD_ELECTION);
    const char *reason = m->candidate.fresh && m->shown.status != NULL ? m->shown.status->reason_code : "";
    bool found = obstacle != OBSTACLE_NONE &&
                 (obstacle == steps[step].obstacles[0] || obstacle == steps[step].obstacles[1]);

    for (size_t i = 0; i < sizeof(steps[0].reasons) / sizeof(steps[0].reasons[0]); i++)
        found = found || (reason[0] != '\0' && strcmp(reason, reason_name(steps[step].reasons[i])) == 0);
    return found && m->shown.refusal == NULL;
}

/* Without a leader, and in synchronous mode, only a member of the synchronous set is of use. */
static void add_for_members(const struct search *s, enum step step)
{
    const struct forecast *f = s->f;

    for (const struct forecast_member *m = f->members; m < f->members + f->members_nr; m++) {
        if (calls_for(f, m, step) && (f->view.lock.phase == LOCK_HELD || !f->view.sync.active || m->candidate.in_sync))
            add(s, step, m->shown.name);
    }
}

static bool is_full(const struct ha_peer *p)
{
    return (p->obstacles & OBSTACLE_BIT(OBSTACLE_DISK_FULL)) != 0;
}

static bool reserve_would_help(const struct forecast_member *m)
{
    return m->candidate.fresh && is_full(&m->candidate) && m->shown.status != NULL && m->shown.status->reserve.held > 0;
}

/* Advises a manual failover to the best eligible member. A member with a full disk is skipped: promoting it could lose
 * commits, and it would accept no new ones. */
static void add_failover(const struct search *s, bool unfenced)
{
    const struct ha_peer *best = NULL;

    EACH_OF(s->f->members, s->f->members_nr, m) {
        const struct ha_peer *p = &m->candidate;
        enum obstacle obstacle = eligibility(&s->f->view, p, LEAD_FAILOVER);

        if (is_full(p))
            continue;
        if ((obstacle == OBSTACLE_NONE || obstacle == OBSTACLE_FAILSAFE) && (best == NULL || ranking_before(p, best)))
            best = p;
    }
    if (best != NULL)
        add(s, unfenced || best->barred ? UNFENCED : FAILOVER, best->name);
}

/* Advises a takeover by the best survivor, even if it has an obstacle such as a tag. The command will name the
 * obstacle, and that member may have the last copy of the data. */
static void add_takeover(const struct search *s)
{
    struct takeover_candidate best;

    (void)forecast_takeover(s->f, NULL, &best);
    if (best.has_data)
        add(s, s->f->needs_recover != NULL ? RECOVER : TAKEOVER, best.peer.name);
}

bool remedy_commits_wait(const struct forecast *f)
{
    if (f->view.raft.quorum && forecast_leader_ready(f) && forecast_holder(f)->shown.status->commits_await[0] != 0)
        return true;
    if (ANY_OF(f->members, f->members_nr, m, forecast_may_confirm(f, m)))
        return false;
    return f->view.raft.quorum && f->view.sync.active && f->view.dynconf->sync_strict && forecast_leader_ready(f);
}

static void without_holder(const struct search *s)
{
    const struct ha_view *v = &s->f->view;
    struct ha_peer next;

    if (!v->dynconf->pause && (forecast_successor(s->f, &next) || v->now_ms < v->lock.leaderless_ms + ELECTION_MS))
        return;
    add_for_members(s, START);
    for (const struct forecast_member *m = s->f->members; m < s->f->members + s->f->members_nr; m++) {
        if (calls_for(s->f, m, RESTART) && strcmp(m->shown.name, v->lock.holder) == 0)
            add(s, RESTART, m->shown.name);
    }
    for (enum step step = RECONNECT; step <= UNTAG; step++)
        add_for_members(s, step);
    if (v->dynconf->pause)
        add(s, RESUME, "");
    add_failover(s, false);
}

/* A member whose Raft connection is refused is running, so it needs no start, and `recover` would make a second cluster
 * beside it. */
static bool any_refusal(const struct forecast *f)
{
    return ANY_OF(f->members, f->members_nr, m, m->shown.refusal != NULL);
}

json_t *remedies_json(const struct forecast *f)
{
    const struct forecast_member *holder = forecast_holder(f);
    const struct ha_view *v = &f->view;
    const struct search s = {f, json_array()};

    if (!forecast_leader_ready(f) && ANY_OF(f->members, f->members_nr, m, reserve_would_help(m)))
        add(&s, RESERVE, "");
    if (remedy_commits_wait(f) && v->dynconf->sync_strict) {
        add_for_members(&s, START);
        add_for_members(&s, REINIT);
        add(&s, RELAX, "");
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
        without_holder(&s);
    } else if (!v->raft.quorum || holder == NULL) {
        /* Raft elects its leader, or the lock is being revoked */
    } else if (holder->candidate.fresh && holder->shown.status != NULL) {
        if (calls_for(f, holder, FAILOVER) || holder->shown.status->state == PG_START_FAILED)
            add_failover(&s, false);
    } else if (v->lock.unenforced && !v->lock.abandoned) {
        add(&s, START, v->lock.holder);
        add_failover(&s, true);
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
        const char *command = "", *condition = "", *loses = "", *host = NULL;
        int len;

        (void)json_unpack(row, "{s:s, s:s, s:s, s?s}", "command", &command, "condition", &condition, "loses", &loses,
                          "run_on", &host);
        len = snprintf(ret + at, EXPLAIN_LEN - at, "%s%s%s%s%s: `%s`, which loses %s; ", at > 0 ? "or " : "",
                       host != NULL ? "on " : "", host != NULL ? host : "", host != NULL ? ", " : "",
                       condition, command, loses);
        if (at + (size_t)len >= room)
            break; /* a later remedy might fit, but may lose more data */
        at += (size_t)len;
    }
    ret[at] = '\0';
    return ret;
}
