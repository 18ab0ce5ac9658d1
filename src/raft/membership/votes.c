/* Decides which members' votes are withheld, so that the primary keeps its Raft majority when a standby site, or the
 * other of two hosts, is lost (votes.h). */

#include "pgquorum/raft/votes.h"

#include "membership.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/sites.h"
#include "pgquorum/raft/state.h"
#include "raft/engine/engine_configuration.h"

#include <string.h>

static bool is_in(const struct state_member *m, const char *site)
{
    return strcmp(m->site, site) == 0;
}

/* Whether the member is a witness that shares no site with a database member. A member's site is not known before its
 * record has a version. */
static bool is_third_place(const struct state *s, const struct state_member *m)
{
    if (m->site[0] != 0 && ANY_OF(s->members, s->members_nr, e, is_in(e, m->site) && e->role != MEMBER_WITNESS))
        return false;
    return m->role == MEMBER_WITNESS && m->version[0] != 0;
}

/* Withholds the votes of members outside the primary's site, so that the majority never needs a standby site (S79).
 * One witness in a third place may make an even number of voters odd, which leaves the majority where it is. */
static void keep_at_home(const struct state *s, struct votes *v)
{
    const char *home = sites_home(s);
    unsigned voters = 0;

    for (unsigned i = 0; home[0] != 0 && i < s->members_nr; i++)
        voters += membership_wants_vote(&s->members[i]) && is_in(&s->members[i], home);
    for (const struct state_member *m = s->members; voters > 0 && m < s->members + s->members_nr; m++) {
        if (!membership_wants_vote(m) || is_in(m, home))
            continue;
        if (voters % 2 == 0 && is_third_place(s, m))
            voters++;
        else
            v->withheld[v->withheld_nr++] = m->node_id;
    }
}

/* Of two hosts only the lock's holder votes, because two voters would both be needed for a majority (S80). An absent
 * member does not count as a third host, however long it stays a member (S114). */
static void keep_with_holder(const struct state *s, const struct absentees *absent, struct votes *v)
{
    const struct state_member *holder = state_find_member(s, s->lock.holder), *other = NULL;
    unsigned others = 0, present = 0;

    for (const struct state_member *m = s->members; m < s->members + s->members_nr; m++) {
        bool is_present = !ids_contain(absent->ids, absent->nr, m->node_id);

        if (m == holder || !membership_wants_vote(m) || votes_withheld(v, m->node_id))
            continue;
        others++;
        present += is_present;
        if (is_present || other == NULL)
            other = m;
    }
    v->pair = others > 0 && present <= 1 && membership_wants_vote(holder);
    if (v->pair && other != NULL)
        v->withheld[v->withheld_nr++] = other->node_id;
}

struct votes votes_place(const struct state *s, const struct dynconf *d, const struct absentees *absent)
{
    struct votes v = {.follow = d->vote_follows_primary};
    bool by_site = sites_mode(d) == SITES_STANDBY;

    if (by_site)
        keep_at_home(s, &v);
    if (v.follow)
        keep_with_holder(s, absent, &v);
    /* Only a current holder counts: after `pgquorum recover`, the last one may be in the site that was lost. */
    v.undecided = (by_site || v.pair) && s->lock.phase != LOCK_HELD;
    if (v.undecided)
        v.withheld_nr = 0;
    return v;
}

bool votes_withheld(const struct votes *v, uint64_t id)
{
    return ids_contain(v->withheld, v->withheld_nr, id);
}

bool votes_moving(const struct votes *v, const struct engine_configuration *c)
{
    return ANY_OF(v->withheld, v->withheld_nr, item, engine_configuration_votes(c, *item));
}
