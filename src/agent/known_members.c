#include "pgquorum/agent/known_members.h"
#include "pgquorum/base/json.h"

#include <jansson.h>
#include <string.h>

char *known_members_text(const struct state *s, const char *scope, const char *namespace_)
{
    json_t *members = json_object();
    json_auto_t *all = NULL;

    EACH_OF(s->members, s->members_nr, m) {
        if (m->role == MEMBER_VOTER || m->role == MEMBER_WITNESS)
            json_object_set_new(members, m->name, json_string(m->raft_addr));
    }
    all = json_pack("{s:s, s:s, s:o}", "scope", scope, "namespace", namespace_, "members", members);
    return json_dumps(all, JSON_INDENT(1));
}

unsigned known_members_read(const char *path, const char *scope, const char *namespace_, const char *name,
                            char ret[VOTERS_MAX][ADDR_LEN])
{
    json_auto_t *all = json_load_file(path, 0, NULL);
    unsigned n = 0;

    if (member_is(all, "scope", scope) && member_is(all, "namespace", namespace_)) {
        EACH_PAIR(json_object_get(all, "members"), other, address) {
            size_t len = json_string_length(address);

            if (n < VOTERS_MAX && strcmp(other, name) != 0 && len > 0 && len < ADDR_LEN)
                memcpy(ret[n++], json_string_value(address), len + 1);
        }
    }
    return n;
}

bool known_members_lists(const char *path, const char *scope, const char *namespace_, const char *name,
                         const char *address)
{
    json_auto_t *all = json_load_file(path, 0, NULL);

    return member_is(all, "scope", scope) && member_is(all, "namespace", namespace_) &&
           member_is(json_object_get(all, "members"), name, address);
}
