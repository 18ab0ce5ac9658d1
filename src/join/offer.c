/* Builds the "offer": the settings and secrets that a member sends to a joining host whose token was accepted. */
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/cluster_description.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/join/join_protocol.h"

#include <assert.h>
#include <string.h>
#include <time.h>

json_t *join_offer_load(const struct config *config)
{
    return json_pack("{s:o*, s:o*}", "witness", cluster_description(config, true), "database",
                     config->witness ? NULL : cluster_description(config, false));
}

/* Whether the key holds a shell command: the agent's own, those of replica methods, and PostgreSQL's such as
 * archive_command, but not an extension's. */
static bool is_command(const char *section, const char *key)
{
    const char *last = strrchr(key, '_') != NULL ? strrchr(key, '_') + 1 : key;

    return strcmp(section, "callbacks") == 0 || strcmp(key, "pre_promote") == 0 || strcmp(key, "before_stop") == 0 ||
           (strcmp(last, "command") == 0 && strchr(key, '.') == NULL);
}

/* Collects the program that each command runs. A first word with shell syntax or a relative path is skipped, because we
 * cannot tell what it would run. */
static void add_programs(json_t *programs, const char *section, json_t *settings)
{
    EACH_PAIR(settings, key, value) {
        const char *word = json_is_string(value) ? json_string_value(value) : "";
        bool quoted = word[0] == '"' || word[0] == '\'';
        size_t len;

        if (quoted)
            word++;
        len = strcspn(word, quoted ? "\"'" : " \t\n");
        add_programs(programs, key, value);
        if (is_command(section, key) && len > 0 && len <= strcspn(word, "=$%`~#(){}<>;&|*?\\") &&
            (word[0] == '/' || len <= strcspn(word, "/")))
            json_object_set_new(programs, strcmp(key, "command") == 0 ? section : key, json_stringn(word, len));
    }
}

json_t *join_offer_programs(const json_t *offer)
{
    json_t *programs = json_object();

    add_programs(programs, "", json_object_get(json_object_get(offer, "config"), "postgresql"));
    return programs;
}

void join_offer_needs(const json_t *offer, const json_t *dynamic, json_t *facts)
{
    static const char *const sizes[] = {"shared_buffers", "max_wal_size"};
    const json_t *config = json_object_get(offer, "config");
    const json_t *own = json_object_get(json_object_get(config, "postgresql"), "parameters");

    EACH_OF(sizes, LENGTH_OF(sizes), name) {
        const json_t *size = json_given(own, *name);

        size = size != NULL ? size : json_given(json_object_get(dynamic, "parameters"), *name);
        json_add(facts, *name, json_deep_copy(size));
    }
    json_add(facts, "pgbouncer", json_copy(json_object_get(json_object_get(config, "pgbouncer"), "manage_access")));
}

bool join_offer_has_authority(const json_t *offer)
{
    return json_object_get(offer, "tls") != NULL;
}

json_t *join_offer_for(const json_t *offers, bool witness)
{
    json_t *offer = json_object_get(offers, witness ? "witness" : "database");

    /* A witness gets neither the database's secrets nor the authority's key (S30). */
    assert(!witness || json_object_get(json_object_get(offer, "config"), "postgresql") == NULL);
    assert(!witness || !join_offer_has_authority(offer));
    assert(!witness || json_object_get(json_object_get(offer, "api"), "ca_key") == NULL);
    return offer;
}

json_t *join_offer_to(const json_t *offers, bool witness, const struct join_request *request)
{
    const json_t *authority = json_object_get(json_object_get(offers, "database"), "api");
    const char *const names[] = {request->host, request->name, "localhost", "127.0.0.1", "::1", NULL};
    struct validity validity = validity_renewed((struct validity){0}, time(NULL));
    json_t *offer = json_deep_copy(join_offer_for(offers, witness)), *api = json_object_get(offer, "api");

    if (api == NULL || (json_object_get(authority, "ca_key") != NULL &&
                        (!witness || json_object_update_new(api, certificate_issue(authority, names, validity)) == 0)))
        return offer;
    json_decref(offer);
    return NULL;
}
