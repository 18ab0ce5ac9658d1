#include "access.h"

#include "pgquorum/member_rules.h"
#include "pgquorum/pgconf.h"
#include "pgquorum/scoped.h"
#include "pgquorum/text.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>

#define NOTICE " Written by pgquorum, which overwrites changes. See pgbouncer.manage_access.\n"

/* The owner of a database chooses its search_path, so every name and operator is qualified. */
static const char auth_query[] =
    "SELECT rolname, rolpassword FROM pg_catalog.pg_authid WHERE rolname OPERATOR(pg_catalog.=) $1 AND rolcanlogin "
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

/* False for names that PgBouncer reads differently: groups, files, regular expressions and some keywords. */
static bool names_are_plain(const char *names)
{
    bool plain = names[0] != '\0' && strpbrk(names, "+@/") == NULL;
    char word[HBA_FIELD_LEN + 2];

    for (const char *at = names; *(at += strspn(at, ", \t")) != '\0'; at += strcspn(at, ", \t")) {
        snprintf(word, sizeof(word), " %.*s ", (int)strcspn(at, ", \t"), at);
        plain = plain && strstr(" samerole samegroup replication ", word) == NULL;
    }
    return plain;
}

/* PgBouncer skips a rule that it cannot read, and it can pass on only passwords. So a rule with another method
 * rejects, and a rejection is widened until PgBouncer can read it. An included file may hold any rejection. */
static void add_rule(struct buf *out, const char *rule)
{
    static const char *const everywhere[] = {"0.0.0.0/0", "::/0"}, *const loopback[] = {"127.0.0.1/32", "::1/128"};
    char f[HBA_FIELDS][HBA_FIELD_LEN], address[2 * HBA_FIELD_LEN] = "", method[HBA_FIELD_LEN + 2];
    const char *const *addresses = NULL;
    bool masked, admits, plain_database, plain_user;

    hba_split(starts_with(rule + strspn(rule, " \t"), "include") ? "host all all all reject" : rule, f);
    if (!starts_with(f[HBA_TYPE], "host") || same_text(f[HBA_TYPE], "hostgssenc") ||
        same_text(f[HBA_DATABASE], "replication"))
        return;
    masked = is_address(f[HBA_METHOD]);
    if (is_address(f[HBA_ADDRESS]))
        write_network(f[HBA_ADDRESS], masked ? f[HBA_METHOD] : "", address);
    snprintf(method, sizeof(method), " %s ", f[masked ? HBA_NEXT : HBA_METHOD]);
    admits = strstr(" scram-sha-256 md5 password trust ", method) != NULL && strstr(rule, "clientcert=") == NULL;
    plain_database = names_are_plain(f[HBA_DATABASE]);
    plain_user = names_are_plain(f[HBA_USER]);
    if (admits && same_text(f[HBA_ADDRESS], "samehost"))
        addresses = loopback;
    else if (same_text(f[HBA_ADDRESS], "all") || (!admits && !is_address(f[HBA_ADDRESS])))
        addresses = everywhere;
    if (admits && (!plain_database || !plain_user || (addresses == NULL && !is_address(f[HBA_ADDRESS]))))
        return;
    for (unsigned i = 0; i < (addresses != NULL ? 2 : 1); i++) /* md5 uses SCRAM if the stored password allows it */
        buf_printf(out, "%s %s %s %s %s\n", same_text(f[HBA_TYPE], "hostnogssenc") ? "host" : f[HBA_TYPE],
                   plain_database ? f[HBA_DATABASE] : "all", plain_user ? f[HBA_USER] : "all",
                   addresses != NULL ? addresses[i] : address,
                   !admits ? "reject" : (same_text(method, " scram-sha-256 ") ? "scram-sha-256" : "md5"));
}

static void add_rules(struct buf *out, const struct config *config, const json_t *dynamic, const json_t *hosts)
{
    const json_t *local = config->postgresql.settings, *own = pgconf_setting(local, dynamic, "pg_hba_primary");
    const json_t *list = own != NULL ? own : pgconf_setting(local, dynamic, "pg_hba");
    json_auto_t *all = member_rules_complete(config, dynamic, list, MEMBERS_WORD, false);
    json_auto_t *rules = all != NULL ? member_rules_expand(all, hosts) : NULL;

    buf_printf(out, "#" NOTICE);
    for (size_t i = 0; i < json_array_size(rules); i++) {
        if (json_is_string(json_array_get(rules, i)))
            add_rule(out, json_string_value(json_array_get(rules, i)));
    }
    out->failed |= rules == NULL;
}

static void add_quoted(struct buf *out, const char *text, char end)
{
    buf_printf(out, "\"");
    for (; text != NULL && *text != '\0'; text++)
        buf_printf(out, *text == '"' ? "\"%c" : "%c", *text);
    buf_printf(out, "\"%c", end);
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
    buf_printf(out, "auth_file = %.*s/" ACCESS_USERS "\nauth_query = %s\n", directory, path, auth_query);
    buf_printf(out, "server_tls_sslmode = %s\n", role->sslmode != NULL ? role->sslmode : "prefer");
    if (role->sslrootcert != NULL)
        buf_printf(out, "server_tls_ca_file = %s\n", role->sslrootcert);
    if (cert == NULL || cert[0] != '/' || key == NULL || key[0] != '/')
        return;
    /* The rules decide who must use TLS. Without an authority PgBouncer wants the system's, which may be missing. */
    buf_printf(out, "client_tls_sslmode = prefer\nclient_tls_cert_file = %s\nclient_tls_key_file = %s\n", cert, key);
    buf_printf(out, "client_tls_ca_file = %s\n", role->sslrootcert != NULL ? role->sslrootcert : cert);
}

json_t *access_files(const struct config *config, const json_t *dynamic, const json_t *hosts, bool cut_off)
{
    buf_auto settings = {.max = TEXT_MAX}, users = {.max = TEXT_MAX}, rules = {.max = TEXT_MAX};

    add_settings(&settings, config, dynamic);
    /* libpq tries the next host after its connect_timeout of 2 s, but not after an error. pgJDBC needs the error. */
    if (cut_off)
        buf_printf(&settings, "query_timeout = 2.5\nclient_idle_timeout = 1\n");
    buf_printf(&users, ";" NOTICE);
    add_quoted(&users, config->postgresql.superuser.username, ' ');
    add_quoted(&users, config->postgresql.superuser.password, '\n');
    add_rules(&rules, config, dynamic, hosts);
    if (settings.failed || users.failed || rules.failed)
        return NULL;
    return json_pack("{s:s, s:s, s:s}", PGBOUNCER_SETTINGS_FILE, buf_cstr(&settings), ACCESS_USERS, buf_cstr(&users),
                     ACCESS_RULES, buf_cstr(&rules));
}
