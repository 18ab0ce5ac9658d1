/* GET and POST /reserve: show or release the disk space that this member holds back for a full disk (reserve.h). These
 * routes need neither Raft nor PostgreSQL. */

#include "http/internal.h"

#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/reserve.h"
#include "pgquorum/base/json.h"

struct api_reserve reserve_document(const struct reserve_status *reserve)
{
    return (struct api_reserve){.present = true,
                                .state = reserve_phase_name(reserve->phase),
                                .held_bytes = reserve->held,
                                .wanted_bytes = reserve->wanted,
                                .fits = reserve->fits,
                                .unguarded = reserve->unguarded,
                                .error = reserve->error};
}

void api_reserve(struct http_request *r)
{
    struct api_reserve reserve = reserve_document(&agent_self(r->http->agent)->reserve);

    reply_json(r, 200, NULL, api_reserve_json(&reserve));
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
