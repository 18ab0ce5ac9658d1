/* GET and POST /reserve: show or release the disk space that this member holds back for a full disk (reserve.h). These
 * routes need neither Raft nor PostgreSQL. */

#include "http/internal.h"

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/reserve.h"
#include "pgquorum/base/json.h"

json_t *reserve_document(const struct reserve_status *reserve)
{
    json_t *document =
        json_pack("{s:s, s:I, s:I, s:b}", "state", reserve_phase_name(reserve->phase), "held_bytes",
                  (json_int_t)reserve->held, "wanted_bytes", (json_int_t)reserve->wanted, "fits", reserve->fits);

    json_add_true(document, "unguarded", reserve->unguarded);
    json_add_text(document, "error", reserve->error);
    return document;
}

void api_reserve(struct http_request *r)
{
    reply_json(r, 200, NULL, reserve_document(&agent_self(r->http->agent)->reserve));
}

void api_change_reserve(struct http_request *r)
{
    struct http *h = r->http;
    json_auto_t *body = json_body(r, false);
    bool release = member_is(body, "action", "release");

    if (body == NULL)
        return;
    if (!release && !member_is(body, "action", "admit")) {
        reply_text(r, 400, "action must be release or admit");
    } else if (h->pg == NULL || h->request_reserve == NULL) {
        reply_text(r, 404, "this member has no PostgreSQL");
    } else {
        h->request_reserve(h->ctx, release);
        reply_text(r, 202, "accepted");
    }
}
