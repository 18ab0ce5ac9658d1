/* GET /clients: each database's commits, and the recent errors of the clients, from all members. What a client has
 * chosen or was told is in an error's "quote", which conceal.c hides from callers without a login. */

#include "http/internal.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <sys/param.h>

static void add_to(json_t *row, const char *key, uint64_t number)
{
    uint64_t sum = member_count(row, key) + number;

    json_add(row, key, json_integer((json_int_t)sum));
}

static json_t *row_of(json_t *databases, const char *name)
{
    EACH_ITEM(databases, row) {
        if (member_is(row, "database", name))
            return row;
    }
    json_array_append_new(
        databases, json_pack("{s:s, s:n, s:n, s:i}", "database", name, "commits", "commits_per_second", "errors", 0));
    return json_array_get(databases, json_array_size(databases) - 1);
}

/* A member lists its most important error first. The lists are interleaved, given the number of members `before`. */
static void add_member(json_t *document, const struct agent_member *m, size_t before)
{
    json_auto_t *published = json_from_text(m->status->applications);
    json_t *databases = json_object_get(document, "databases"), *errors = json_object_get(document, "errors");

    EACH_ITEM(json_object_get(published, "databases"), database) {
        json_t *row = row_of(databases, member_text(database, "database"));

        if (member_count(database, "commits") == 0) /* the server does not tell */
            continue;
        add_to(row, "commits", member_count(database, "commits"));
        add_to(row, "commits_per_second", member_count(database, "commits_per_second"));
    }
    EACH_ITEM_AT(json_object_get(published, "errors"), rank, error) {
        if (json_given(error, "database") != NULL)
            add_to(row_of(databases, member_text(error, "database")), "errors", member_count(error, "count"));
        json_add_text(error, "member", m->name);
        json_array_insert(errors, MIN(rank * (before + 1), json_array_size(errors)), error);
    }
    json_add_text(json_object_get(document, "unwatched"), m->name, member_text(published, "unwatched"));
}

/* With ?login=true, a caller without a login is refused, so that a browser asks for the password. */
void api_clients(struct http_request *r)
{
    struct agent_member members[MEMBERS_MAX];
    unsigned n = agent_members(r->http->agent, members, MEMBERS_MAX);
    json_t *document;

    if (query_flag(r->query, "login") && !access_check(r->http->access, r, true))
        return;
    document = json_pack("{s:[], s:[], s:{}}", "databases", "errors", "unwatched");
    EACH_OF(members, n, m) {
        if (m->status != NULL && !m->absent)
            add_member(document, m, (size_t)(m - members));
    }
    reply_json(r, 200, "Cache-Control: no-store\r\n", document);
}
