#include "connection.h"

#include "cli/control/certificate_files.h"
#include "foreign.h"
#include "pgquorum/base/address.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/percent.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/pgdata/member_rules.h"

#include <stdlib.h>
#include <string.h>

enum {
    CONNECT_S = 2,      /* libpq's minimum */
    JDBC_CONNECT_S = 1, /* in a list of hosts, of which pgJDBC may try a lost one twice */
    SILENCE_MIN_S = 2
};

/* Returns the virtual IP of a site, or of any site if `site` is NULL; "" if there is none that works. */
static const char *site_vip(const struct cluster *c, const char *site)
{
    const char *address = "";

    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (site != NULL && !same_text(member->site, site))
            continue;
        if (member_is_leader(member) && member->vip.error[0] != '\0')
            return ""; /* the address may be another machine's */
        if (member->vip.present && (address[0] == '\0' || member_is_leader(member)))
            address = member->vip.address;
    }
    return address;
}

const char *cluster_vip(const struct cluster *c)
{
    return site_vip(c, NULL);
}

enum connection_route connection_usual_route(const struct cluster *c)
{
    return cluster_vip(c)[0] != '\0' ? VIA_VIP : VIA_MEMBERS;
}

size_t cluster_vips_nr(const struct cluster *c)
{
    json_auto_t *addresses = json_object();

    EACH_OF(c->api.members, c->api.members_nr, member) {
        const char *address = site_vip(c, member->site);

        json_add_true(addresses, address, address[0] != '\0');
    }
    return json_object_size(addresses);
}

/* Whether the members require TLS of each other. A witness, or a host outside the cluster, sees that only in pg_hba. */
bool cluster_uses_tls(const struct cli *cli, const struct cluster *c)
{
    const char *mode = cli->config->postgresql.replication.sslmode;
    const json_t *rules = json_object_get(json_object_get(json_object_get(c->state, "config"), "postgresql"), "pg_hba");
    bool tls = mode != NULL && (same_text(mode, "require") || starts_with(mode, "verify"));

    EACH_ITEM(rules, rule)
        tls = tls || (json_is_string(rule) && starts_with(json_string_value(rule), "hostssl replication "));
    return tls;
}

int pooler_port(const struct api_member *member)
{
    EACH_OF(member->pgbouncer, member->pgbouncer_nr, pooler) {
        const char *colon = strrchr(pooler->address, ':');

        if (colon != NULL && !pooler->remote)
            return (int)strtol(colon + 1, NULL, 10);
    }
    return 0;
}

bool cluster_pools_by_transaction(const struct cluster *c)
{
    EACH_OF(c->api.members, c->api.members_nr, member) {
        EACH_OF(member->pgbouncer, member->pgbouncer_nr, pooler) {
            if (!pooler->remote && !same_text(pooler->pool_mode, "session"))
                return true;
        }
    }
    return false;
}

bool readers_prefer(const struct api_member *member)
{
    return member_is_read_replica(member) && !member->tags.noloadbalance;
}

/* Lists the servers of a connection string as [{"host", "port", "member"}]. A virtual IP stands for the members of its
 * site, and has no "member". The leader's comes first, because nobody answers at the others. A driver takes the
 * first standby that answers, so for readers the read replicas come first. */
static json_t *list_servers(const struct cli *cli, const struct cluster *c, const struct connection *how)
{
    json_t *servers = json_array();
    json_auto_t *listed = json_object();
    bool by_vip = how->route == VIA_VIP;
    size_t preferred_nr = 0;

    if (by_vip && cluster_vip(c)[0] == '\0')
        return servers;
    /* Round 0 puts the leader first, and round i takes member i - 1. */
    for (size_t i = by_vip && cluster_leader(c) != NULL ? 0 : 1; i <= c->api.members_nr; i++) {
        const struct api_member *member = i == 0 ? cluster_leader(c) : &c->api.members[i - 1];
        const char *vip = by_vip ? site_vip(c, member->site) : "";
        const char *host = vip[0] != '\0' ? vip : member->host;
        const char *key = vip[0] != '\0' ? vip : member->name;
        int port = how->route == VIA_PGBOUNCER ? pooler_port(member) : (int)member->port;
        bool preferred = how->prefer_standby && readers_prefer(member);

        if (member->host[0] == '\0' || port == 0 || member_flag(listed, key) ||
            (how->only != NULL && member != how->only) || foreign_at_member(cli, member))
            continue;
        json_add_true(listed, key, true);
        json_array_insert_new(servers, preferred ? preferred_nr++ : json_array_size(servers),
                              json_pack("{s:s%, s:i, s:s*}", "host", host, strcspn(host, "/"), "port", port, "member",
                                        vip[0] != '\0' ? NULL : key));
    }
    return servers;
}

size_t connection_addresses_nr(const struct cli *cli, const struct cluster *c, const struct connection *how)
{
    json_auto_t *servers = list_servers(cli, c, how);

    return json_array_size(servers);
}

bool connection_is_for_libpq(const struct connection *how)
{
    return how->driver == FOR_LIBPQ || how->driver == FOR_FRAMEWORK;
}

static bool all_are_addresses(const json_t *servers)
{
    EACH_ITEM(servers, server) {
        if (!is_ip(member_text(server, "host")))
            return false;
    }
    return true;
}

/* Replaces each "host" by the name in its installed certificate, so that clients can verify it. libpq connects to the
 * former host, which stays as "address". Other drivers must look the name up, so a name that all members share can only
 * stand for the cluster's one address. A server is "unnamed" if its certificate lacks the host that remains. */
static void use_certificate_names(const struct cli *cli, const struct cluster *c, const struct connection *how,
                                  json_t *servers)
{
    json_auto_t *installed = certificates_installed(cli, c->state);
    bool with_address = connection_is_for_libpq(how) && all_are_addresses(servers);
    bool one_address = json_array_size(servers) == 1 && how->only == NULL && how->route != VIA_PGBOUNCER;

    EACH_ITEM(servers, server) {
        const char *member = member_text(server, "member"), *host = member_text(server, "host");
        const json_t *entry = installed_for(installed, member[0] != '\0' ? member : host, host);
        char name[ADDR_LEN];

        if (entry == NULL) { /* such a member keeps its own certificate, but a virtual IP leads to the others too */
            json_add_true(server, "unnamed", installed != NULL && member[0] == '\0');
            continue;
        }
        if (member_flag(entry, "shared") && !with_address && !one_address) {
            json_add_true(server, "unnamed", !json_has_text(json_object_get(entry, "names"), host));
            continue;
        }
        installed_name(entry, member, host, name);
        if (same_text(name, host))
            continue;
        json_add_text(server, "address", with_address ? host : NULL);
        json_add_text(server, "host", name);
    }
}

const char *connection_unverifiable(const struct cli *cli, const struct cluster *c, const struct connection *how)
{
    json_auto_t *servers = list_servers(cli, c, how), *installed = certificates_installed(cli, c->state);

    if (!cluster_uses_tls(cli, c))
        return "this cluster does not use TLS for its database connections";
    if (installed == NULL && member_text(json_object_get(c->state, "config"), INSTALLED)[0] != '\0')
        return "the names in the installed certificate cannot be read here; run this with sudo on a database host";
    use_certificate_names(cli, c, how, servers);
    EACH_ITEM(servers, server) {
        if (member_flag(server, "unnamed") && member_text(server, "member")[0] == '\0')
            return "no installed certificate is for the virtual IP; install one with `pgquorum certificate install`";
        if (member_flag(server, "unnamed")) {
            return "the installed certificate has one name for all members, which cannot stand for the hosts in this "
                   "string. Use that name with a virtual IP or HAProxy, or install a certificate for each member";
        }
    }
    return NULL;
}

/* PgBouncer offers no channel binding, and other drivers than libpq would send the option to the server. */
bool connection_binds_channel(const struct cli *cli, const struct cluster *c, const struct connection *how)
{
    const json_t *dynamic = json_object_get(json_object_get(c->state, "config"), "postgresql");
    json_auto_t *servers = list_servers(cli, c, how);

    if (!connection_is_for_libpq(how) || how->route == VIA_PGBOUNCER || !cluster_uses_tls(cli, c))
        return false;
    EACH_ITEM(servers, server) {
        if (!member_rules_ask_for_scram(cli->config, dynamic, member_text(server, "host"), how->dbname, how->username))
            return false;
    }
    return true;
}

static void write_escaped(struct buf *out, const char *before, const char *text, const char *after)
{
    if (text == NULL)
        return;
    buf_printf(out, "%s", before);
    percent_encode(out, text, "-._~");
    buf_printf(out, "%s", after);
}

static void write_servers(struct buf *out, const json_t *servers)
{
    EACH_ITEM_AT(servers, i, server) {
        const char *host = member_text(server, "host");

        buf_printf(out, strchr(host, ':') != NULL ? "%s[%s]:%d" : "%s%s:%d", i > 0 ? "," : "", host,
                   (int)member_count(server, "port"));
    }
}

void connection_write_addresses(const struct cli *cli, const struct cluster *c, const struct connection *how,
                                struct buf *out)
{
    json_auto_t *servers = list_servers(cli, c, how);

    use_certificate_names(cli, c, how, servers);
    write_servers(out, servers);
}

/* Whether the driver is to choose among the servers by their role. PgBouncer would answer from its cache, right or
 * wrong, and a standby cluster has no primary. */
static bool chooses_by_role(const struct cluster *c, const struct connection *how, const json_t *servers)
{
    bool several = how->route == VIA_MEMBERS || (how->route == VIA_VIP && json_array_size(servers) > 1);

    return several && how->only == NULL &&
           (how->prefer_standby || json_given(json_object_get(c->state, "config"), "standby_cluster") == NULL);
}

static void write_url(struct buf *out, const struct connection *how, const json_t *servers, const char *dbname)
{
    buf_printf(out, "postgresql://");
    write_escaped(out, "", how->username, "@");
    write_servers(out, servers);
    write_escaped(out, "/", dbname, "");
}

/* Returns what precedes the next option. Names are escaped, so a question mark can only begin the options. */
static const char *separator(struct buf *url)
{
    return strchr(buf_cstr(url), '?') != NULL ? "&" : "?";
}

/* For `read-write`, postgres.js 3 reads only default_transaction_read_only, which a standby has off too. */
static void write_wanted_role(struct buf *out, const struct cluster *c, const struct connection *how,
                              const json_t *servers)
{
    const char *primary = how->driver == FOR_POSTGRES_JS ? "primary" : "read-write";

    if (chooses_by_role(c, how, servers))
        buf_printf(out, "%starget_session_attrs=%s", separator(out), how->prefer_standby ? "prefer-standby" : primary);
}

static void write_hostaddr(struct buf *out, const json_t *servers)
{
    bool any = false;

    EACH_ITEM(servers, server)
        any = any || json_given(server, "address") != NULL;
    if (!any)
        return;
    EACH_ITEM_AT(servers, i, server) {
        buf_printf(out, "%s%s", i == 0 ? "&hostaddr=" : ",",
                   member_text(server, json_given(server, "address") != NULL ? "address" : "host"));
    }
}

static void write_servers_as_options(struct buf *out, const json_t *servers)
{
    EACH_ITEM_AT(servers, i, server)
        buf_printf(out, "%s%s", i == 0 ? "&host=" : ",", member_text(server, "host"));
    EACH_ITEM_AT(servers, i, server)
        buf_printf(out, "%s%d", i == 0 ? "&port=" : ",", (int)member_count(server, "port"));
}

/* tcp_user_timeout covers data on its way, and the keepalives a client that waits. A connection is given up a second
 * before the cluster gives up its primary. */
static void write_libpq(struct buf *out, const struct cluster *c, const struct connection *how, const json_t *servers,
                        const char *dbname)
{
    int64_t silence_s = cluster_setting(c, "ttl") - 1;
    bool as_options = how->driver == FOR_FRAMEWORK && json_array_size(servers) > 1;

    write_url(out, how, as_options ? NULL : servers, dbname);
    buf_printf(out, "?connect_timeout=%d&tcp_user_timeout=%d000&keepalives_idle=1&keepalives_interval=1", CONNECT_S,
               (int)(silence_s > SILENCE_MIN_S ? silence_s : SILENCE_MIN_S));
    if (as_options)
        write_servers_as_options(out, servers);
    write_hostaddr(out, servers);
    write_wanted_role(out, c, how, servers);
}

/* Both drivers send an option that they do not know to the server, which refuses it. lib/pq reads several hosts only
 * from options, and requires TLS by default. It knows "prefer" from 1.12.
 *
 * By default lib/pq prepares a statement in one transaction, and executes it in the next. Any PgBouncer may give that
 * one another server connection, where it executes another session's statement. pgx prepares by name. */
static void write_go(struct buf *out, const struct cluster *c, const struct connection *how, const json_t *servers,
                     const char *dbname, bool tls)
{
    bool several = json_array_size(servers) > 1;

    write_url(out, how, several ? NULL : servers, dbname);
    buf_printf(out, "?connect_timeout=%d", CONNECT_S);
    if (several) {
        write_servers_as_options(out, servers);
        write_wanted_role(out, c, how, servers);
    }
    if (how->route == VIA_PGBOUNCER)
        buf_printf(out, "&%s", how->driver == FOR_PGX ? "default_query_exec_mode=exec" : "binary_parameters=yes");
    if (!tls)
        buf_printf(out, "&sslmode=prefer");
}

/* asyncpg reads no timeouts from a URL, and knows target_session_attrs only from 0.28. */
static void write_asyncpg(struct buf *out, const struct cluster *c, const struct connection *how, const json_t *servers,
                          const char *dbname)
{
    write_url(out, how, servers, dbname);
    if (json_array_size(servers) > 1)
        write_wanted_role(out, c, how, servers);
}

static void write_postgres_js(struct buf *out, const struct cluster *c, const struct connection *how,
                              const json_t *servers, const char *dbname)
{
    write_url(out, how, servers, dbname);
    buf_printf(out, "?connect_timeout=%d&keep_alive=1", CONNECT_S);
    if (json_array_size(servers) > 1)
        write_wanted_role(out, c, how, servers);
    if (how->route == VIA_PGBOUNCER)
        buf_printf(out, "&prepare=false");
}

/* pgJDBC's keepalives use the kernel's intervals. PgBouncer before 1.22 loses statements that are prepared by name. */
static void write_jdbc(struct buf *out, const struct cluster *c, const struct connection *how, const json_t *servers,
                       const char *dbname)
{
    buf_printf(out, "jdbc:postgresql://");
    write_servers(out, servers);
    write_escaped(out, "/", dbname, "?");
    buf_printf(out, "connectTimeout=%d&tcpKeepAlive=true", json_array_size(servers) > 1 ? JDBC_CONNECT_S : CONNECT_S);
    if (how->answer_timeout_s != 0)
        buf_printf(out, "&socketTimeout=%u", how->answer_timeout_s);
    if (chooses_by_role(c, how, servers))
        buf_printf(out, "&targetServerType=%s", how->prefer_standby ? "preferSecondary" : "primary");
    if (how->route == VIA_PGBOUNCER)
        buf_printf(out, "&prepareThreshold=0");
    write_escaped(out, "&user=", how->username, "");
}

/* node-postgres reads none of the timeouts from a URI, and takes sslmode=require for verify-full. */
static void write_node(struct buf *out, const struct connection *how, const json_t *server, const char *dbname,
                       bool tls)
{
    json_auto_t *settings =
        json_pack("{s:s, s:i, s:s, s:s*, s:i, s:b, s:i}", "host", member_text(server, "host"), "port",
                  (int)member_count(server, "port"), "database", dbname, "user", how->username,
                  "connectionTimeoutMillis", 1000 * CONNECT_S, "keepAlive", true, "keepAliveInitialDelayMillis", 1000);
    text_auto *text = NULL;

    out->failed |= settings == NULL;
    if (how->answer_timeout_s != 0)
        json_add(settings, "query_timeout", json_integer(1000 * (json_int_t)how->answer_timeout_s));
    if (tls)
        json_add(settings, "ssl", json_pack("{s:b}", "rejectUnauthorized", how->verifies));
    text = json_dumps(settings, 0);
    buf_printf(out, "%s", text != NULL ? text : "");
}

bool connection_write(const struct cli *cli, const struct cluster *c, const struct connection *how, struct buf *out)
{
    const char *dbname = how->dbname != NULL ? how->dbname : "postgres";
    json_auto_t *servers = list_servers(cli, c, how);
    bool tls = cluster_uses_tls(cli, c);

    if (json_array_size(servers) == 0 || (how->driver == FOR_ANY && json_array_size(servers) > 1))
        return false;
    use_certificate_names(cli, c, how, servers);
    switch (how->driver) {
    case FOR_LIBPQ:
    case FOR_FRAMEWORK:
        write_libpq(out, c, how, servers, dbname);
        break;
    case FOR_JDBC:
        write_jdbc(out, c, how, servers, dbname);
        break;
    case FOR_NODE:
        write_node(out, how, json_array_get(servers, 0), dbname, tls);
        return true;
    case FOR_GO:
    case FOR_PGX:
        write_go(out, c, how, servers, dbname, tls);
        break;
    case FOR_ASYNCPG:
        write_asyncpg(out, c, how, servers, dbname);
        break;
    case FOR_POSTGRES_JS:
        write_postgres_js(out, c, how, servers, dbname);
        break;
    case FOR_ANY:
        write_url(out, how, servers, dbname);
        break;
    }
    if (connection_binds_channel(cli, c, how))
        buf_printf(out, "&channel_binding=require");
    if (tls)
        buf_printf(out, "%ssslmode=%s", separator(out), how->verifies ? "verify-full" : "require");
    if (tls && how->verifies && how->driver != FOR_POSTGRES_JS) /* it would send this option to the server */
        buf_printf(out, "&sslrootcert=ca.crt");
    return true;
}
