/* What its site means for a member: whether it may lead, and from whom it streams (docs/layouts/sites.md). */

#include "decide_private.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/upstream.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/raft/sites.h"

#include <assert.h>
#include <string.h>

enum { NEAR_BYTES = 64 << 20 }; /* half the default of wal_keep_size */

/* A member of a standby site leads only on request. But while it is in the synchronous set it may be the only one with
 * every commit, so it counts as an ordinary standby until it has left the set (S81). */
void candidate_place(const struct ha_view *v, struct ha_peer *p)
{
    bool moving = v->cluster.destination[0] != 0;

    p->away = v->cluster.site_mode != SITES_LABELS && sites_differ(p->site, v->cluster.home);
    p->outside_home = v->cluster.home[0] != 0 && strcmp(p->site, v->cluster.home) != 0;
    p->standby_site = p->away && v->cluster.site_mode == SITES_STANDBY && !moving && !p->in_sync;
}

bool ha_view_two_sites(const struct ha_view *v)
{
    return v->cluster.site_mode == SITES_SYNCHRONOUS && v->cluster.home[0] != 0;
}

bool ha_view_destined(const struct ha_view *v, const char *name, const char *site)
{
    return site[0] != 0 && strcmp(site, v->cluster.destination) == 0 &&
           (v->cluster.destined[0] == 0 || strcmp(name, v->cluster.destined) == 0);
}

static bool streams_from(const struct ha_peer *p, const char *name)
{
    return p->streaming && strcmp(p->upstream, name) == 0;
}

static bool may_cascade(const struct ha_peer *p)
{
    return p->standby_site && !p->nostream && p->replicatefrom[0] == 0;
}

/* Whether `p` may stream from `relay`. If both stream from the primary, the first by name goes on doing so, or they
 * would choose each other. They must also be close: far behind the relay `p` would find its WAL removed there, and far
 * ahead it would have to wait. */
static bool relays_for(const struct ha_view *v, const struct ha_peer *relay, const struct ha_peer *p)
{
    bool near = relay->lsn < p->lsn + NEAR_BYTES && p->lsn < relay->lsn + NEAR_BYTES && relay->timeline == p->timeline;

    if (relay == p || strcmp(relay->site, p->site) != 0 || !relay->fresh || !relay->running || relay->damaged ||
        !streams_from(relay, v->lock.holder) || (relay->obstacles & OBSTACLE_BIT(OBSTACLE_STOPPING)) != 0)
        return false;
    if (streams_from(p, v->lock.holder) && strcmp(p->name, relay->name) < 0)
        return false;
    return near || streams_from(p, relay->name);
}

/* One member of each standby site streams from the primary, and relays the WAL to the others there. The choice is made
 * again for each view, so another member replaces a relay that fails (L26). */
void ha_assign_relays(struct ha_view *v, struct ha_peer *self)
{
    struct ha_peer *members[MEMBERS_MAX + 1];
    unsigned n = 0;

    for (unsigned i = 0; i <= v->peers_nr; i++) {
        struct ha_peer *p = i < v->peers_nr ? &v->peers[i] : self;

        if (may_cascade(p))
            members[n++] = p;
    }
    for (unsigned i = 0; i < n; i++) {
        char *from = members[i]->replicatefrom;

        for (unsigned k = 0; k < n; k++) {
            if (relays_for(v, members[k], members[i]) && (from[0] == 0 || strcmp(members[k]->name, from) < 0))
                memcpy(from, members[k]->name, NAME_LEN);
        }
        assert(strcmp(from, members[i]->name) != 0);
    }
}
