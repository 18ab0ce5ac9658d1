/* Makes the survivors of a lost majority agree on the one member that takes over.
 *
 * POST /takeover {"member", "generation"}: `pgquorum takeover` sends this to every survivor, and last to the member.
 * With "dry_run" it only learns of a refusal.
 *
 * A node that has agreed to one member refuses any other for a while. Each of two commands asks the other's
 * choice before its own, so at most one of them gets through (S87). */

#include "http/internal.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/takeover_forecast.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/raft/dcs.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { AGREED_MS = 60000 }; /* longer than a command needs to ask all survivors */

/* Returns why the members' state forbids this takeover, or NULL. The text is in `room`, or is a constant. */
static const char *forecast_refusal(struct http *h, const char *member, char room[REASON_LEN])
{
    struct forecast *f = forecast_new(h->agent);
    const struct forecast_member *self;
    struct takeover_candidate c = {0};

    if (f == NULL)
        return err_text(ERR_NOMEM);
    self = FIRST_OF(f->members, f->members_nr, m, m->shown.self);
    if (self != NULL && strcmp(member, self->shown.name) == 0)
        takeover_candidate_of(f, self, &c);
    if (self == NULL && strcmp(member, h->config->name) == 0)
        snprintf(room, REASON_LEN, "it has not finished joining: use `recover`");
    else if (f->needs_recover != NULL)
        snprintf(room, REASON_LEN, "%s, use `recover`", f->needs_recover);
    else
        memcpy(room, c.obstacle, REASON_LEN);
    free(f);
    return room[0] != '\0' ? room : NULL;
}

static const char *refusal(struct http *h, const char *member, uint64_t generation, char room[REASON_LEN])
{
    const struct dcs *d = agent_dcs(h->agent);

    if (!dcs_ready(d) || generation != dcs_identity(d)->generation)
        return "it is not a member, or the cluster was taken over or recovered already";
    if (agent_quorum(h->agent))
        return "it has a majority";
    if (http_now(h) < h->takeover.until_ms && strcmp(member, h->takeover.member) != 0)
        return "another takeover has just chosen another member. If that one does not lead in a minute, try again";
    return forecast_refusal(h, member, room);
}

void api_takeover(struct http_request *r)
{
    struct http *h = r->http;
    json_auto_t *body = json_body(r, false);
    const char *member, *why;
    char room[REASON_LEN];
    json_int_t generation;
    int dry_run = false;

    if (body == NULL)
        return;
    if (json_unpack(body, "{s:s, s:I, s?b !}", "member", &member, "generation", &generation, "dry_run", &dry_run) !=
        0) {
        reply_text(r, 400, "expected {\"member\": ..., \"generation\": ...}");
        return;
    }
    why = refusal(h, member, (uint64_t)generation, room);
    if (why != NULL) {
        reply_text(r, 409, why);
    } else if (dry_run) {
        reply_text(r, 202, "it would agree");
    } else {
        snprintf(h->takeover.member, sizeof(h->takeover.member), "%s", member);
        h->takeover.until_ms = http_now(h) + AGREED_MS;
        if (strcmp(member, h->config->name) == 0 && h->take_over != NULL)
            h->take_over(h->ctx);
        reply_text(r, 202, "agreed");
    }
}
