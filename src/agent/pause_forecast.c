/* For how long writes would pause if a member were lost now. Pure. */

#include "pgquorum/agent/expected.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/wal_speed.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <string.h>
#include <sys/param.h>

enum { CHANGE_MS = 1000 }; /* for an election and a promotion, or for a change of the synchronous set */

static bool confirms(const struct forecast *f, const struct forecast_member *m)
{
    return f->view.sync.active && m->candidate.in_sync && m != forecast_holder(f) && forecast_may_confirm(f, m);
}

/* Positions are read at different moments, so a standby that has no lag in seconds lacks nothing. */
static uint64_t receive_ms(const struct forecast_member *m, uint64_t lsn)
{
    return m->lag_s != 0 ? wal_receive_ms(&m->candidate, lsn) : 0;
}

/* Without the present commit module, a standby that connects receives its current segment again, and on a new timeline
 * the segment of the fork. For one that lacks nothing, that is the same segment twice. It matters only on a link that
 * has once been too slow for the WAL. */
static uint64_t repetition_ms(const struct forecast *f, const struct forecast_member *m, uint64_t fork_lsn)
{
    const struct ha_peer *standby = &m->candidate;
    uint64_t segment = f->view.pg->control.wal_segment_size;

    if (segment == 0 || standby->receive_speed == 0 || (m->shown.status != NULL && m->shown.status->resumes_stream))
        return 0;
    return (fork_lsn % segment + MIN(standby->lsn, fork_lsn) % segment) * 1000 / standby->receive_speed;
}

/* A member whose election needs no position that may be short takes over while the others wait. */
static uint64_t boot_wait_ms(const struct forecast *f)
{
    EACH_OF(f->members, f->members_nr, m) {
        if (eligible_for(&f->view, &m->candidate, LEAD_ELECTION) &&
            !eligibility_would_await_primary(&f->view, &m->candidate))
            return 0;
    }
    return f->view.dynconf->boot_timeout_ms;
}

/* Replay goes on while the lease runs out. The first commit then waits for another standby to catch up (expected.h). */
static uint64_t failover_ms(const struct forecast *f, const struct forecast_member *winner)
{
    uint64_t fork_lsn = winner->candidate.lsn;
    uint64_t promoted_ms = MAX(f->ttl_ms + boot_wait_ms(f), wal_replay_ms(&winner->candidate));
    uint64_t confirmed_ms = UINT64_MAX;

    EACH_OF(f->members, f->members_nr, m) {
        if (m->candidate.replay_delayed)
            continue;
        if (m != winner && (confirms(f, m) || (winner->needs_standby_as_primary && forecast_may_confirm(f, m)))) {
            uint64_t connected_ms = MAX(promoted_ms, wal_replay_ms(&m->candidate));
            uint64_t transfer_ms = receive_ms(m, fork_lsn) + repetition_ms(f, m, fork_lsn);

            confirmed_ms = MIN(confirmed_ms, connected_ms + transfer_ms);
        }
    }
    if (confirmed_ms == UINT64_MAX)
        return promoted_ms;
    return winner->needs_standby_as_primary ? confirmed_ms : MIN(confirmed_ms, promoted_ms + EXPECTED_DEADLINE_MS);
}

/* The last bytes decide between standbys that receive equally fast, so the slowest of them counts. */
unsigned forecast_failover_s(const struct forecast *f, const struct ha_peer *successor)
{
    const struct forecast_member *first =
        FIRST_OF(f->members, f->members_nr, m, strcmp(m->shown.name, successor->name) == 0);
    uint64_t pause_ms = f->ttl_ms;

    EACH_OF(f->members, f->members_nr, m) {
        if (first != NULL && m->lag_s <= first->lag_s && eligible_for(&f->view, &m->candidate, LEAD_ELECTION))
            pause_ms = MAX(pause_ms, failover_ms(f, m));
    }
    return (unsigned)((pause_ms + CHANGE_MS) / 1000);
}

/* Without a primary, its agent starts it as a standby. */
static bool is_about_to_vote(const struct forecast *f, const struct forecast_member *m)
{
    const struct ha_peer *p = &m->candidate;
    enum pg_state state = m->shown.status != NULL ? m->shown.status->state : PG_START_FAILED;

    return m != forecast_holder(f) && p->in_sync && (state == PG_STOPPED || state == PG_STARTING) &&
           eligibility(&f->view, p, LEAD_ELECTION) == OBSTACLE_NOT_RUNNING &&
           (p->obstacles & OBSTACLE_BIT(OBSTACLE_STOPPING)) == 0;
}

const struct forecast_member *forecast_awaiting_vote(const struct forecast *f, const struct forecast_member **ret_voter)
{
    *ret_voter = FIRST_OF(f->members, f->members_nr, m, is_about_to_vote(f, m));
    if (*ret_voter == NULL || f->view.sync.quorum != 1)
        return NULL;
    return FIRST_OF(f->members, f->members_nr, m,
                    eligibility(&f->view, &m->candidate, LEAD_ELECTION) == OBSTACLE_VOTES);
}

unsigned forecast_recovery_s(const struct forecast *f)
{
    uint64_t caught_up_ms = UINT64_MAX;

    if (f->view.dynconf->crash_election && forecast_eligible(f) > 1)
        return 0;
    EACH_OF(f->members, f->members_nr, m) {
        if (confirms(f, m))
            caught_up_ms = MIN(caught_up_ms, receive_ms(m, f->leader_lsn));
    }
    if (caught_up_ms == UINT64_MAX || f->view.dynconf->primary_start_timeout_ms == 0)
        return 0;
    return (unsigned)((f->view.sync.needs_standby ? caught_up_ms : MIN(caught_up_ms, EXPECTED_DEADLINE_MS)) / 1000);
}

unsigned forecast_commit_wait_s(const struct forecast *f, const struct forecast_member *lost)
{
    uint64_t noticed_ms = f->view.sync.quorum == 0 ? sync_silence_ms(f->ttl_ms) + CHANGE_MS : 0;
    uint64_t caught_up_ms = UINT64_MAX;

    assert(lost != forecast_holder(f));
    if (!confirms(f, lost))
        return 0;
    EACH_OF(f->members, f->members_nr, m) {
        if (m != lost && m != forecast_holder(f) && forecast_may_confirm(f, m))
            caught_up_ms = MIN(caught_up_ms, receive_ms(m, f->leader_lsn));
    }
    return (unsigned)(MAX(noticed_ms, caught_up_ms != UINT64_MAX ? caught_up_ms : 0) / 1000);
}
