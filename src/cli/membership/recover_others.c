#include "pgquorum/api/explanation.h"
#include "recover.h"

#include "cli/client/foreign.h"
#include "cli/wait.h"
#include "pgquorum/raft/sites.h"

#include <stdlib.h>
#include <string.h>

/* Who belongs to the cluster, and who of them is there. */

enum { ASK_MS = 5000,
       POLL_MS = 200,
       READ_MS = 60000 };

/* One that was about to be taken in under a new id has its record there, and the same address. */
static const struct state_member *member_of(const struct state *state, const struct engine_server *server)
{
    const struct state_member *m = state_find_member_id(state, server->id);

    return m != NULL ? m : state_find_member_address(state, server->address);
}

void others_list(struct recover *r)
{
    const struct state *state = &r->replay->state;
    const struct engine_configuration *c = &r->replay->configuration;

    r->ids = cluster_ids_of_replay(&r->from, r->replay);
    for (unsigned i = 0; i < c->n; i++) {
        const struct state_member *m = member_of(state, &c->servers[i]);
        struct other *other = &r->others[r->others_nr];

        r->voters_nr += c->servers[i].role == ENGINE_VOTER;
        if (c->servers[i].id == r->self.node_id ||
            (r->restoring && m != NULL && strcmp(m->name, r->cli->config->name) == 0)) {
            r->votes = c->servers[i].role == ENGINE_VOTER;
            continue; /* this node, also as the backup knew it */
        }
        r->others_nr++;
        other->voter = c->servers[i].role == ENGINE_VOTER;
        /* One that died before it wrote a record has its address only. */
        snprintf(other->name, sizeof(other->name), "%.63s", m != NULL ? m->name : c->servers[i].address);
        (void)api_url_base(m != NULL ? m->api_url : "", other->base);
    }
}

/* For a member that has not reported the end of its WAL: it is still reading, or has other data. */
static void take_position(struct other *other, const struct api_status *status)
{
    const struct api_xlog *xlog = &status->xlog;
    const struct api_data *data = &status->pgquorum.data;
    struct ha_peer *p = &other->candidate.peer;

    p->lsn = (uint64_t)(xlog->location.value != 0 ? xlog->location.value : xlog->received_location.value);
    if (p->lsn < (uint64_t)xlog->replayed_location.value) /* from its own pg_wal, or the archive */
        p->lsn = (uint64_t)xlog->replayed_location.value;
    p->timeline = (uint32_t)status->timeline;
    other->exact = p->lsn != 0;
    if (p->lsn == 0) { /* its PostgreSQL does not run */
        other->exact = data->wal_end.location != 0;
        p->lsn = other->exact ? data->wal_end.location : data->location;
        p->timeline = (uint32_t)(other->exact ? data->wal_end.timeline : data->timeline);
    }
}

static void guess_candidate(const struct recover *r, struct other *other, const struct api_status *status)
{
    const struct state *state = &r->replay->state;
    struct takeover_candidate *c = &other->candidate;

    memcpy(c->peer.name, other->name, NAME_LEN);
    c->peer.away = sites_differ(site_of(state, other->name), sites_home(state));
    c->has_data = c->peer.lsn != 0;
    c->last_primary = strcmp(other->name, state->lock.holder) == 0;
    if (status->tags.nofailover)
        snprintf(c->obstacle, sizeof(c->obstacle), "%s", obstacle_text(OBSTACLE_NOFAILOVER));
    snprintf(other->last_commit, NAME_LEN, "%s", status->xlog.replayed_timestamp);
}

static void take_candidate(const struct recover *r, struct other *other, const struct api_status *status,
                           const struct api_takeover *takeover)
{
    snprintf(other->last_commit, NAME_LEN, "%s", takeover->last_commit);
    snprintf(other->last_primary, NAME_LEN, "%s", takeover->last_primary);
    snprintf(other->needs_recover, NAME_LEN, "%s", takeover->needs_recover);
    other->inspecting = takeover->inspecting;
    takeover_candidate_parse(&takeover->self, &other->candidate);
    other->exact = other->candidate.peer.lsn != 0;
    if (!other->exact)
        take_position(other, status);
    if (!takeover->self.present) /* its Raft directory is new */
        guess_candidate(r, other, status);
}

static void take_status(struct other *other, const struct api_status *status)
{
    snprintf(other->version, NAME_LEN, "%s", status->pgquorum.version);
    other->writable = status->role == API_PRIMARY;
    other->follows = status->xlog.present && !status->tags.nostream;
    other->contact_s = status->dcs_last_seen;
    other->floor = (uint32_t)status->pgquorum.timeline_floor;
    other->system_id = status->database_system_identifier;
    other->superseded_id = status->pgquorum.superseded.system_identifier;
    other->superseded_index = status->pgquorum.superseded.index;
}

static json_t *answer_of(struct http_call *call)
{
    return call->err == 0 ? json_loads(buf_cstr(&call->answer), 0, NULL) : NULL;
}

/* Somebody who is not understood, or who hangs up (on one without a client certificate, say), is somebody. */
static bool may_be_there(const struct http_call *call)
{
    return call->err == ERR_CONN ? call->connected : call->err != ERR_TIMEOUT;
}

/* Members that joined while this node was away stand in no log of its own; whoever it can reach may know them. Their votes
 * count in a membership that is not this node's, so not here. */
static void others_unknown(struct recover *r, const struct api_cluster *cluster)
{
    EACH_OF(cluster->members, cluster->members_nr, member) {
        const char *name = member->name;
        bool known = strcmp(name, r->cli->config->name) == 0;

        for (unsigned k = 0; k < r->others_nr; k++)
            known = known || strcmp(r->others[k].name, name) == 0;
        if (known || r->others_nr == MEMBERS_MAX)
            continue;
        snprintf(r->others[r->others_nr].name, sizeof(r->others[0].name), "%.63s", name);
        (void)member_base(member, r->others[r->others_nr].base);
        r->others_nr++;
    }
}

void others_find(struct recover *r)
{
    char bases[MEMBERS_MAX][URL_LEN], urls[MEMBERS_MAX][URL_LEN + 16];
    struct http_call calls[MEMBERS_MAX];
    unsigned n = cluster_addresses(r->cli, bases, MEMBERS_MAX);

    for (unsigned i = 0; i < n; i++) {
        snprintf(urls[i], sizeof(urls[i]), "%.*s/cluster", URL_LEN, bases[i]);
        calls[i] = (struct http_call){.url = urls[i]};
    }
    if (n > 0)
        http_client_run(r->cli->http, calls, n, ASK_MS, NULL, NULL);
    for (unsigned i = 0; i < n; i++) {
        document_auto struct api_cluster cluster = api_cluster_take(answer_of(&calls[i]));

        if (same_text(cluster.scope, r->cli->config->scope) && !foreign_to(r->cli, bases[i], &r->ids))
            others_unknown(r, &cluster);
        http_call_close(&calls[i]);
    }
}

/* /cluster tells of a majority, /patroni of its data, and /explain of its rank. */
static const char *const paths[] = {"/cluster", "/patroni", "/explain"};
enum { PATHS = sizeof(paths) / sizeof(paths[0]) };

static void take_answers(struct recover *r, struct other *other, struct http_call calls[PATHS])
{
    document_auto struct api_cluster cluster = api_cluster_take(answer_of(&calls[0]));
    document_auto struct api_status status = api_status_take(answer_of(&calls[1]));
    document_auto struct api_explanation explained = api_explanation_take(answer_of(&calls[2]));
    /* These are of pgquorum: not of a proxy that the address led to, nor of what runs there now. */
    bool has_cluster = cluster.members != NULL, has_status = status.pgquorum.present;
    int err = calls[0].err;

    other->answers = has_cluster || has_status;
    /* Where nobody is known to listen, nobody was asked. */
    if (!other->answers && other->base[0] != '\0' && err != 0 && may_be_there(&calls[0]))
        errmsg_set(other->doubt, "%s", calls[0].errmsg[0] != 0 ? calls[0].errmsg : err_text(err));
    other->quorum = cluster.quorum.value;
    other->blank = err == 0 && cluster.voters_nr == 0;
    /* Another cluster has its address now. */
    if (cluster.scope[0] != '\0' && strcmp(cluster.scope, r->cli->config->scope) != 0)
        other->answers = other->quorum = false;
    if (((other->answers && err == 0) || err == ERR_AUTH) && foreign_to(r->cli, other->base, &r->ids)) {
        cli_say(r->cli, "Another cluster answers at the address of %s, %s.", other->name, other->base);
        other->answers = other->quorum = false;
        other->doubt[0] = '\0';
    }
    /* Half an answer would read as "no majority" or as "no data". */
    if (other->answers && !(has_cluster && has_status))
        errmsg_set(other->doubt, "it did not answer %s", paths[has_cluster]);
    else if (other->answers && explained.members == NULL)
        errmsg_set(other->doubt, "it did not answer %s", paths[2]);
    if (other->answers && has_status) {
        take_status(other, &status);
        take_candidate(r, other, &status, &explained.takeover);
    }
}

void others_ask(struct recover *r)
{
    struct http_call calls[PATHS * MEMBERS_MAX];
    char urls[PATHS * MEMBERS_MAX][URL_LEN + 16];

    for (unsigned i = 0; i < PATHS * r->others_nr; i++) {
        snprintf(urls[i], sizeof(urls[i]), "%s%s", r->others[i / PATHS].base, paths[i % PATHS]);
        calls[i] = (struct http_call){.url = urls[i]};
    }
    http_client_run(r->cli->http, calls, PATHS * r->others_nr, ASK_MS, NULL, NULL);
    for (unsigned i = 0; i < r->others_nr; i++)
        take_answers(r, &r->others[i], &calls[PATHS * i]);
    for (unsigned i = 0; i < PATHS * r->others_nr; i++)
        http_call_close(&calls[i]);
}

static bool is_reading_wal(const struct recover *r)
{
    if (ANY_OF(r->others, r->others_nr, other, other->quorum))
        return false;
    return ANY_OF(r->others, r->others_nr, other,
                  other->answers && (other->inspecting || (other->candidate.has_data && !other->exact)));
}

void others_ask_positions(struct recover *r)
{
    struct wait wait = wait_begin(r->cli, "the members to read their WAL", READ_MS, POLL_MS);

    do {
        others_ask(r);
    } while (is_reading_wal(r) && wait_again(&wait));
}

void others_disregard_emptied(struct recover *r)
{
    for (struct other *other = r->others; other < r->others + r->others_nr; other++) {
        other->emptied = other->answers && other->blank && other->candidate.peer.lsn == 0 && other->system_id == 0 &&
                         other->doubt[0] == '\0';
        if (other->emptied)
            other->answers = other->blank = false;
    }
}
