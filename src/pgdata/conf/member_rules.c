#include "pgquorum/pgdata/member_rules.h"

#include "pgquorum/base/address.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/pgdata/pgconf.h"

#include <stdio.h>
#include <string.h>

#define NAME_BYTES "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."

/* Returns the host of "postgres://HOST:PORT/DATABASE" as an address for pg_hba.conf, or NULL unless the URL names
 * exactly one host. */
static json_t *host_of(const char *url)
{
    const char *at = strstr(url, "://");
    char host[ADDR_LEN];

    if (at == NULL)
        return NULL;
    at += strlen("://");
    if (*at == '[')
        snprintf(host, sizeof(host), "%.*s", (int)strcspn(at + 1, "]"), at + 1);
    else
        snprintf(host, sizeof(host), "%.*s", (int)strcspn(at, ":/"), at);
    if (is_ip(host))
        return json_sprintf("%s/%d", host, strchr(host, ':') != NULL ? 128 : 32);
    /* Quotes keep a name such as `all` from being a keyword; a leading dot would match a whole domain. */
    if (host[0] == '\0' || host[0] == '.' || host[strspn(host, NAME_BYTES)] != '\0' ||
        host[strspn(host, "0123456789.")] == '\0')
        return NULL;
    return json_sprintf("\"%s\"", host);
}

json_t *member_rules_hosts(const struct state *state)
{
    json_t *hosts = json_array();

    for (unsigned i = 0; i < state->members_nr; i++) {
        json_auto_t *host = host_of(state->members[i].conn_url);
        bool wanted = host != NULL;

        for (size_t k = 0; wanted && k < json_array_size(hosts); k++)
            wanted = !json_equal(host, json_array_get(hosts, k));
        if (wanted)
            json_array_append(hosts, host);
    }
    return hosts;
}

/* Finds MEMBERS_WORD between blanks, outside quotes and comments. Returns NULL if the rule lacks it. */
static const char *find_word(const char *rule)
{
    bool quoted = false;

    for (const char *at = rule; *at != '\0' && (quoted || *at != '#'); at++) {
        quoted ^= *at == '"';
        if (!quoted && (*at == ' ' || *at == '\t') && strncmp(at + 1, MEMBERS_WORD, strlen(MEMBERS_WORD)) == 0 &&
            strspn(at + 1 + strlen(MEMBERS_WORD), " \t") > 0)
            return at + 1;
    }
    return NULL;
}

json_t *member_rules_expand(const json_t *rules, const json_t *hosts)
{
    json_auto_t *expanded = json_array();
    int rv = 0;

    EACH_ITEM(rules, rule) {
        const char *text = json_string_value(rule), *word = text != NULL ? find_word(text) : NULL;

        if (word == NULL) {
            rv |= json_array_append(expanded, rule);
            continue;
        }
        EACH_ITEM(hosts, host)
            rv |= json_array_append_new(expanded, json_sprintf("%.*s%s%s", (int)(word - text), text,
                                                               json_string_value(host), word + strlen(MEMBERS_WORD)));
    }
    return rv == 0 ? json_incref(expanded) : NULL;
}

bool member_rules_kept(const struct config *config, const json_t *dynamic)
{
    return postgresql_flag(config->postgresql.settings, dynamic, "agent_rules");
}

/* The agent's rules name both roles of each pair that `rotate` alternates. Those for the owner's psql and for
 * PgBouncer come last, so that the list can still reject a role or ask for another method. */
json_t *member_rules_complete(const struct config *config, const json_t *dynamic, const json_t *list,
                              const char *members, bool pooled)
{
    const struct config_role *replication = &config->postgresql.replication, *rewind = &config->postgresql.rewind;
    const char *mode = replication->sslmode != NULL ? replication->sslmode : "";
    const char *remote = strcmp(mode, "require") == 0 || strncmp(mode, "verify", 6) == 0 ? "hostssl" : "host";
    const char *const hosts[] = {"", "samehost", members};
    json_t *rules;
    char other[NAME_LEN];

    if (!member_rules_kept(config, dynamic) || replication->username == NULL)
        return list != NULL ? json_incref((json_t *)list) : json_array();
    rules = json_array();
    for (size_t i = 0; i < sizeof(hosts) / sizeof(hosts[0]); i++) {
        const char *type = i == 0 ? "local" : remote;

        json_array_append_new(rules, json_sprintf("%s all %s,%s" ROLE_ALTERNATE " %s scram-sha-256", type,
                                                  AGENT_SUPERUSER, AGENT_SUPERUSER, hosts[i]));
        json_array_append_new(rules,
                              json_sprintf("%s replication \"%s\",\"%s\" %s scram-sha-256", type, replication->username,
                                           rotation_other_role(replication->username, false, other), hosts[i]));
    }
    if (rewind->password != NULL && !same_text(rewind->username, config->postgresql.superuser.username))
        json_array_append_new(rules, json_sprintf("%s all \"%s\" %s scram-sha-256", remote, rewind->username, members));
    json_array_append_new(rules, json_string(AGENT_RULES_END));
    json_array_extend(rules, (json_t *)list);
    if (!postgresql_flag(NULL, dynamic, "agent_rules")) /* a rotation must admit nobody new */
        return rules;
    json_array_append_new(rules, json_string("local all postgres peer"));
    if (pooled)
        json_array_append_new(rules, json_sprintf("%s all all %s scram-sha-256", remote, members));
    return rules;
}

bool member_rules_suffice(const struct config *config, const json_t *dynamic)
{
    const char *superuser = config->postgresql.superuser.username;

    return member_rules_kept(config, dynamic) && config->postgresql.replication.username != NULL &&
           (same_text(superuser, AGENT_SUPERUSER) || same_text(superuser, AGENT_SUPERUSER ROLE_ALTERNATE));
}

json_t *member_rules_keep_out(const struct config *config, const json_t *dynamic, const json_t *list,
                              const char *rejections)
{
    json_t *rules = json_array();

    if (rejections != NULL)
        json_array_append_new(rules, json_string_nocheck(rejections)); /* a role's name may be in any encoding */
    else if (member_rules_suffice(config, dynamic))
        json_array_append_new(rules, json_string(KEPT_OUT_NOTICE "\nhost all all all reject"));
    json_array_extend(rules, (json_t *)list);
    return rules;
}

/* A comma-separated list is one field, even if blanks follow its commas. */
void hba_split(const char *at, char fields[HBA_FIELDS][HBA_FIELD_LEN])
{
    for (unsigned i = 0; i < HBA_FIELDS; i++) {
        const char *begin = at + strspn(at, " \t");
        bool quoted = false;

        for (at = begin; *at != '\0'; at++) {
            if (!quoted && strchr(" \t#", *at) != NULL)
                break;
            if (*at == '"')
                quoted = !quoted;
            if (*at == ',')
                at += strspn(at + 1, " \t");
        }
        snprintf(fields[i], HBA_FIELD_LEN, "%.*s", (int)(at - begin), begin);
    }
}
