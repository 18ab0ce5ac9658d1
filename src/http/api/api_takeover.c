/* POST /takeover {"member", "generation"}: `pgquorum takeover` sends this to every survivor, and last to the member.
 * With "dry_run" it only learns of a refusal.
 *
 * S87. A node that has agreed to one member refuses any other for a while. Each of two commands asks the other's
 * choice before its own, so at most one of them gets through. */

#include "http/internal.h"
#include "pgquorum/sites.h"

#include <string.h>

enum { AGREED_MS = 60000 }; /* longer than a command needs to ask all survivors */

static const char *refusal(struct http *h, const char *member, uint64_t generation)
{
    const struct dcs *d = agent_dcs(h->agent);
    const struct state *s = dcs_known_state(d);

    if (!dcs_ready(d) || generation != dcs_identity(d)->generation)
        return "it is not a member, or the cluster was taken over or recovered already";
    if (agent_quorum(h->agent))
        return "it has a majority";
    if (http_now(h) < h->takeover.until_ms && strcmp(member, h->takeover.member) != 0)
        return "another takeover has just chosen another member. If that one does not lead in a minute, try again";
    if (!sites_usable(s, agent_dynconf(h->agent)) || s->transition.phase != TRANSITION_NONE)
        return "during a restore or upgrade, in a standby cluster, or with members before 0.4.0, use `recover`";
    if (strcmp(member, h->config->name) == 0 &&
        (h->config->tags.nofailover || agent_facts(h->agent)->data != PG_DATA_USED))
        return "it has no usable data, or may not become the primary";
    return NULL;
}

void api_takeover(struct http_request *r)
{
    struct http *h = r->http;
    json_auto_t *body = json_body(r, false);
    const char *member, *why;
    json_int_t generation;
    int dry_run = false;

    if (body == NULL)
        return;
    if (json_unpack(body, "{s:s, s:I, s?b !}", "member", &member, "generation", &generation,
                    "dry_run", &dry_run) != 0) {
        reply_text(r, 400, "expected {\"member\": ..., \"generation\": ...}");
    } else if ((why = refusal(h, member, (uint64_t)generation)) != NULL) {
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
