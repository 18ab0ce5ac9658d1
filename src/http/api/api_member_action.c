/* POST /members/NAME/ACTION: a restart, reload or reinitialization of any member, through any node. */
#include "http/internal.h"
#include "http/relay/relay.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/state.h"

#include <string.h>

static const struct action {
    const char *name; /* with the slash before it */
    void (*handle)(struct http_request *r);
} actions[] = {{"/restart", api_restart}, {"/reload", api_reload}, {"/reinitialize", api_reinitialize}};

void api_member_action(struct http_request *r)
{
    const char *from = strchr(r->path + strspn(r->path, "/"), '/'), *to = strrchr(r->path, '/');
    const struct action *action = from != NULL && to > from ? FIND_NAMED(actions, LENGTH_OF(actions), to) : NULL;
    const struct state_member *member;
    char name[NAME_LEN + 1]; /* a name that was cut matches no member */

    if (action == NULL) {
        reply_text(r, 404, "the path must be /members/NAME/restart, reload or reinitialize");
        return;
    }
    query_decode(from + 1, (size_t)(to - from - 1), name, sizeof(name));
    member = state_find_member(agent_state(r->http->agent), name);
    if (strcmp(name, r->http->config->name) == 0) {
        action->handle(r);
    } else if (member == NULL) {
        reply_text(r, 404, "the cluster has no member of that name");
    } else if (r->via == HTTP_VIA_NETWORK && r->http->config->restapi.username == NULL) {
        reply_textf(r, 403, "Access is denied: forwarding needs restapi.authentication. Send the request to %s itself",
                    member->name);
    } else {
        relay_send(r, member, action->name);
    }
}
