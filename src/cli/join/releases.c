/* Refuses to join a cluster that has a member of too old a release (release.h). */
#include "joiner.h"

#include "cli/client/old_release.h"
#include "cli/internal.h"
#include "cli/setup/setup.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/release.h"
#include "pgquorum/http/http_client.h"

#include <stdio.h>

/* A new reference, or NULL. This host does not have the cluster's authority yet, so it cannot verify the member's
 * certificate. That does no harm: the request has no secret, and the answer can only cause a refusal. */
static json_t *read_state(const struct join_member *member)
{
    char base[URL_LEN], url[URL_LEN + sizeof("/state")], errmsg[ERRMSG_LEN];
    struct http_client *client;
    call_auto call = {.url = url};

    if (!api_url_base(member->api_url, base) ||
        http_client_new(&(struct http_client_config){.insecure = true}, &client, errmsg) != 0)
        return NULL;
    snprintf(url, sizeof(url), "%s/state", base);
    http_client_run(client, &call, 1, CLI_PATIENT_MS, NULL, NULL);
    http_client_free(client);
    return call.err == 0 && call.status == 200 ? json_from_text(buf_cstr(&call.answer)) : NULL;
}

int join_check_releases(struct joiner *joiner)
{
    const struct join_request *request = &joiner->request;
    json_auto_t *state = NULL;
    char errmsg[ERRMSG_LEN];

    /* An upgraded member has no old peer. One of the previous release may have, which only the members' records
     * show. */
    if (release_is_upgraded(member_text(joiner->facts, "release")))
        return 0;
    EACH_OF(joiner->roster.members, joiner->roster.members_nr, member) {
        if (state == NULL && member->running)
            state = read_state(member);
    }
    if (state == NULL) {
        setup_warn(&joiner->setup, "no member answers GET /state, so their releases were not checked. This host can "
                                   "join only if all of them run pgquorum " PREVIOUS_RELEASE " or later");
    }
    EACH_OF(joiner->roster.members, joiner->roster.members_nr, member) {
        const char *name = member->name;
        bool is_replaced = same_text(name, request->name) || same_text(name, request->replaces);

        if (!is_replaced && recorded_release_refused(state, name, errmsg))
            return setup_fail(&joiner->setup, JOIN_CHECK_FAILED, "%s", errmsg);
    }
    return 0;
}
