/* Detects a change of postgresql.pg_hba that would lock out the agent, replication or pg_rewind, so that it can be
 * refused before it is stored. Only a certain lock-out counts: a rule that depends on the server, such as a group, a
 * host name or an included file, is assumed to admit the login.
 *
 * The last part matches the rules against an application's login, to find out whether it uses SCRAM. Pure. */

#include "pgquorum/pgdata/member_rules.h"

#include "pgquorum/base/address.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/pgdata/pgconf.h"
#include "pgquorum/raft/state.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum match { NO, MAYBE, YES };

struct login {
    const char *purpose, *database;
    const struct config_role *role;
    const char *host; /* as in member_rules_hosts(); "" unknown; NULL: the Unix socket */
};

static enum match both(enum match a, enum match b)
{
    return a < b ? a : b;
}

/* Matches a rule's list of databases or users. `name` is NULL on a witness, which does not know the roles' names. */
static enum match match_names(const char *list, const char *name, bool all_matches)
{
    if (strpbrk(list, "\"+@/") != NULL || strstr(list, "same") != NULL || name == NULL)
        return MAYBE;
    list += strspn(list, ", \t");
    while (*list != '\0') {
        size_t len = strcspn(list, ", \t");

        if ((all_matches && len == 3 && starts_with(list, "all")) || (len == strlen(name) && starts_with(list, name)))
            return YES;
        list += len;
        list += strspn(list, ", \t");
    }
    return NO;
}

static int parse_network(const char *text, uint8_t ret[16], unsigned long *ret_bits)
{
    const char *slash = strchr(text, '/');
    int family = strchr(text, ':') != NULL ? AF_INET6 : AF_INET;
    char address[HBA_FIELD_LEN];

    if (slash == NULL)
        return AF_UNSPEC;
    snprintf(address, sizeof(address), "%.*s", (int)(slash - text), text);
    *ret_bits = strtoul(slash + 1, NULL, 10);
    return inet_pton(family, address, ret) == 1 && *ret_bits <= 128 ? family : AF_UNSPEC;
}

static enum match match_address(const char *address, const char *host)
{
    uint8_t network[16] = {0}, own[16] = {0};
    unsigned long bits, own_bits;
    int family = parse_network(address, network, &bits);
    /* Connections to any loopback address come from the first one. */
    int own_family = parse_network(starts_with(host, "127.") ? "127.0.0.1/32" : host, own, &own_bits);

    if (same_text(address, "all") || (same_text(address, MEMBERS_WORD) && host[0] != '\0'))
        return YES;
    if (family == AF_UNSPEC || own_family == AF_UNSPEC)
        return MAYBE;
    for (unsigned long bit = 0; bit < bits; bit++) {
        if ((network[bit / 8] ^ own[bit / 8]) & (0x80 >> bit % 8))
            return NO;
    }
    return family == own_family ? YES : NO;
}

static enum match match_connection(char f[HBA_FIELDS][HBA_FIELD_LEN], const struct login *login)
{
    const char *mode = login->role->sslmode != NULL ? login->role->sslmode : "";
    enum match tls = same_text(mode, "disable") ? NO : MAYBE, type = same_text(f[HBA_TYPE], "host") ? YES : MAYBE;

    if (login->host == NULL || same_text(f[HBA_TYPE], "local"))
        return login->host == NULL && same_text(f[HBA_TYPE], "local") ? YES : NO;
    if (same_text(mode, "require") || starts_with(mode, "verify"))
        tls = YES;
    if (same_text(f[HBA_TYPE], "hostssl"))
        type = tls;
    if (same_text(f[HBA_TYPE], "hostnossl"))
        type = YES - tls;
    return both(type, match_address(f[HBA_ADDRESS], login->host));
}

/* Whether the rules certainly refuse this login. Any member may become the primary, so the primary's list counts.
 * Without a list the file is the operator's. */
static bool refuses(const struct config *config, const json_t *dynamic, const struct login *login)
{
    const json_t *local = config->postgresql.settings, *list = pgconf_setting(local, dynamic, "pg_hba_primary");
    char f[HBA_FIELDS][HBA_FIELD_LEN];

    list = list != NULL ? list : pgconf_setting(local, dynamic, "pg_hba");
    if (json_array_size(list) == 0 || member_rules_kept(config, dynamic) ||
        pgconf_setting(json_object_get(local, "parameters"), json_object_get(dynamic, "parameters"), "hba_file"))
        return false;
    for (size_t i = 0; i < json_array_size(list); i++) {
        const char *rule = json_string_value(json_array_get(list, i));
        enum match match;

        hba_split(rule != NULL ? rule : "", f);
        if (rule == NULL || f[HBA_TYPE][0] == '\0')
            continue;
        if (strpbrk(rule, "\n\\") != NULL || (!starts_with(f[HBA_TYPE], "host") && !same_text(f[HBA_TYPE], "local")))
            return false;
        match = both(match_names(f[HBA_DATABASE], login->database, !same_text(login->database, "replication")),
                     both(match_names(f[HBA_USER], login->role->username, true), match_connection(f, login)));
        if (match != NO && !same_text(f[login->host != NULL ? HBA_METHOD : HBA_ADDRESS], "reject"))
            return false;
        if (match == YES)
            return true;
    }
    return true;
}

static bool locks_out(const struct config *config, const json_t *before, const json_t *next, const struct login *login,
                      char *errmsg)
{
    if (!refuses(config, next, login) || refuses(config, before, login))
        return false;
    errmsg_set(errmsg,
               "postgresql.pg_hba would refuse the login for %s (database %s, user %s) from %.64s. A new list replaces "
               "the whole stored one: keep the members' rules in it, as `pgquorum show-config` prints them. To store "
               "it anyway, use `edit-config --no-check`, or ?no_check=true",
               login->purpose, login->database, login->role->username != NULL ? login->role->username : "as configured",
               login->host != NULL && login->host[0] != '\0' ? login->host : "its own host");
    return true;
}

bool member_rules_lock_out(const struct config *config, const struct state *state, const json_t *before,
                           const json_t *next, char *errmsg)
{
    const struct config_postgresql *p = &config->postgresql;
    const char *database = p->database != NULL ? p->database : "postgres";
    struct login own = {"the agent", database, &p->superuser, p->use_unix_socket ? NULL : ""};
    bool rewinds = !config->witness && postgresql_flag(p->settings, next, "use_pg_rewind");
    json_auto_t *hosts = member_rules_hosts(state);
    unsigned databases = 0;

    for (unsigned i = 0; i < state->members_nr; i++) {
        if (state->members[i].conn_url[0] != '\0')
            databases++;
    }
    for (size_t i = 0; databases > 1 && i < json_array_size(hosts); i++) {
        const char *host = json_string_value(json_array_get(hosts, i));
        struct login stream = {"replication", "replication", &p->replication, host};
        struct login rewind = {"pg_rewind", database, &p->rewind, host};

        if (locks_out(config, before, next, &stream, errmsg) ||
            (rewinds && locks_out(config, before, next, &rewind, errmsg)))
            return true;
    }
    return !config->witness && locks_out(config, before, next, &own, errmsg);
}

/* ---- an application's method ---- */

static bool is_loopback_text(const char *address)
{
    return starts_with(address, "127.") || same_text(address, "::1") || starts_with(address, "::1/") ||
           same_text(address, "localhost");
}

/* The client's address is unknown, except that no connection to another address comes from the loopback one. A host
 * name may stand for either. */
static enum match match_application(char f[HBA_FIELDS][HBA_FIELD_LEN], const char *host, const char *database,
                                    const char *role)
{
    bool any_tls = same_text(f[HBA_TYPE], "host") || same_text(f[HBA_TYPE], "hostssl");

    if (same_text(f[HBA_TYPE], "local") || same_text(f[HBA_TYPE], "hostnossl") ||
        same_text(f[HBA_DATABASE], "replication"))
        return NO;
    if (is_loopback_text(f[HBA_ADDRESS]) && is_ip(host) && !is_loopback_text(host))
        return NO;
    return both(both(match_names(f[HBA_DATABASE], database, true), match_names(f[HBA_USER], role, true)),
                any_tls && same_text(f[HBA_ADDRESS], "all") ? YES : MAYBE);
}

enum admission { BY_NO_RULE, BY_SCRAM_ALONE, BY_OTHER_METHOD };

/* How the rules of this list may admit the login. */
static enum admission admission_of(const json_t *list, const char *host, const char *database, const char *role)
{
    enum admission found = BY_NO_RULE;
    char f[HBA_FIELDS][HBA_FIELD_LEN];

    EACH_ITEM(list, item) {
        const char *rule = json_is_string(item) ? json_string_value(item) : "", *method;
        enum match match;

        hba_split(rule, f);
        if (strpbrk(rule, "\n\\") != NULL)
            return BY_OTHER_METHOD;
        if (f[HBA_TYPE][0] == '\0')
            continue;
        if (!starts_with(f[HBA_TYPE], "host") && !same_text(f[HBA_TYPE], "local"))
            return BY_OTHER_METHOD; /* an included file */
        match = match_application(f, host, database, role);
        method = is_ip(f[HBA_METHOD]) ? f[HBA_NEXT] : f[HBA_METHOD]; /* after a netmask */
        if (match != NO && same_text(method, "scram-sha-256"))
            found = BY_SCRAM_ALONE;
        else if (match != NO && !same_text(method, "reject"))
            return BY_OTHER_METHOD;
        if (match == YES)
            break;
    }
    return found;
}

/* A string must work after a failover too, so the lists for all roles of a member count, and so does a dynamic list
 * that this member's file overrides. */
bool member_rules_ask_for_scram(const struct config *config, const json_t *dynamic, const char *host,
                                const char *database, const char *role)
{
    static const char *const lists[] = {"pg_hba", "pg_hba_primary", "pg_hba_replica", "pg_hba_standby_leader"};
    const json_t *const sections[] = {config->postgresql.settings, dynamic};
    bool admitted = false;

    if (json_array_size(pgconf_setting(config->postgresql.settings, dynamic, "pg_hba")) == 0)
        return false; /* the file is the operator's */
    EACH_OF(sections, LENGTH_OF(sections), section) {
        if (json_given(json_object_get(*section, "parameters"), "hba_file") != NULL)
            return false;
        EACH_OF(lists, LENGTH_OF(lists), key) {
            enum admission admission = admission_of(json_object_get(*section, *key), host, database, role);

            if (admission == BY_OTHER_METHOD)
                return false;
            admitted = admitted || admission == BY_SCRAM_ALONE;
        }
    }
    return admitted;
}
