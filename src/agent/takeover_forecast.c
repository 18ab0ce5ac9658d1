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

static unsigned unfitness_parse(const json_t *names)
{
    unsigned faults = 0;

    EACH_OF(fault_names, LENGTH_OF(fault_names), row) {
        if (json_has_text(names, row->name))
            faults |= row->fault;
    }
    return faults;
}

json_t *takeover_candidate_json(const struct takeover_candidate *c)
{
    json_t *object = json_object();

    json_add_text(object, "name", c->peer.name);
    json_add(object, "timeline", json_integer((json_int_t)c->peer.timeline));
    json_add(object, "location", json_integer((json_int_t)c->peer.lsn));
    json_add(object, "replayed_location", json_integer((json_int_t)c->peer.replayed_lsn));
    json_add(object, "faults", unfitness_json(c->peer.unfit));
    json_add(object, "failover_priority", json_integer(c->peer.priority));
    json_add_true(object, "other_site", c->peer.away);
    json_add_true(object, "synchronous", c->peer.in_sync);
    json_add_true(object, "has_data", c->has_data);
    json_add_true(object, "last_primary", c->last_primary);
    json_add_true(object, "promoted_outside", c->promoted_outside);
    json_add_text(object, "obstacle", c->obstacle);
    return object;
}

void takeover_candidate_parse(const json_t *object, struct takeover_candidate *ret)
{
    *ret = (struct takeover_candidate){
        .peer = {.timeline = (uint32_t)member_count(object, "timeline"),
                 .lsn = member_count(object, "location"),
                 .replayed_lsn = member_count(object, "replayed_location"),
                 .unfit = unfitness_parse(json_object_get(object, "faults")),
                 .priority = (int)member_count(object, "failover_priority"),
                 .away = member_flag(object, "other_site"),
                 .in_sync = member_flag(object, "synchronous")},
        .has_data = member_flag(object, "has_data"),
        .last_primary = member_flag(object, "last_primary"),
        .promoted_outside = member_flag(object, "promoted_outside"),
    };
    snprintf(ret->peer.name, sizeof(ret->peer.name), "%s", member_text(object, "name"));
    snprintf(ret->obstacle, sizeof(ret->obstacle), "%s", member_text(object, "obstacle"));
}
