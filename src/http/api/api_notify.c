/* GET /notify: the state of each member's deliveries (notify.h). POST /notify: this member tests a channel. */

#include "http/internal.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/findings/notify.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/raft/status.h"

/* The members that answer, and do not have this secret on their disk yet. */
static json_t *members_without(const struct agent *agent, const char *id)
{
    json_t *names = json_array();

    EACH_AGENT_MEMBER(agent, m) {
        if (!m->absent && !member_status_has_secret(m->status, id))
            json_array_append_new(names, json_string(m->name));
    }
    return names;
}

void api_notify(struct http_request *r)
{
    char id[SECRET_ID_LEN];
    json_t *reports;

    if (query_get(r->query, "lacking", id, sizeof(id))) {
        reply_json(r, 200, NULL, members_without(r->http->agent, id));
        return;
    }
    reports = json_object();
    EACH_AGENT_MEMBER(r->http->agent, m)
        json_add(reports, m->name, m->status != NULL ? json_from_text(m->status->notify) : NULL);
    reply_json(r, 200, NULL, reports);
}

void api_test_notify(struct http_request *r)
{
    char name[NAME_LEN];
    enum channel_kind kind = query_get(r->query, "channel", name, sizeof(name)) ? channel_named(name) : CHANNELS;

    if (r->via != HTTP_VIA_SOCKET) {
        reply_text(r, 403, "a test message is sent on a member: run the command there as root");
    } else if (kind == CHANNELS) {
        reply_text(r, 400, "expected ?channel=url, mail, command or heartbeat");
    } else {
        struct notify_test *test = &r->http->notify_tests[kind];

        test->id = http_now(r->http);
        if (!query_get(r->query, "candidate", test->candidate, sizeof(test->candidate)))
            test->candidate[0] = 0;
        http_watch_soon(r->http);
        reply_json(r, 200, NULL, json_pack("{s:I, s:s}", "test", (json_int_t)test->id, "candidate", test->candidate));
    }
}
