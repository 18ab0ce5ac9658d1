/* The rules that keep a member from leading, and the purposes for which each rule counts. */

#include "decide_private.h"

#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/lag.h"
#include "pgquorum/raft/state_transition.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum { /* sets of purposes */
       ELECTION = 1 << LEAD_ELECTION,
       RIVAL = 1 << LEAD_RIVAL,
       STEP_DOWN = 1 << LEAD_STEP_DOWN,
       HANDOVER = 1 << LEAD_HANDOVER,
       BEGIN_SWITCHOVER = 1 << LEAD_BEGIN_SWITCHOVER,
       SWITCHOVER = 1 << LEAD_SWITCHOVER,
       FAILOVER = 1 << LEAD_FAILOVER,
       YIELD = 1 << LEAD_YIELD,
       ALWAYS = (1 << LEAD_PURPOSES) - 1,
       NOW = ALWAYS & ~(1 << LEAD_EVER),
       ACTING = NOW & ~(1 << LEAD_REQUEST),
       BEGIN = BEGIN_SWITCHOVER | 1 << LEAD_BEGIN_FAILOVER,
       AUTOMATIC = ELECTION | RIVAL | STEP_DOWN | HANDOVER,
};

/* In the order in which they are reported: causes before their symptoms. */
static const struct rule {
    enum obstacle obstacle;
    unsigned purposes;
    const char *code;
    const char *text; /* NULL: formatted by eligibility_describe() */
} rules[] = {
    {OBSTACLE_WITNESS, ALWAYS, "witness", "it is a witness: it votes and has no PostgreSQL"},
    {OBSTACLE_RESTORING, NOW, "restoring", "a restore or upgrade has set it aside, and it has not caught up since"},
    {OBSTACLE_UNREACHABLE, NOW, "unreachable", "it is unreachable"},
    {OBSTACLE_NOFAILOVER, ALWAYS, "nofailover", "it is tagged nofailover, or its failover_priority is 0 or less"},
    {OBSTACLE_STANDBY_SITE, AUTOMATIC | YIELD | BEGIN_SWITCHOVER | SWITCHOVER | 1 << LEAD_EVER, "standby_site",
     "it is in a standby site; `pgquorum switchover --site` moves the primary there"},
    {OBSTACLE_DISCARDED, NOW, "discarded", "a restore has discarded its data"},
    {OBSTACLE_GAVE_WAY, NOW, "gave_way", "its history has diverged from that of another member, which leads"},
    {OBSTACLE_REFUSED, ACTING & ~FAILOVER, "refused", "another member refuses it, and may have newer data"},
    {OBSTACLE_PARTNER_SILENT, ACTING & ~FAILOVER, "partner_silent",
     "the other host or site does not answer, and may have taken over"},
    {OBSTACLE_WATCHDOG, NOW, "watchdog", "its guard or the required watchdog is not usable"},
    {OBSTACLE_REINIT, ACTING & ~FAILOVER, "reinit", "its data directory is being reinitialized"},
    {OBSTACLE_DIVERGED, ACTING & ~FAILOVER, "diverged", "its WAL has diverged from the leader's timeline"},
    {OBSTACLE_NOT_RUNNING, ACTING, "not_running", "its PostgreSQL is not running"},
    {OBSTACLE_NOT_STANDBY, ACTING, "not_standby", "it runs as a primary or holds the leader lock"},
    {OBSTACLE_WRONG_DATA, ACTING, "wrong_data", "its data directory is unusable or belongs to another cluster"},
    {OBSTACLE_RAFT_FULL, ACTING, "raft_full", "it has no space in raft.data_dir"},
    {OBSTACLE_RAFT_BEHIND, ACTING, "raft_behind", "its Raft log is still catching up"},
    {OBSTACLE_NO_MAJORITY, ACTING, "no_majority", "it cannot reach a majority of the voters"},
    {OBSTACLE_STOPPING, ACTING, "stopping", "its agent is shutting down"},
    {OBSTACLE_PROMOTION_FAILED, ACTING, "promotion_failed", "its promotion failed a moment ago"},
    {OBSTACLE_UNCOMPARED, ACTING & ~FAILOVER, "uncompared", NULL},
    {OBSTACLE_WAL_DAMAGED, ACTING & ~FAILOVER & ~(1 << LEAD_BEGIN_FAILOVER), "wal_damaged", NULL},
    /* A member with more WAL is worth a bounded wait: its next query may succeed. */
    {OBSTACLE_STALE_POSITION, ACTING & ~RIVAL, "stale_position",
     "its WAL position is unknown because the status query keeps failing"},
    {OBSTACLE_UNVERIFIED_SLOT, ACTING & ~RIVAL, "unverified_slot",
     "its copy of a logical slot cannot be verified while the status query fails"},
    /* A member with a full disk is better than no leader, so it runs in an election, where it ranks as unfit. */
    {OBSTACLE_DISK_FULL, STEP_DOWN | YIELD | HANDOVER | BEGIN, "disk_full", "its data or WAL disk is full"},
    /* This obstacle ends within seconds, so it only delays taking the lock. */
    {OBSTACLE_CONTACTING_PEERS, ELECTION | SWITCHOVER | FAILOVER, "contacting_peers",
     "it is still contacting its peers after startup"},
    {OBSTACLE_DETACHING, ELECTION | SWITCHOVER, "detaching",
     "its WAL receiver may still confirm commits to the former primary"},
    {OBSTACLE_NOT_SYNCHRONOUS, AUTOMATIC | BEGIN_SWITCHOVER | SWITCHOVER, "not_synchronous",
     "it is not a synchronous standby, so it may lack acknowledged writes"},
    {OBSTACLE_NOT_STREAMING, BEGIN, "not_streaming", "it is not streaming WAL"},
    {OBSTACLE_OTHER_TIMELINE, BEGIN, "other_timeline", "it is not on the leader's timeline"},
    {OBSTACLE_LAG, ELECTION | SWITCHOVER | YIELD | STEP_DOWN | BEGIN, "lag", NULL},
    {OBSTACLE_OLD_TIMELINE, AUTOMATIC | YIELD, "old_timeline", NULL},
    {OBSTACLE_SLOTS, AUTOMATIC | YIELD | BEGIN_SWITCHOVER, "slots",
     "a replication slot would be lost (slots_strict; see `pgquorum slots`, or override with "
     "`pgquorum failover --candidate`)"},
    {OBSTACLE_BUSY, ACTING, "busy", "an operation on its PostgreSQL is in progress"},
    {OBSTACLE_NOT_READY, ACTING, "not_ready", "it reports that it is not ready to lead"},
    {OBSTACLE_VOTES, ELECTION | STEP_DOWN | SWITCHOVER, "quorum_votes", NULL},
    {OBSTACLE_UNHEARD, ELECTION | SWITCHOVER, "position_uncertain", NULL},
    /* Last, because the command that its text advises overrides other rules too. */
    {OBSTACLE_FAILSAFE, ACTING, "failsafe", NULL},
};

enum { RULES_NR = sizeof(rules) / sizeof(rules[0]) };

static bool holds_lock(const struct ha_view *v, const struct ha_peer *p)
{
    return v->lock.phase == LOCK_HELD && strcmp(p->name, v->lock.holder) == 0;
}

/* ---- the other members' positions ---- */

struct votes {
    unsigned confirming; /* synchronous standbys that have no WAL that the candidate lacks */
    unsigned ahead;      /* synchronous standbys that have more WAL */
    bool certain;        /* the proof needs no position that may be short */
};

/* A vote needs a received position: a standby that has just started has more WAL than it shows. */
static bool may_vote(const struct ha_view *v, const struct ha_peer *p)
{
    uint32_t needs_query = OBSTACLE_BIT(OBSTACLE_STALE_POSITION) | OBSTACLE_BIT(OBSTACLE_UNVERIFIED_SLOT);
    bool current = v->lock.phase == LOCK_FREE ? p->final : (p->obstacles & needs_query) == 0;

    return p->in_sync && p->fresh && current && p->running && !p->primary && !holds_lock(v, p) && !p->nofailover &&
           !p->watchdog_failed && p->received_lsn != 0 && p->timeline != 0;
}

/* A member has confirmed the commits up to this position, even if it can no longer read them (S62). */
static uint64_t vote_lsn(const struct ha_peer *p)
{
    return MAX(p->lsn, p->known_lsn);
}

/* Whether `p`, at `lsn`, has more WAL than the candidate. An undamaged candidate counts with all WAL that it is known
 * to have had, because it checks that it can read that WAL before it takes the lock. */
static bool is_ahead(const struct ha_peer *p, uint64_t lsn, const struct ha_peer *candidate)
{
    if (p->timeline != candidate->timeline && p->timeline != 0 && candidate->timeline != 0)
        return p->timeline > candidate->timeline;
    return p->timeline > candidate->timeline || lsn > (candidate->damaged ? candidate->lsn : vote_lsn(candidate));
}

static struct votes count_votes(const struct ha_view *v, const struct ha_peer *candidate)
{
    struct votes votes = {.certain = candidate->sync_primary && !candidate->maybe_short};
    unsigned certain_nr = !candidate->maybe_short;
    bool is_forecast = v->lock.phase != LOCK_FREE;
    struct ha_peer self;

    candidate_self(v, &self);
    for (unsigned i = 0; i <= v->peers_nr; i++) {
        const struct ha_peer *p = i < v->peers_nr ? &v->peers[i] : &self;

        if (strcmp(p->name, candidate->name) == 0 || !may_vote(v, p))
            continue;
        if (is_ahead(p, vote_lsn(p), candidate)) {
            votes.ahead++;
            certain_nr += is_forecast && !p->maybe_short; /* see has_votes() */
        } else {
            votes.confirming++;
            certain_nr += !p->maybe_short;
            votes.certain = votes.certain || (p->sync_primary && !p->maybe_short);
        }
    }
    votes.certain = votes.certain || certain_nr > v->sync.quorum;
    return votes;
}

/* ---- lag ---- */

uint64_t yield_reference_lsn(const struct ha_view *v)
{
    const struct yield_legacy *legacy = &v->yield.legacy;
    uint64_t lsn = legacy->primary_lsn > v->lock.holder_lsn ? legacy->primary_lsn : v->lock.holder_lsn;

    return legacy->release_lsn > lsn ? legacy->release_lsn : lsn;
}

/* The LSN against which the candidate's lag is measured, if `lsn` is the last that the members know of the leader. */
static uint64_t lag_reference(const struct ha_view *v, const struct ha_peer *p, enum lead_purpose purpose, uint64_t lsn)
{
    if (purpose == LEAD_YIELD)
        return MAX(lsn, yield_reference_lsn(v));
    if (v->lock.phase == LOCK_FREE)
        return v->lock.released && v->lock.release_lsn != 0 ? v->lock.release_lsn : lsn;
    if (v->lock.ours) {
        if ((1U << purpose & BEGIN) != 0)
            return v->pg->recovery ? decide_own_lsn(v->pg) : v->pg->flush_lsn;
        lsn = v->last.stopped.lsn != 0 ? v->last.stopped.lsn : MAX(lsn, v->pg->flush_lsn);
        if (v->pg->crashed || (v->pg->run != PG_RUN_UP && !p->streaming))
            return lsn;
    }
    /* The standby may have advanced since its position was read. Against a newer position of
     * the leader, every standby of a busy cluster would seem to lag. */
    if (p->lag_reference_lsn != 0 && p->lag_reference_lsn < lsn)
        return p->lag_reference_lsn;
    return lsn;
}

/* The position against which the candidate's lag is measured. A standby that gives the lock back can release it with
 * its own position. On an older timeline than the last primary's, that counts only for the successor that it names. */
static struct tree_position reference_position(const struct ha_view *v, const struct ha_peer *p,
                                               enum lead_purpose purpose)
{
    struct tree_position reference = {v->lock.holder_timeline, lag_reference(v, p, purpose, v->lock.holder_lsn)};
    bool is_released = v->lock.phase == LOCK_FREE && v->lock.released && v->lock.release_lsn != 0;

    if (!is_released || v->lock.release_timeline == 0 || reference.timeline == 0)
        return reference;
    if (v->lock.release_timeline >= reference.timeline || strcmp(v->lock.successor, p->name) == 0)
        reference.timeline = v->lock.release_timeline;
    else
        reference.lsn = v->lock.holder_lsn;
    return reference;
}

/* An operator may choose a member for WAL that the last primary has abandoned. If its promotion fails, both that WAL
 * and the last primary's are wanted, and no member has both. So it counts against every member, until the operator
 * chooses again (S133). */
static uint64_t lag_behind_chosen(const struct ha_view *v, struct tree_position member)
{
    struct tree_position chosen = {v->lock.grant_timeline, v->lock.grant_lsn};
    struct tree_position last = {v->lock.holder_timeline, UINT64_MAX};

    if (v->lock.elected || v->lock.promoted || chosen.timeline >= last.timeline)
        return 0;
    return chosen.lsn - MIN(lag_shared_lsn(v, member, chosen), lag_shared_lsn(v, chosen, last));
}

static uint64_t lag(const struct ha_view *v, const struct ha_peer *p, enum lead_purpose purpose)
{
    struct tree_position member = {p->timeline, p->lsn}, reference = reference_position(v, p, purpose);

    return MAX(reference.lsn - lag_shared_lsn(v, member, reference), lag_behind_chosen(v, member));
}

bool eligibility_lag_is_exact(const struct ha_view *v, const struct ha_peer *p, enum lead_purpose purpose)
{
    return lag_is_exact(v, (struct tree_position){p->timeline, p->lsn}, reference_position(v, p, purpose));
}

bool eligibility_lags(const struct ha_view *v, const struct ha_peer *p, enum lead_purpose purpose)
{
    return lag(v, p, purpose) > v->dynconf->maximum_lag_on_failover;
}

/* The limit remains the only bound on the loss if some commits wait for no standby, or if a disk may have lost WAL. */
bool eligibility_lag_is_harmless(const struct ha_view *v, const struct ha_peer *p)
{
    return v->sync.active && v->sync.commit_wait == COMMIT_WAIT_ALL && p->in_sync && !p->damaged &&
           count_votes(v, p).certain;
}

/* Whether this member has won the last election with a synchronous set, was never promoted, and still has the WAL with
 * which it won. That election, or the operator who chose it, has accepted its lag, and it has taken the set from the
 * last primary. A crash since then has cost it nothing, and no commit was acknowledged meanwhile. */
static bool has_won_with_this_wal(const struct ha_view *v, const struct ha_peer *p)
{
    bool has_won = v->lock.phase == LOCK_FREE && strcmp(p->name, v->lock.holder) == 0;
    uint32_t newest_timeline = MAX(v->cluster.timeline, v->lock.holder_timeline);
    /* An operator can choose a member on an older timeline. Its grant then reserves an ID above the newest in use. */
    bool precedes_grant = newest_timeline == v->lock.grant_timeline || newest_timeline < v->cluster.timeline_top;
    bool never_promoted = precedes_grant && p->led_timeline < newest_timeline;

    return v->sync.active && v->sync.commit_wait != COMMIT_WAIT_NOT_ALL && p->sync_primary && has_won &&
           never_promoted && p->timeline == v->lock.grant_timeline && p->lsn >= v->lock.grant_lsn;
}

static bool is_barred_by_lag(const struct ha_view *v, const struct ha_peer *p, enum lead_purpose purpose)
{
    if (!eligibility_lags(v, p, purpose))
        return false;
    /* A stopping primary serves nobody while it sends its WAL, so a planned handover always keeps the limit. */
    if ((1U << purpose & BEGIN) != 0)
        return true;
    /* A manual failover accepts the loss. A switchover does not, and the primary may be lost while one waits. */
    if (v->cluster.request_due && v->request.kind == REQUEST_FAILOVER && strcmp(v->request.candidate, p->name) == 0)
        return false;
    /* A new standby leader fetches what it lacks from the remote primary, so nothing is lost. */
    if (v->dynconf->standby_cluster != NULL)
        return false;
    /* A holder that yields checks the synchronous set itself. */
    if (purpose == LEAD_YIELD)
        return !v->sync.active || v->sync.commit_wait != COMMIT_WAIT_ALL || p->maybe_short;
    if (has_won_with_this_wal(v, p))
        return false;
    return !eligibility_lag_is_harmless(v, p);
}

/* ---- rules about one member ---- */

/* False for OBSTACLE_VOTES and OBSTACLE_UNHEARD, which depend on the other members. */
static bool has_obstacle(const struct ha_view *v, const struct ha_peer *p, enum lead_purpose purpose,
                         enum obstacle obstacle)
{
    switch (obstacle) {
    case OBSTACLE_WITNESS:
        return p->witness;
    case OBSTACLE_UNREACHABLE:
        return !p->fresh;
    case OBSTACLE_NOFAILOVER:
        return p->nofailover;
    case OBSTACLE_STANDBY_SITE:
        return p->standby_site;
    case OBSTACLE_WATCHDOG:
        return p->watchdog_failed;
    case OBSTACLE_NOT_RUNNING:
        return !p->running;
    case OBSTACLE_NOT_STANDBY:
        return p->primary || holds_lock(v, p);
    case OBSTACLE_NOT_READY:
        return !p->can_lead && (p->obstacles == 0 || p->obstacles >> OBSTACLE_LOCAL_END != 0);
    case OBSTACLE_NOT_SYNCHRONOUS:
        return v->sync.active && !p->in_sync;
    case OBSTACLE_NOT_STREAMING:
        return !p->streaming;
    case OBSTACLE_OTHER_TIMELINE:
        return decide_other_timeline(p->timeline, v->lock.ours ? v->pg->timeline : v->cluster.timeline);
    case OBSTACLE_LAG:
        return is_barred_by_lag(v, p, purpose);
    case OBSTACLE_OLD_TIMELINE:
        return v->dynconf->check_timeline && v->dynconf->standby_cluster == NULL && p->timeline < v->cluster.timeline;
    case OBSTACLE_SLOTS:
        return v->dynconf->slots_strict && p->slots_missing;
    case OBSTACLE_RESTORING:
        return p->restoring;
    case OBSTACLE_DISCARDED:
        return p->running && transition_below_floor(&v->transition, p->timeline, p->lsn);
    case OBSTACLE_WAL_DAMAGED: /* an asynchronous failover goes by the WAL that can be read */
        return p->damaged && (v->sync.active || (1U << purpose & (HANDOVER | BEGIN_SWITCHOVER | SWITCHOVER)) != 0);
    case OBSTACLE_FAILSAFE:
        return p->barred;
    default:
        return obstacle < OBSTACLE_LOCAL_END && (p->obstacles & OBSTACLE_BIT(obstacle)) != 0;
    }
}

static bool counts_for(const struct rule *rule, enum lead_purpose purpose)
{
    return (rule->purposes & 1U << purpose) != 0;
}

/* ---- quorum votes ---- */

static bool electable(const struct ha_view *v, const struct ha_peer *p)
{
    for (const struct rule *rule = rules; rule < rules + RULES_NR; rule++) {
        if (counts_for(rule, LEAD_STEP_DOWN) && has_obstacle(v, p, LEAD_STEP_DOWN, rule->obstacle))
            return false;
    }
    return true;
}

/* How many voters have more WAL than the candidate, and could be elected instead. */
static unsigned count_better_candidates(const struct ha_view *v, const struct ha_peer *candidate)
{
    struct ha_peer self;
    unsigned n = 0;

    candidate_self(v, &self);
    for (unsigned i = 0; i <= v->peers_nr; i++) {
        const struct ha_peer *p = i < v->peers_nr ? &v->peers[i] : &self;

        if (strcmp(p->name, candidate->name) != 0 && may_vote(v, p) && is_ahead(p, vote_lsn(p), candidate))
            n += electable(v, p);
    }
    return n;
}

bool eligibility_has_released_wal(const struct ha_view *v, const struct ha_peer *p)
{
    struct final_position final = {.timeline = v->lock.release_timeline, .lsn = v->lock.release_lsn};

    return v->lock.phase == LOCK_FREE && v->lock.released && last_wal_share(&final, p) != LACKS_COMMITS;
}

/* Whether enough synchronous standbys confirm that they are not ahead of `p`. In quorum mode a commit may be on only
 * some of them, so membership in the set does not prove that `p` has it. */
static bool has_votes(const struct ha_view *v, const struct ha_peer *p)
{
    struct votes votes;

    if (!v->sync.active || v->sync.quorum == 0 || eligibility_has_released_wal(v, p))
        return true;
    votes = count_votes(v, p);
    /* In a forecast, streaming standbys overtake each other all the time. A voter that is ahead
     * now will either confirm the candidate or be elected itself. */
    if (v->lock.phase != LOCK_FREE && p->streaming)
        votes.confirming += count_better_candidates(v, p);
    return votes.confirming >= v->sync.quorum || (p->sync_primary && votes.ahead == 0);
}

/* ---- positions that may be short ---- */

/* Whether an electable member has a certain position that is not ahead of the candidate's. It would take over while the
 * candidate waits, and lose at least as much. */
static bool certain_rival_is_not_ahead(const struct ha_view *v, const struct ha_peer *candidate)
{
    struct ha_peer self;

    candidate_self(v, &self);
    for (unsigned i = 0; i <= v->peers_nr; i++) {
        const struct ha_peer *p = i < v->peers_nr ? &v->peers[i] : &self;

        if (p->final && !p->maybe_short && !is_ahead(p, p->lsn, candidate) && electable(v, p))
            return true;
    }
    return false;
}

/* Whether the election would rest on a position from a disk that may have lost WAL in a crash or restart. */
static bool position_may_be_short(const struct ha_view *v, const struct ha_peer *candidate)
{
    struct ha_peer successor;

    if (v->lock.phase != LOCK_FREE || v->dynconf->standby_cluster != NULL || eligibility_has_released_wal(v, candidate))
        return false;
    if (v->sync.active)
        return !count_votes(v, candidate).certain;
    /* Only the named successor and the former primary were known to have all WAL. */
    candidate_named(v, v->lock.successor, &successor);
    return successor.damaged || (candidate->maybe_short && !certain_rival_is_not_ahead(v, candidate));
}

bool eligibility_would_await_primary(const struct ha_view *v, const struct ha_peer *candidate)
{
    if (v->dynconf->boot_timeout_ms == 0 || v->dynconf->standby_cluster != NULL)
        return false;
    return v->sync.active ? !count_votes(v, candidate).certain : candidate->maybe_short;
}

/* Each acknowledged commit is on the former primary and on a synchronous standby, and one disk may have lost it (S63).
 * Returns one of those members that has not reported its position, or has more WAL; NULL if there is none. Once they
 * are `overdue`, only those count that are in recovery. */
static const char *awaited_member(const struct ha_view *v, const struct ha_peer *candidate, bool overdue)
{
    struct ha_peer self;

    if (v->dynconf->boot_timeout_ms == 0 || !position_may_be_short(v, candidate))
        return NULL;
    candidate_self(v, &self);
    for (unsigned i = 0; i <= v->peers_nr; i++) {
        const struct ha_peer *p = i < v->peers_nr ? &v->peers[i] : &self;
        bool needed = v->sync.active ? p->in_sync : strcmp(p->name, v->lock.holder) == 0;
        bool heard = p->fresh && p->final && p->running && (p->received_lsn != 0 || !v->sync.active || p->nofailover);
        bool is_busy = (p->obstacles & OBSTACLE_BIT(OBSTACLE_BUSY)) != 0;

        if (!needed || strcmp(p->name, candidate->name) == 0 || (p->fresh && p->data_empty) ||
            (overdue && !(p->fresh && p->recovering)))
            continue;
        /* Without a synchronous set, one with more WAL goes first as a rival, but is none until its start has ended. */
        if (!heard || ((v->sync.active || is_busy) && is_ahead(p, p->lsn, candidate)))
            return i < v->peers_nr ? v->peers[i].name : v->name;
    }
    return NULL;
}

static bool boot_timeout_has_passed(const struct ha_view *v)
{
    return v->now_ms >= v->lock.leaderless_ms + v->dynconf->boot_timeout_ms;
}

/* Each member waits from its own start. The wait also ends with that of a member with less WAL, which would otherwise
 * be elected (S12). */
static const char *unheard_member(const struct ha_view *v, const struct ha_peer *candidate)
{
    bool ended = ANY_OF(v->peers, v->peers_nr, p,
                        p->fresh && p->final && p->waited_out && ranking_compare_wal(candidate, p) > 0);

    return awaited_member(v, candidate, ended || boot_timeout_has_passed(v));
}

bool eligibility_is_unsure(const struct ha_view *v)
{
    struct ha_peer self;

    candidate_self(v, &self);
    if (v->dynconf->standby_cluster != NULL || eligibility_has_released_wal(v, &self))
        return false;
    return decide_failover_ordered(v) || awaited_member(v, &self, false) != NULL;
}

bool eligibility_has_waited_out(const struct ha_view *v)
{
    struct ha_peer self;

    if (v->lock.phase != LOCK_FREE || v->dynconf->pause || !boot_timeout_has_passed(v))
        return false;
    candidate_self(v, &self);
    return self.final && eligible_for(v, &self, LEAD_ELECTION) && awaited_member(v, &self, false) != NULL;
}

bool eligibility_has_all_commits(const struct ha_view *v, const struct ha_peer *candidate)
{
    if (eligibility_has_released_wal(v, candidate))
        return true;
    if (!v->sync.active || !candidate->in_sync || candidate->damaged || unheard_member(v, candidate) != NULL)
        return false;
    /* Votes prove nothing while the primary may still acknowledge commits. */
    return v->sync.quorum == 0 || (v->lock.phase == LOCK_FREE && has_votes(v, candidate));
}

/* ---- the result ---- */

static bool breaks_rule(const struct ha_view *v, const struct ha_peer *candidate, enum lead_purpose purpose,
                        const struct rule *rule)
{
    if (rule->obstacle == OBSTACLE_VOTES)
        return !has_votes(v, candidate);
    if (rule->obstacle == OBSTACLE_UNHEARD)
        return unheard_member(v, candidate) != NULL;
    return has_obstacle(v, candidate, purpose, rule->obstacle);
}

enum obstacle eligibility(const struct ha_view *v, const struct ha_peer *candidate, enum lead_purpose purpose)
{
    assert(purpose < LEAD_PURPOSES);
    for (const struct rule *rule = rules; rule < rules + RULES_NR; rule++) {
        if (!counts_for(rule, purpose))
            continue;
        if (breaks_rule(v, candidate, purpose, rule))
            return rule->obstacle;
    }
    return OBSTACLE_NONE;
}

bool eligible_for(const struct ha_view *v, const struct ha_peer *candidate, enum lead_purpose purpose)
{
    return eligibility(v, candidate, purpose) == OBSTACLE_NONE;
}

bool eligible_without_copies(const struct ha_view *v, const struct ha_peer *candidate, enum lead_purpose purpose)
{
    struct ha_peer without = *candidate;

    without.obstacles &= ~OBSTACLE_BIT(OBSTACLE_UNVERIFIED_SLOT);
    without.can_lead = true;
    return !v->dynconf->slots_strict && without.obstacles != candidate->obstacles && eligible_for(v, &without, purpose);
}

/* Whether `p` ranks before `other` even with less WAL, because it is fitter or in the primary's site, and is proven to
 * have every acknowledged commit (S70). The proof must rest on final positions that cannot be short, and fails if some
 * commits wait for no standby. Without a synchronous set there is no proof, since a released position may be only that
 * of a candidate. */
static bool may_pass_over(const struct ha_view *v, const struct ha_peer *p, const struct ha_peer *other)
{
    bool better = p->unfit < other->unfit || (other->away && !p->away && ranking_preferred(p, other));

    if (!better || v->lock.phase != LOCK_FREE || p->timeline != other->timeline)
        return false;
    if (v->sync.commit_wait == COMMIT_WAIT_NOT_ALL)
        return false;
    return v->sync.active && p->final && eligibility_has_all_commits(v, p) && !position_may_be_short(v, p);
}

bool eligibility_ranks_before(const struct ha_view *v, const struct ha_peer *a, const struct ha_peer *b)
{
    return may_pass_over(v, a, b) || (!may_pass_over(v, b, a) && ranking_before(a, b));
}

bool eligibility_successor(const struct ha_view *v, enum lead_purpose purpose, struct ha_peer *ret)
{
    bool planned = (1U << purpose & BEGIN) != 0;
    const struct ha_peer *best = NULL;
    struct ha_peer self;

    candidate_self(v, &self);
    for (unsigned i = 0; i <= v->peers_nr; i++) {
        const struct ha_peer *p = i < v->peers_nr ? &v->peers[i] : &self;

        if (eligible_for(v, p, purpose) &&
            (best == NULL || (planned ? ranking_before_planned(p, best) : eligibility_ranks_before(v, p, best))))
            best = p;
    }
    if (best != NULL)
        *ret = *best;
    return best != NULL;
}

static const struct rule *rule_of(enum obstacle obstacle)
{
    unsigned i = 0;

    while (i < RULES_NR && rules[i].obstacle != obstacle)
        i++;
    assert(i < RULES_NR);
    return &rules[i];
}

const char *obstacle_code(enum obstacle obstacle)
{
    return rule_of(obstacle)->code;
}

const char *obstacle_text(enum obstacle obstacle)
{
    return rule_of(obstacle)->text;
}

void eligibility_describe_failsafe(const struct ha_view *v, const char *name, char ret[REASON_LEN])
{
    snprintf(ret, REASON_LEN,
             "it is newer than the failsafe record: if none has more WAL and no primary "
             "runs, use `pgquorum failover --candidate %s --unfenced %s`",
             name, v->lock.holder);
}

enum obstacle eligibility_describe(const struct ha_view *v, const struct ha_peer *candidate, enum lead_purpose purpose,
                                   char ret_text[REASON_LEN])
{
    enum obstacle obstacle = eligibility(v, candidate, purpose);

    switch (obstacle) {
    case OBSTACLE_NONE:
        ret_text[0] = 0;
        break;
    case OBSTACLE_UNCOMPARED:
        snprintf(ret_text, REASON_LEN,
                 "it is a former primary on timeline %u, the cluster on %u: it may have diverged "
                 "and must be compared with a later primary first",
                 candidate->timeline, v->cluster.timeline);
        break;
    case OBSTACLE_LAG:
        if (!eligibility_lag_is_exact(v, candidate, purpose) && v->lock.holder_timeline != 0 &&
            candidate->timeline != v->lock.holder_timeline) {
            snprintf(ret_text, REASON_LEN,
                     "it is on the %s timeline %u, and may lack more than maximum_lag_on_failover",
                     candidate->timeline < v->lock.holder_timeline ? "older" : "newer", candidate->timeline);
        } else {
            snprintf(ret_text, REASON_LEN, "it is %" PRIu64 " bytes behind, more than maximum_lag_on_failover",
                     lag(v, candidate, purpose));
        }
        break;
    case OBSTACLE_OLD_TIMELINE:
        snprintf(ret_text, REASON_LEN, "it is on timeline %u, the cluster on %u (check_timeline)", candidate->timeline,
                 v->cluster.timeline);
        break;
    case OBSTACLE_VOTES:
        snprintf(ret_text, REASON_LEN,
                 "only %u of the %u synchronous standbys that are needed can confirm that it has "
                 "every acknowledged write",
                 count_votes(v, candidate).confirming, v->sync.quorum);
        break;
    case OBSTACLE_WAL_DAMAGED:
        snprintf(ret_text, REASON_LEN, "its WAL is damaged: the last %" PRIu64 " bytes cannot be read",
                 vote_lsn(candidate) - candidate->lsn);
        break;
    case OBSTACLE_UNHEARD:
        snprintf(ret_text, REASON_LEN,
                 "a disk may have lost WAL in a crash or restart: it waits for %s, which may have more (boot_timeout)",
                 unheard_member(v, candidate));
        break;
    case OBSTACLE_FAILSAFE:
        eligibility_describe_failsafe(v, candidate->name, ret_text);
        break;
    default:
        snprintf(ret_text, REASON_LEN, "%s", rule_of(obstacle)->text);
        break;
    }
    return obstacle;
}
