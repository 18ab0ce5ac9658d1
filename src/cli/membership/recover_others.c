#include "recover.h"

#include "cli/client/foreign.h"

#include <stdlib.h>
#include <string.h>

/* Who belongs to the cluster, and who of them is there. */

enum { ASK_MS = 5000 };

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
        json_t *member;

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
        member = json_pack("{s:s}", "api_url", m != NULL ? m->api_url : "");
        (void)member_base(member, other->base);
        json_decref(member);
    }
}

static void take_position(struct other *other, const char *answer)
{
    json_t *status = json_loads(answer, 0, NULL);
    const json_t *xlog = json_object_get(status, "xlog"), *from = status;
    json_int_t lsn = json_integer_value(json_object_get(xlog, "location"));

    if (lsn == 0)
        lsn = json_integer_value(json_object_get(xlog, "received_location"));
    other->exact = lsn != 0;
    if (lsn == 0) { /* its PostgreSQL does not run */
        from = json_object_get(json_object_get(status, "pgquorum"), "data");
        lsn = json_integer_value(json_object_get(from, "location"));
        other->exact = json_is_true(json_object_get(from, "exact"));
    }
    other->timeline = (uint32_t)json_integer_value(json_object_get(from, "timeline"));
    other->lsn = (uint64_t)lsn;
    other->floor = (uint32_t)member_count(json_object_get(status, "pgquorum"), "timeline_floor");
    other->system_id = strtoull(member_text(status, "database_system_identifier"), NULL, 10);
    from = json_object_get(json_object_get(status, "pgquorum"), "superseded");
    other->superseded_id = strtoull(member_text(from, "system_identifier"), NULL, 10);
    other->superseded_index = member_count(from, "index");
    json_decref(status);
}

/* Not the proxy that its address led to, nor what runs there now. */
static bool is_pgquorum(struct http_call *call)
{
    json_t *document = call->err == 0 ? json_loads(buf_cstr(&call->answer), 0, NULL) : NULL;
    bool is = json_is_array(json_object_get(document, "members")) || json_is_object(json_object_get(document, "pgquorum"));

    json_decref(document);
    return is;
}

/* Somebody who is not understood, or who hangs up (on one without a client certificate, say), is somebody. */
static bool may_be_there(const struct http_call *call)
{
    return call->err == ERR_CONN ? call->connected : call->err != ERR_TIMEOUT;
}

/* Members that joined while this node was away stand in no log of its own; whoever it can reach may know them. Their votes
 * count in a membership that is not this node's, so not here. */
static void others_unknown(struct recover *r, const json_t *document)
{
    const json_t *member;
    size_t i;

    json_array_foreach(json_object_get(document, "members"), i, member)
    {
        const char *name = member_text(member, "name");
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
    char (*urls)[URL_LEN] = calloc(MEMBERS_MAX, sizeof(*urls));
    struct http_call *calls = calloc(MEMBERS_MAX, sizeof(*calls));
    unsigned n = urls == NULL || calls == NULL ? 0 : cluster_addresses(r->cli, urls, MEMBERS_MAX);

    for (unsigned i = 0; i < n; i++) {
        size_t len = strlen(urls[i]);

        snprintf(urls[i] + len, URL_LEN - len, "/cluster");
        calls[i].url = urls[i];
    }
    if (n > 0)
        http_client_run(r->cli->http, calls, n, ASK_MS, NULL, NULL);
    for (unsigned i = 0; i < n; i++) {
        json_t *document = calls[i].err == 0 ? json_loads(buf_cstr(&calls[i].answer), 0, NULL) : NULL;
        const char *scope = json_string_value(json_object_get(document, "scope"));

        urls[i][strlen(urls[i]) - strlen("/cluster")] = '\0';
        if (scope != NULL && strcmp(scope, r->cli->config->scope) == 0 && !foreign_to(r->cli, urls[i], &r->ids))
            others_unknown(r, document);
        json_decref(document);
        http_call_close(&calls[i]);
    }
    free(urls);
    free(calls);
}

/* All at once: /cluster tells of a majority, /patroni of its data. */
void others_ask(struct recover *r)
{
    static const char *const paths[] = {"/cluster", "/patroni"};
    struct http_call *calls = calloc(2 * MEMBERS_MAX, sizeof(*calls));
    char (*urls)[URL_LEN + 16] = calloc(2 * MEMBERS_MAX, sizeof(*urls));

    for (unsigned i = 0; calls != NULL && urls != NULL && i < 2 * r->others_nr; i++) {
        snprintf(urls[i], sizeof(urls[i]), "%s%s", r->others[i / 2].base, paths[i % 2]);
        calls[i].url = urls[i];
    }
    if (calls != NULL && urls != NULL)
        http_client_run(r->cli->http, calls, 2 * r->others_nr, ASK_MS, NULL, NULL);
    for (unsigned i = 0; calls != NULL && i < r->others_nr; i++) {
        struct other *other = &r->others[i];
        json_t *document;

        other->answers = is_pgquorum(&calls[2 * i]) || is_pgquorum(&calls[2 * i + 1]);
        /* Where nobody is known to listen, nobody was asked. */
        if (!other->answers && other->base[0] != '\0' && calls[2 * i].err != 0 && may_be_there(&calls[2 * i]))
            snprintf(other->doubt, sizeof(other->doubt), "%s",
                     calls[2 * i].errmsg[0] != 0 ? calls[2 * i].errmsg : err_text(calls[2 * i].err));
        if (calls[2 * i].err == 0) {
            const char *scope;

            document = json_loads(buf_cstr(&calls[2 * i].answer), 0, NULL);
            scope = json_string_value(json_object_get(document, "scope"));
            other->quorum = json_is_true(json_object_get(document, "quorum"));
            other->blank = json_array_size(json_object_get(document, "voters")) == 0;
            if (scope != NULL && strcmp(scope, r->cli->config->scope) != 0) /* another cluster has its address now */
                other->answers = other->quorum = false;
            json_decref(document);
        }
        if (((other->answers && calls[2 * i].err == 0) || calls[2 * i].err == ERR_AUTH) &&
            foreign_to(r->cli, other->base, &r->ids)) {
            cli_say(r->cli, "Another cluster answers at the address of %s, %s.", other->name, other->base);
            other->answers = other->quorum = false;
            other->doubt[0] = '\0';
        }
        /* Half an answer would read as "no majority" or as "no data". */
        if (other->answers && !(is_pgquorum(&calls[2 * i]) && is_pgquorum(&calls[2 * i + 1])))
            snprintf(other->doubt, sizeof(other->doubt), "it did not answer %s", paths[is_pgquorum(&calls[2 * i])]);
        if (other->answers && calls[2 * i + 1].err == 0)
            take_position(other, buf_cstr(&calls[2 * i + 1].answer));
        http_call_close(&calls[2 * i]);
        http_call_close(&calls[2 * i + 1]);
    }
    free(calls);
    free(urls);
}
