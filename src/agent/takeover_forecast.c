#include "pgquorum/agent/takeover_forecast.h"

#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/sites.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

const char *takeover_unavailable(const struct state *s, const struct dynconf *d)
{
    if (s->transition.phase != TRANSITION_NONE)
        return s->transition.upgrading ? "during a major upgrade" : "during a restore";
    return sites_usable(d) ? NULL : "in a standby cluster";
}

static bool has_data(const struct forecast_member *m)
{
    const struct ha_peer *p = &m->candidate;

    if (!p->fresh || p->witness || m->shown.status == NULL)
        return false;
    return (p->obstacles & OBSTACLE_BIT(OBSTACLE_WRONG_DATA)) == 0 && !m->last_known.foreign_data;
}

/* The slots are left out, because each gets a new generation whichever member takes over. */
void takeover_candidate_of(const struct forecast *f, const struct forecast_member *m, struct takeover_candidate *ret)
{
    const struct ha_peer *p = &m->candidate;

    *ret = (struct takeover_candidate){
        .peer = {.unfit = p->unfit,
                 .priority = p->priority,
                 .away = m->last_known.away,
                 .in_sync = m->last_known.in_sync},
        .has_data = has_data(m),
        .last_primary = strcmp(m->shown.name, f->last_primary) == 0,
        .promoted_outside = m->shown.self && f->view.salvage.provenance.promoted, /* only the member itself knows */
    };
    memcpy(ret->peer.name, m->shown.name, NAME_LEN);
    /* A takeover ends with a failover request for the member. */
    if (eligibility_describe(&f->view, p, LEAD_REQUEST, ret->obstacle) == OBSTACLE_NONE && !ret->has_data)
        snprintf(ret->obstacle, sizeof(ret->obstacle), "%s", obstacle_text(OBSTACLE_WRONG_DATA));
    if (ret->has_data && p->running) {
        ret->peer.timeline = p->timeline;
        ret->peer.lsn = p->lsn;
        ret->peer.replayed_lsn = p->replayed_lsn;
    } else if (ret->has_data) {
        ret->peer.timeline = m->shown.status->wal_end_timeline;
        ret->peer.lsn = m->shown.status->wal_end_lsn;
    }
}

bool takeover_eligible(const struct takeover_candidate *c)
{
    return c->has_data && c->obstacle[0] == '\0';
}

/* An election admits only the synchronous set, and never replaces a working primary. A takeover puts the most WAL
 * first, so it prefers the last primary and that set only among members with equal WAL, fitness and site (S92). */
bool takeover_ranks_before(const struct takeover_candidate *a, const struct takeover_candidate *b)
{
    const struct ha_peer *x = &a->peer, *y = &b->peer;
    bool equal = ranking_compare_wal(x, y) == 0 && x->unfit == y->unfit && x->away == y->away;

    if (takeover_eligible(a) != takeover_eligible(b))
        return takeover_eligible(a);
    if (equal && a->last_primary != b->last_primary)
        return a->last_primary;
    if (equal && x->in_sync != y->in_sync)
        return x->in_sync;
    return ranking_before(x, y);
}

bool forecast_takeover(const struct forecast *f, const char *lost_site, struct takeover_candidate *ret)
{
    const struct forecast_member *leader = forecast_leader_ready(f) ? forecast_holder(f) : NULL;

    *ret = (struct takeover_candidate){0};
    EACH_OF(f->members, f->members_nr, m) {
        struct takeover_candidate c;

        if (m == leader || (lost_site != NULL && strcmp(m->candidate.site, lost_site) == 0))
            continue;
        takeover_candidate_of(f, m, &c);
        /* A member without usable data always has an obstacle, so no takeover counts it (S93). */
        assert(c.has_data || c.obstacle[0] != '\0');
        if (c.has_data && (!ret->has_data || takeover_ranks_before(&c, ret)))
            *ret = c;
    }
    return takeover_eligible(ret);
}

bool forecast_promises_takeover(const struct forecast *f, const char *lost_site, struct takeover_candidate *ret)
{
    return forecast_takeover(f, lost_site, ret) && ret->peer.lsn != 0;
}

/* Faults are sent by name, because their bits follow their ranking, which a release may change. */
static const struct fault_name {
    enum unfit fault;
    const char *name;
} fault_names[] = {
    {UNFIT_SUSPECTED, "suspected"},   {UNFIT_DAMAGED, "damaged"},     {UNFIT_LIBRARY, "library"},
    {UNFIT_COLLATION, "collation"},   {UNFIT_DISK_FULL, "disk_full"}, {UNFIT_INCOMPLETE, "incomplete"},
    {UNFIT_TABLESPACE, "tablespace"}, {UNFIT_DATABASE, "database"},   {UNFIT_SESSIONS, "sessions"},
};

static json_t *unfitness_json(unsigned faults)
{
    json_t *names = json_array();

    EACH_OF(fault_names, LENGTH_OF(fault_names), row) {
        if ((faults & row->fault) != 0)
            json_array_append_new(names, json_string(row->name));
        faults &= ~(unsigned)row->fault;
    }
    assert(faults == 0);
    return names;
}

static unsigned unfitness_parse(const struct api_candidate *document)
{
    unsigned faults = 0;

    EACH_OF(fault_names, LENGTH_OF(fault_names), row) {
        if (names_contain(document->faults, document->faults_nr, row->name))
            faults |= row->fault;
    }
    return faults;
}

struct api_candidate takeover_candidate_document(struct json_pool *pool, const struct takeover_candidate *c)
{
    struct api_candidate document = {.present = true,
                                     .name = json_pool_copy(pool, c->peer.name),
                                     .timeline = c->peer.timeline,
                                     .location = c->peer.lsn,
                                     .replayed_location = c->peer.replayed_lsn,
                                     .failover_priority = (uint64_t)c->peer.priority,
                                     .other_site = c->peer.away,
                                     .synchronous = c->peer.in_sync,
                                     .has_data = c->has_data,
                                     .last_primary = c->last_primary,
                                     .promoted_outside = c->promoted_outside,
                                     .obstacle = json_pool_copy(pool, c->obstacle)};

    document.faults = json_pool_texts(pool, json_pool_keep(pool, unfitness_json(c->peer.unfit)), &document.faults_nr);
    return document;
}

void takeover_candidate_parse(const struct api_candidate *document, struct takeover_candidate *ret)
{
    *ret = (struct takeover_candidate){
        .peer = {.timeline = (uint32_t)document->timeline,
                 .lsn = document->location,
                 .replayed_lsn = document->replayed_location,
                 .unfit = unfitness_parse(document),
                 .priority = (int)document->failover_priority,
                 .away = document->other_site,
                 .in_sync = document->synchronous},
        .has_data = document->has_data,
        .last_primary = document->last_primary,
        .promoted_outside = document->promoted_outside,
    };
    snprintf(ret->peer.name, sizeof(ret->peer.name), "%s", document->name);
    snprintf(ret->obstacle, sizeof(ret->obstacle), "%s", document->obstacle);
}
