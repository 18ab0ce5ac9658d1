#include "report.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <string.h>

enum { LIVE_MS = 2000 };

static const char *state_name(const struct pooler *p)
{
    static const char *const names[] = {
        [POOLER_ACTIVE] = "active",
        [POOLER_HELD] = "paused_by_operator",
        [POOLER_PREPARING] = "pausing",
        [POOLER_PAUSING] = "pausing",
        [POOLER_PAUSED] = "paused",
        [POOLER_RESUMING] = "resuming",
        [POOLER_WATCHING] = "paused_by_member",
    };

    /* Other agents take "paused_by_member" as proof that this one has recorded the pause, so it is published only
     * then. */
    return names[p->state == POOLER_WATCHING && p->record != RECORD_PAUSE ? POOLER_ACTIVE : p->state];
}

char *report_text(uint64_t request, uint64_t ready, struct driver *const *drivers, unsigned drivers_nr)
{
    json_t *poolers = json_array();
    json_auto_t *report = NULL;

    for (unsigned i = 0; i < drivers_nr; i++) {
        const struct driver *d = drivers[i];
        const char *problem = driver_problem(d);
        bool unknown = d->machine.state == POOLER_ACTIVE && d->problems[PROBLEM_CONSOLE][0] != '\0';

        json_array_append_new(poolers,
                              json_pack("{s:s, s:b, s:s, s:s*, s:o*}", "address", d->address, "remote",
                                        d->machine.remote, "state", unknown ? "unreachable" : state_name(&d->machine),
                                        "error", problem[0] != '\0' ? problem : NULL, "held_databases",
                                        d->held_databases > 0 ? json_integer(d->held_databases) : NULL));
        if (unknown && !d->has_answered && !d->machine.remote && d->context->config->pgbouncer.manage_access)
            json_add_true(json_array_get(poolers, i), "awaited", true);
        if (d->waiting_s > 0)
            json_add(json_array_get(poolers, i), "waiting_seconds", json_integer(d->waiting_s));
        if (!d->machine.remote && d->context->inexact_rule != 0)
            json_add(json_array_get(poolers, i), "inexact_rule", json_integer(d->context->inexact_rule));
        if (!d->machine.remote)
            json_add_text(json_array_get(poolers, i), "pool_mode", d->context->config->pgbouncer.pool_mode);
        json_add_true(json_array_get(poolers, i), "shares_state", d->shares_state);
    }
    report =
        json_pack("{s:I, s:I, s:o}", "request", (json_int_t)request, "ready", (json_int_t)ready, "poolers", poolers);
    return json_dumps(report, JSON_COMPACT);
}

bool report_all_active(const char *text)
{
    json_auto_t *report = text != NULL ? json_loads(text, 0, NULL) : NULL;
    const json_t *poolers = json_object_get(report, "poolers");
    bool active = true;

    for (size_t i = 0; i < json_array_size(poolers); i++)
        active = active && member_is(json_array_get(poolers, i), "state", "active");
    return active;
}

void reports_read(struct reports *r, const struct dcs *dcs, uint64_t now_ms)
{
    r->nr = 0;
    EACH_PEER(dcs, peer) {
        const struct member_status *s = peer->status;

        if (s != NULL && peer->info->connected && now_ms <= peer->status_ms + LIVE_MS)
            r->peers[r->nr++] = (struct peer_report){s, s->pgbouncer ? json_loads(s->pgbouncer, 0, NULL) : NULL};
    }
}

void reports_close(struct reports *r)
{
    while (r->nr > 0)
        json_decref(r->peers[--r->nr].report);
}

const struct peer_report *reports_find(const struct reports *r, const char *name)
{
    return FIRST_OF(r->peers, r->nr, peer, strcmp(peer->status->name, name) == 0);
}

static uint64_t report_id(const struct peer_report *peer, const char *key)
{
    return peer != NULL ? (uint64_t)json_integer_value(json_object_get(peer->report, key)) : 0;
}

uint64_t reports_request(const struct reports *r, const char *holder)
{
    return report_id(reports_find(r, holder), "request");
}

bool reports_ready(const struct reports *r, uint64_t request)
{
    return !ANY_OF(r->peers, r->nr, peer, peer->report != NULL && report_id(peer, "ready") != request);
}

/* NULL if the member does not list this remote pooler. */
static const char *remote_state(const struct peer_report *peer, const char *address)
{
    EACH_ITEM(json_object_get(peer->report, "poolers"), pooler) {
        if (member_flag(pooler, "remote") && member_is(pooler, "address", address))
            return json_string_value(json_object_get(pooler, "state"));
    }
    return NULL;
}

static bool is_claim(const char *state)
{
    return state != NULL &&
           (strcmp(state, "pausing") == 0 || strcmp(state, "paused") == 0 || strcmp(state, "resuming") == 0);
}

bool reports_witnessed(const struct reports *r, const char *address)
{
    for (unsigned i = 0; i < r->nr; i++) {
        const char *state = remote_state(&r->peers[i], address);

        if (state != NULL && strcmp(state, "paused_by_member") != 0 && !is_claim(state))
            return false;
    }
    return true;
}

enum pooler_claim reports_claim(const struct reports *r, const char *address, char claimant[NAME_LEN])
{
    const struct peer_report *former = reports_find(r, claimant);

    for (unsigned i = 0; i < r->nr; i++) {
        if (is_claim(remote_state(&r->peers[i], address))) {
            memcpy(claimant, r->peers[i].status->name, NAME_LEN);
            return CLAIM_LIVE;
        }
    }
    if (claimant[0] != '\0' && (former == NULL || remote_state(former, address) == NULL))
        return CLAIM_LOST;
    claimant[0] = '\0';
    return CLAIM_NONE;
}
