#include "access.h"

#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/pgdata/member_rules.h"
#include "pgquorum/pgdata/pgconf.h"

#include <arpa/inet.h>
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define NOTICE " Written by pgquorum, which overwrites changes. See pgbouncer.manage_access.\n"

/* The owner of a database chooses its search_path, so every name and operator is qualified. It can also set a role
 * that may not read pg_authid. Privileges are checked before a query runs, so that table is read by a second query,
 * which ts_stat() runs once the role is reset. No text of the client gets into it. */
static const char auth_query[] =
    "SELECT rolname, (SELECT word FROM pg_catalog.ts_stat(pg_catalog.format('SELECT pg_catalog.array_to_tsvector("
    "ARRAY[rolpassword]) FROM pg_catalog.pg_authid WHERE rolpassword IS NOT NULL AND oid OPERATOR(pg_catalog.=) %L', "
    "oid, pg_catalog.set_config('role', 'none', true)))) FROM pg_catalog.pg_roles "
    "WHERE rolname OPERATOR(pg_catalog.=) $1 AND rolcanlogin "
    "AND (rolvaliduntil OPERATOR(pg_catalog.<) pg_catalog.now()) IS NOT TRUE";

enum { TEXT_MAX = 1 << 20 };

static bool is_address(const char *text)
{
    char host[HBA_FIELD_LEN];
    struct in6_addr address;

    snprintf(host, sizeof(host), "%.*s", (int)strcspn(text, "/"), text);
    return inet_pton(AF_INET, host, &address) == 1 || inet_pton(AF_INET6, host, &address) == 1;
}

/* PostgreSQL ignores the bits of an address that its mask leaves out; PgBouncer matches nothing then. */
static void write_network(const char *address, const char *mask_text, char ret[2 * HBA_FIELD_LEN])
{
    int family = strchr(address, ':') != NULL ? AF_INET6 : AF_INET;
    const char *slash = address + strcspn(address, "/");
    long bits = *slash != '\0' ? strtol(slash + 1, NULL, 10) : 0;
    uint8_t base[sizeof(struct in6_addr)] = {0}, mask[sizeof(base)] = {0};
    char host[HBA_FIELD_LEN];

    snprintf(host, sizeof(host), "%.*s", (int)(slash - address), address);
    (void)inet_pton(family, host, base);
    (void)inet_pton(family, mask_text, mask);
    for (long bit = 0; bit < bits && bit < 128; bit++)
        mask[bit / 8] |= (uint8_t)(0x80 >> bit % 8);
    for (size_t i = 0; i < sizeof(base); i++)
        base[i] &= mask[i];
    snprintf(ret, 2 * HBA_FIELD_LEN, "%.45s%s%s", inet_ntop(family, base, host, sizeof(host)),
             *slash != '\0' ? slash : " ", mask_text);
}

static void add_quoted(struct buf *out, const char *text, char end)
{
    buf_printf(out, "\"");
    for (; text != NULL && *text != '\0'; text++)
        buf_printf(out, *text == '"' ? "\"%c" : "%c", *text);
    buf_printf(out, "\"%c", end);
}

/* The next field of a rule, as PostgreSQL reads it: {"text", "quoted"} for each item. Empty at the end of the line. */
static json_t *take_field(const char **rule)
{
    json_t *items = json_array();
    const char *at = *rule;

    for (;;) {
        buf_auto text = {.max = TEXT_MAX};
        bool quoted = false;
        const char *begin;

        at += strspn(at, ", \t\r\n");
        if (*at == '\0' || *at == '#')
            break;
        begin = at;
        while (*at != '\0' && (quoted || strchr(", \t\r\n#", *at) == NULL)) {
            if (*at != '"' || (quoted && at[1] == '"'))
                buf_append(&text, at, 1);
            if (*at == '"')
                quoted = !quoted;
            at++;
        }
        json_array_append_new(items, json_pack("{s:s, s:b}", "text", buf_cstr(&text), "quoted", *begin == '"'));
        if (*at != ',')
            break;
    }
    *rule = at;
    return items;
}

/* Reads the first item of the next field. Returns false if it is quoted, and so cannot be a keyword. */
static bool take_word(const char **rule, char ret[HBA_FIELD_LEN])
{
    json_auto_t *items = take_field(rule);

    snprintf(ret, HBA_FIELD_LEN, "%s", member_text(json_array_get(items, 0), "text"));
    return !member_flag(json_array_get(items, 0), "quoted");
}

/* Writes those names of the next field that mean the same to PgBouncer and PostgreSQL, each followed by a comma.
 * Returns false if that leaves out groups, files or regular expressions. Names are quoted, since PgBouncer takes the
 * keywords of databases for those of roles too. */
static bool take_names(const char **rule, bool databases, struct buf *out)
{
    json_auto_t *items = take_field(rule);
    bool all = false, exact = json_array_size(items) > 0;

    EACH_ITEM_AT(items, i, item) {
        const char *name = member_text(item, "text");
        const char *bare = member_flag(item, "quoted") ? "" : name;
        const char *keyword = databases ? bare : "";

        all |= same_text(bare, "all");
        if (name[0] == '/' || bare[0] == '@' || (!databases && bare[0] == '+') || same_text(keyword, "samerole") ||
            same_text(keyword, "samegroup"))
            exact = false;
        else if (same_text(bare, "all") || same_text(keyword, "sameuser"))
            buf_printf(out, "%s,", name);
        else if (!same_text(keyword, "replication"))
            add_quoted(out, name, ',');
    }
    return exact || all;
}

/* Whether one of these options of a rule demands a client certificate. */
static bool demands_certificate(const char *options)
{
    char option[HBA_FIELD_LEN];

    do {
        take_word(&options, option);
        if (starts_with(option, "clientcert="))
            return true;
    } while (option[0] != '\0');
    return false;
}

/* Translates one rule of pg_hba.conf, so that PgBouncer never admits a client that PostgreSQL would refuse (S56).
 * PgBouncer can pass on only passwords, so a rule with another method becomes a rejection. It skips a rule that it
 * cannot read, so a rejection is widened until it can, and an admission is narrowed. An included file may hold any
 * rejection, so it rejects everybody. Returns false if PgBouncer then refuses more than PostgreSQL. */
static bool add_rule(struct buf *out, const char *rule)
{
    static const char *const everywhere[] = {"0.0.0.0/0", "::/0"}, *const loopback[] = {"127.0.0.1/32", "::1/128"};
    char type[HBA_FIELD_LEN], host[HBA_FIELD_LEN], mask[HBA_FIELD_LEN] = "", method[HBA_FIELD_LEN];
    buf_auto databases = {.max = TEXT_MAX}, users = {.max = TEXT_MAX};
    const char *const *addresses = NULL, *keyword, *line_end = rule + strcspn(rule, "\n");
    char network[2 * HBA_FIELD_LEN] = "";
    bool exact_databases, exact_users, exact_address, admits, certified;
    const char *pooler_method = "reject";
    unsigned lines = 0;

    take_word(&rule, type);
    if (starts_with(type, "include") || line_end[strspn(line_end, "\n")] != '\0' ||
        (type[0] != '\0' && line_end[-1] == '\\')) { /* several lines */
        (void)add_rule(out, "host all all all reject");
        return false;
    }
    if (!starts_with(type, "host") || same_text(type, "hostgssenc"))
        return true;
    exact_databases = take_names(&rule, true, &databases);
    exact_users = take_names(&rule, false, &users);
    if (exact_databases && databases.len == 0) /* only for replication */
        return true;
    keyword = take_word(&rule, host) ? host : "";
    if (is_address(host) && strchr(host, '/') == NULL)
        take_word(&rule, mask);
    if (is_address(host))
        write_network(host, mask, network);
    take_word(&rule, method);
    certified = demands_certificate(rule);
    admits = !certified && text_listed((const char *[]){"scram-sha-256", "md5", "password", "trust", NULL}, method);
    if (same_text(keyword, "all") || (admits && same_text(keyword, "samehost")))
        addresses = same_text(keyword, "all") ? everywhere : loopback;
    exact_address = addresses != NULL || network[0] != '\0';
    if (!admits && !exact_databases)
        buf_printf(&databases, "all,");
    if (!admits && !exact_users)
        buf_printf(&users, "all,");
    if (!admits && !exact_address)
        addresses = everywhere;
    out->failed |= databases.failed || users.failed;
    if (admits)
        pooler_method = same_text(method, "scram-sha-256") ? method : "md5"; /* md5 allows SCRAM */
    if (databases.len > 0 && users.len > 0) {
        if (addresses != NULL)
            lines = 2; /* for IPv4 and IPv6 */
        else if (exact_address)
            lines = 1;
    }
    for (unsigned i = 0; i < lines; i++) {
        buf_printf(out, "%s %.*s %.*s %s %s\n", same_text(type, "hostnogssenc") ? "host" : type, (int)databases.len - 1,
                   buf_cstr(&databases), (int)users.len - 1, buf_cstr(&users),
                   addresses != NULL ? addresses[i] : network, pooler_method);
    }
    return exact_databases && exact_users && (exact_address || same_text(host, MEMBERS_WORD)) &&
           (admits ? !same_text(method, "trust") : same_text(method, "reject"));
}

/* Returns the number of the operator's first rule that PgBouncer cannot follow exactly, 0 none. */
static unsigned add_rules(struct buf *out, const struct config *config, const json_t *dynamic, const json_t *hosts)
{
    const json_t *local = config->postgresql.settings, *own = pgconf_setting(local, dynamic, "pg_hba_primary");
    const json_t *list = own != NULL ? own : pgconf_setting(local, dynamic, "pg_hba");
    json_auto_t *all = member_rules_complete(config, dynamic, list, MEMBERS_WORD, false);
    json_auto_t *rules = all != NULL ? member_rules_expand(all, hosts) : NULL;
    buf_auto unused = {.max = TEXT_MAX};

    buf_printf(out, "#" NOTICE);
    EACH_ITEM(rules, rule) {
        if (json_is_string(rule))
            (void)add_rule(out, json_string_value(rule));
    }
    out->failed |= rules == NULL;
    for (unsigned i = 0; i < json_array_size(list); i++) {
        if (json_is_string(json_array_get(list, i)) && !add_rule(&unused, json_string_value(json_array_get(list, i))))
            return i + 1;
    }
    return 0;
}

/* The query leaves out the role that the next rotation will put into auth_file. PgBouncer 1.18 exits with "found
 * existing elem" if it has learnt one role from both, and the agent uses its new role before PgBouncer has reloaded. */
static void add_auth_query(struct buf *out, const char *superuser)
{
    char next[NAME_LEN];

    rotation_other_role(superuser != NULL ? superuser : "", true, next);
    assert(strchr(next, '\'') == NULL); /* it is one of the agent's two fixed names */
    buf_printf(out, "auth_query = %s AND NOT (rolsuper AND rolname OPERATOR(pg_catalog.=) '%s')\n", auth_query, next);
}

static void add_settings(struct buf *out, const struct config *config, const json_t *dynamic)
{
    const json_t *own = json_object_get(config->postgresql.settings, "parameters");
    const char *cert = pgconf_setting_text(own, json_object_get(dynamic, "parameters"), "ssl_cert_file");
    const char *key = pgconf_setting_text(own, json_object_get(dynamic, "parameters"), "ssl_key_file");
    const char *path = config->pgbouncer.include_file;
    const struct config_role *role = &config->postgresql.superuser;
    int directory = (int)(strrchr(path, '/') - path);

    buf_printf(out, ";" NOTICE "auth_type = hba\nauth_hba_file = %.*s/" ACCESS_RULES "\n", directory, path);
    buf_printf(out, "auth_file = %.*s/" ACCESS_USERS "\n", directory, path);
    add_auth_query(out, role->username);
    buf_printf(out, "server_tls_sslmode = %s\n", role->sslmode != NULL ? role->sslmode : "prefer");
    if (role->sslrootcert != NULL)
        buf_printf(out, "server_tls_ca_file = %s\n", role->sslrootcert);
    if (cert == NULL || cert[0] != '/' || key == NULL || key[0] != '/')
        return;
    /* The rules decide who must use TLS. Without an authority PgBouncer wants the system's, which may be missing. */
    buf_printf(out, "client_tls_sslmode = prefer\nclient_tls_cert_file = %s\nclient_tls_key_file = %s\n", cert, key);
    buf_printf(out, "client_tls_ca_file = %s\n", role->sslrootcert != NULL ? role->sslrootcert : cert);
}

/* In session pooling each client needs a server connection, so one pool may take all that PostgreSQL has. It must then
 * give the unused ones back soon, since other pools and direct clients need them too.
 *
 * So that pool is often empty. PgBouncer then refuses all clients after one login to the server has timed out, which a
 * busy host must not cause. No failover waits for that limit, since a reload ends the logins to the former primary. */
static void add_pooling(struct buf *out, const char *mode, const json_t *dynamic, bool cut_off)
{
    bool by_session = same_text(mode, "session");

    buf_printf(out, "server_reset_query = " ACCESS_RESET "\nserver_reset_query_always = 1\n");
    if (mode != NULL)
        buf_printf(out, "pool_mode = %s\nserver_connect_timeout = %d\n", mode, by_session && !cut_off ? 15 : 2);
    if (by_session)
        buf_printf(out, "default_pool_size = %" PRId64 "\nserver_idle_timeout = 2\n", pgconf_max_connections(dynamic));
}

json_t *pooler_files(const struct config *config, const json_t *dynamic, const json_t *hosts, bool cut_off,
                     unsigned *ret_inexact)
{
    buf_auto settings = {.max = TEXT_MAX}, users = {.max = TEXT_MAX}, rules = {.max = TEXT_MAX};

    add_settings(&settings, config, dynamic);
    add_pooling(&settings, config->pgbouncer.pool_mode, dynamic, cut_off);
    /* libpq tries the next host after its connect_timeout of 2 s, but not after an error. pgJDBC needs the error. */
    if (cut_off)
        buf_printf(&settings, "query_timeout = 2.5\nclient_idle_timeout = 1\n");
    buf_printf(&users, ";" NOTICE);
    add_quoted(&users, config->postgresql.superuser.username, ' ');
    add_quoted(&users, config->postgresql.superuser.password, '\n');
    *ret_inexact = add_rules(&rules, config, dynamic, hosts);
    if (settings.failed || users.failed || rules.failed)
        return NULL;
    return json_pack("{s:s, s:s, s:s}", PGBOUNCER_SETTINGS_FILE, buf_cstr(&settings), ACCESS_USERS, buf_cstr(&users),
                     ACCESS_RULES, buf_cstr(&rules));
}
