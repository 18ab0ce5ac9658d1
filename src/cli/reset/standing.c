/* Finds out whether a cluster still counts on this host, because a reset must not take away a vote or data that is
 * needed. We read the local Raft directory, and ask the members for a state that a majority confirms. */

#include "reset.h"

#include "cli/client/local.h"
#include "cli/client/request.h"
#include "cli/internal.h"
#include "cli/setup/account.h"
#include "os/fs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/http/http_client.h"
#include "pgquorum/raft/recovery.h"
#include "pgquorum/raft/state.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define CONSISTENT_STATE "/state?consistent=true"

enum { ASKED_MAX = 2 * MEMBERS_MAX };

struct inquiry {
    const struct setup *s;
    char incarnation[24]; /* of the Raft directory; "" if that is lost */
    json_t *known;        /* the state in the Raft directory, as /state shows one */
    char bases[ASKED_MAX][URL_LEN], urls[ASKED_MAX][URL_LEN + sizeof(CONSISTENT_STATE)];
    struct http_call calls[ASKED_MAX];
    unsigned nr;
    enum standing standing;
    const char *informant; /* the base that answered */
    char node_id[24];      /* this node's, if it is known */
};

/* An incarnation is random, so only this node's own cluster has a record with it. */
static bool is_own_record(const struct inquiry *inquiry, const json_t *record)
{
    return inquiry->incarnation[0] == '\0' || member_is(record, "incarnation", inquiry->incarnation);
}

/* Whether `state` is that of our own cluster, because it has a member that we know. This is needed after `recover`,
 * which keeps no record of the lost members. */
static bool shares_a_member(const struct inquiry *inquiry, const json_t *state)
{
    EACH_PAIR(inquiry->known, key, record) {
        if (strncmp(key, "members/", strlen("members/")) == 0 &&
            member_is(record, "incarnation", member_text(json_object_get(state, key), "incarnation")))
            return true;
    }
    return false;
}

static enum standing standing_in(struct inquiry *inquiry, const json_t *state)
{
    const char *name = inquiry->s->name;
    char key[sizeof("members/") + NAME_LEN];
    bool removed = inquiry->incarnation[0] != '\0' && shares_a_member(inquiry, state);
    const json_t *record;

    snprintf(key, sizeof(key), "members/%s", name);
    record = json_object_get(state, key);
    if (record != NULL && is_own_record(inquiry, record))
        return member_is(state, "leader", name) ? STANDING_LEADER : STANDING_MEMBER;
    EACH_ITEM(json_object_get(state, "removed"), former) {
        if (!member_is(former, "name", name) || !is_own_record(inquiry, former))
            continue;
        snprintf(inquiry->node_id, sizeof(inquiry->node_id), "%s", member_text(former, "node_id"));
        removed = true;
    }
    return removed ? STANDING_REMOVED : STANDING_UNKNOWN;
}

static bool answered_cb(void *ctx, struct http_call *call)
{
    json_auto_t *state = call->err == 0 && call->status == 200 ? json_loads(buf_cstr(&call->answer), 0, NULL) : NULL;
    struct inquiry *inquiry = ctx;

    inquiry->standing = standing_in(inquiry, state);
    inquiry->informant = inquiry->bases[call - inquiry->calls];
    return inquiry->standing != STANDING_UNKNOWN;
}

/* A removal deletes the member's record first, and its vote some time later. In between, the member is leaving. */
static enum standing standing_of_removed(const struct inquiry *inquiry, const struct cli *cli)
{
    json_auto_t *raft = cli_get_json(cli, inquiry->informant, "/raft");
    const json_t *servers = json_object_get(raft, "servers");
    enum standing standing = servers != NULL ? STANDING_REMOVED : STANDING_UNKNOWN;

    EACH_ITEM(servers, server) {
        if (member_is(server, "id", inquiry->node_id))
            standing = STANDING_LEAVING;
    }
    return standing;
}

/* The first host's configuration file names no other member, but its Raft directory does. */
static void add_members(struct inquiry *inquiry, const struct state *state)
{
    for (unsigned i = 0; i < state->members_nr && inquiry->nr < ASKED_MAX; i++) {
        bool is_new = api_url_base(state->members[i].api_url, inquiry->bases[inquiry->nr]);

        for (unsigned k = 0; is_new && k < inquiry->nr; k++)
            is_new = strcmp(inquiry->bases[k], inquiry->bases[inquiry->nr]) != 0;
        inquiry->nr += is_new;
    }
}

/* Asks all of `bases` for the state. Afterwards `bases` has only the members whose certificate was not trusted, with
 * plain HTTP addresses for a second attempt. */
static enum standing ask(struct inquiry *inquiry, const struct cli *cli)
{
    unsigned asked = inquiry->nr;
    enum standing standing;

    for (unsigned i = 0; i < asked; i++) {
        snprintf(inquiry->urls[i], sizeof(inquiry->urls[i]), "%.*s" CONSISTENT_STATE, URL_LEN - 1, inquiry->bases[i]);
        inquiry->calls[i] = (struct http_call){.url = inquiry->urls[i]};
    }
    request_run(cli, inquiry->calls, asked, CLI_CALL_MS, answered_cb, inquiry);
    standing = inquiry->standing == STANDING_REMOVED ? standing_of_removed(inquiry, cli) : inquiry->standing;
    inquiry->nr = 0;
    for (unsigned i = 0; i < asked; i++) {
        const char *address = strstr(inquiry->calls[i].url, "://");

        if (inquiry->calls[i].err == ERR_AUTH) {
            snprintf(inquiry->bases[inquiry->nr++], URL_LEN, "http%.*s",
                     (int)(strlen(address) - strlen(CONSISTENT_STATE)), address);
        }
        http_call_close(&inquiry->calls[i]);
    }
    return standing;
}

/* A rotation since the removal may have replaced the certificate authority that this host trusts. We then ask again
 * over plain HTTP, without the password, and recognize our cluster by the random incarnation. */
static enum standing ask_members(const struct setup *s, const struct identity *identity, const struct state *state)
{
    json_auto_t *known = state_json(state, NULL);
    struct inquiry inquiry = {.s = s, .known = known, .standing = STANDING_UNKNOWN};
    struct cli anonymous = *s->cli;
    enum standing standing;

    if (identity->joined) {
        snprintf(inquiry.incarnation, sizeof(inquiry.incarnation), "%" PRIu64, identity->incarnation);
        snprintf(inquiry.node_id, sizeof(inquiry.node_id), "%" PRIu64, identity->id);
    }
    inquiry.nr = cluster_addresses(s->cli, inquiry.bases, MEMBERS_MAX);
    add_members(&inquiry, state);
    standing = ask(&inquiry, s->cli);
    if (standing != STANDING_UNKNOWN || inquiry.nr == 0 || !identity->joined ||
        http_client_new(&(struct http_client_config){0}, &anonymous.http, (char[ERRMSG_LEN]){0}) != 0)
        return standing;
    standing = ask(&inquiry, &anonymous);
    http_client_free(anonymous.http);
    return standing;
}

/* Without its Raft directory, a member may still have commits that no other has. */
static bool has_members_data(const struct setup *s)
{
    return !s->witness && has_file(s->data_dir, KEPT_MEMBERS_FILE);
}

static enum standing find_standing(const struct setup *s)
{
    struct identity identity;
    struct replay replay;
    bool intact = local_replay(s->cli, &identity, &replay);
    const struct engine_configuration *servers = &replay.configuration;
    enum standing standing;

    if (intact && servers->n == 1 && servers->servers[0].id == identity.id && replay.state.members_nr <= 1)
        standing = STANDING_ALONE;
    else if (!identity.joined && !has_members_data(s))
        standing = STANDING_NEW;
    else
        standing = ask_members(s, &identity, &replay.state);
    replay_close(&replay);
    return standing;
}

enum standing reset_standing(const struct setup *s)
{
    account_auto scope = {0};

    return account_enter(s, &scope) ? find_standing(s) : STANDING_UNKNOWN;
}
