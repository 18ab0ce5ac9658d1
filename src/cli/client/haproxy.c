/* Writes haproxy.cfg for HAProxy 2.6 and later. conf/haproxy.cfg is this text for three members.
 *
 * A check of /primary alone has two results, so it must take a silent agent either for a lost primary, and end healthy
 * sessions, or for nothing, and leave sessions on a lost host. TCP_USER_TIMEOUT would end those, but also a COPY that
 * waits for a lock. So HAProxy checks three facts about each member, and its own frontend `judge` turns them into one
 * of three states:
 *
 *                 the agent says "not primary",                another member is the primary, or
 *                 or PostgreSQL's port does not answer         this one has been in doubt for ttl
 *     UP (200) ---------------------------------------> DRAINING (404) -------------------------> DOWN (503)
 *     gets new connections                              keeps its sessions                        loses them
 *
 * Only its agent's word makes a member UP, and at most one is. A primary becomes a standby only by a restart, which
 * ends its sessions and closes its port. The judge counts checks instead of reading a clock, so a stall of HAProxy's
 * own host ends no session.
 *
 * After a reload, the former process keeps its sessions but stops all checks. Keepalives do not end a session that has
 * unacknowledged data, so a writer would stay on a lost host for 15 minutes. That process therefore ends after ttl,
 * which is as long as the judge leaves a session on such a host. */

#include "haproxy.h"

#include "connection.h"
#include "foreign.h"
#include "pgquorum/base/address.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/tls.h"

#include <string.h>

enum {
    JUDGE_PORT = 5002,
    JUDGE_INTERVAL_MS = 100,
    CONNECT_MS = 250, /* also the interval of the checks, and of the attempts of a connection that waits */
    ANSWER_MS = 500,
    START_MS = 1000, /* HAProxy takes every server for up until its first check has ended */
    TTL_MIN_S = 2,
    WAIT_TTLS = 10,
    KEEPALIVE_PROBES = 3,
    SERVER_TEXT_LEN = ADDR_LEN + 64,
};

_Static_assert(START_MS > CONNECT_MS + ANSWER_MS, "the first checks end before the judge believes them");

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

/* A member as words of the configuration. */
struct server {
    char name[NAME_LEN + 16];
    char postgres[SERVER_TEXT_LEN]; /* host:port */
    char api[SERVER_TEXT_LEN];      /* host:port, and the options of a check */
    bool is_for_readers;
};

struct servers {
    struct server list[MEMBERS_MAX];
    unsigned nr;
};

/* ---- members ---- */

/* HAProxy allows few characters in a name. A name that we change ends with a colon and a number, so it stays unique. */
static void name_server(struct server *s, const char *name, unsigned number)
{
    bool changed = name[0] == '\0';

    snprintf(s->name, NAME_LEN, "%s", name);
    for (char *at = s->name; *at != '\0'; at++) {
        if (strchr(at == s->name ? ALPHANUMERIC : ALPHANUMERIC "-_.", *at) == NULL) {
            *at = '_';
            changed = true;
        }
    }
    if (changed)
        text_append(s->name, sizeof(s->name), ":%u", number);
}

static bool is_plain_host(const char *host)
{
    return is_ip(host) || (host[0] != '\0' && host[strspn(host, ALPHANUMERIC "-_.")] == '\0');
}

static void write_address(char ret[SERVER_TEXT_LEN], const char *host, unsigned port)
{
    snprintf(ret, SERVER_TEXT_LEN, strchr(host, ':') != NULL ? "[%s]:%u" : "%s:%u", host, port);
}

/* Members publish https also if they accept plain HTTP, which spares the agent a handshake for each check. */
static bool answers_plain_http(const struct cli *cli, const char *address)
{
    char url[URL_LEN + sizeof("/liveness")];
    call_auto call = {.url = url};

    snprintf(url, sizeof(url), "http://%s/liveness", address);
    http_client_run(cli->http, &call, 1, CLI_FIND_MS, NULL, NULL);
    return call.err == 0 && call.status == 200;
}

static bool address_server(const struct cli *cli, const struct api_member *member, struct server *s)
{
    const char *host = member->host, *tls = "";
    char base[URL_LEN], api_host[ADDR_LEN];
    unsigned api_port;

    if (!member_base(member, base) || address_split(strstr(base, "://") + 3, api_host, &api_port) != 0 ||
        !is_plain_host(host) || !is_plain_host(api_host))
        return false;
    write_address(s->postgres, host, (unsigned)member->port);
    write_address(s->api, api_host, api_port);
    if (starts_with(base, "https:") && !answers_plain_http(cli, s->api))
        tls = " check-ssl verify none";
    text_append(s->api, sizeof(s->api), " check%s", tls);
    return true;
}

static int list_servers(const struct cli *cli, const struct cluster *c, struct servers *ret)
{
    EACH_OF(c->api.members, c->api.members_nr, member) {
        struct server *s = &ret->list[ret->nr];

        if (member->host[0] == '\0' || foreign_at_member(cli, member))
            continue;
        if (ret->nr == MEMBERS_MAX)
            return cli_error(cli, "the cluster reports more than %d members", MEMBERS_MAX);
        if (!address_server(cli, member, s))
            return cli_error(cli,
                             "HAProxy needs a host and a port in postgresql.connect_address and "
                             "restapi.connect_address of %s",
                             member->name);
        s->is_for_readers = readers_prefer(member);
        name_server(s, member->name, ++ret->nr);
    }
    return ret->nr > 0 ? 0 : cli_error(cli, "Can not find a suitable member");
}

/* ---- text ---- */

/* Writes `line` for each server, with its words in place of $name, $postgres and $api. */
static void write_each(struct buf *out, const struct servers *servers, const char *line)
{
    for (const struct server *s = servers->list; s < servers->list + servers->nr; s++) {
        const char *at = line;

        while (*at != '\0') {
            if (starts_with(at, "$name")) {
                buf_printf(out, "%s", s->name);
                at += strlen("$name");
            } else if (starts_with(at, "$postgres")) {
                buf_printf(out, "%s", s->postgres);
                at += strlen("$postgres");
            } else if (starts_with(at, "$api")) {
                buf_printf(out, "%s", s->api);
                at += strlen("$api");
            } else {
                buf_printf(out, "%c", *at);
                at++;
            }
        }
    }
}

/* How often the judge is asked during START_MS. */
static unsigned checks_at_start(const struct servers *servers)
{
    return servers->nr * (START_MS / JUDGE_INTERVAL_MS);
}

static void write_head(struct buf *out, int ttl_s)
{
    buf_printf(out,
               "# /etc/haproxy/haproxy.cfg, from `pgquorum dsn -f haproxy`.\n"
               "# Print it again when the members or ttl change.\n"
               "# Port %d leads to the primary, port %d to the standbys. docs/connect/address.md explains the rest.\n"
               "# This host must reach the members' REST ports, which show anybody the cluster's state and\n"
               "# settings, but no passwords or rows.\n",
               HAPROXY_PRIMARY_PORT, HAPROXY_STANDBYS_PORT);
    buf_printf(out,
               "global\n"
               "    # Keep this above the sum of the two ports' maxconn: the judge needs connections too.\n"
               "    maxconn 2100\n"
               "    # A reload is safe: the former process, which checks nothing, ends its sessions after ttl.\n"
               "    hard-stop-after %ds\n"
               "    # Otherwise a second HAProxy could share a port, and mix two clusters' clients or checks.\n"
               "    noreuseport\n"
               "    max-spread-checks 50ms\n"
               "    set-var proc.checks int(0)\n"
               "    set-var proc.host hostname\n"
               "    # systemd starts HAProxy as root.\n"
               ".if defined(NOTIFY_SOCKET)\n"
               "    user haproxy\n"
               "    group haproxy\n"
               ".endif\n",
               ttl_s);
    buf_printf(out,
               "\ndefaults\n"
               "    mode tcp\n"
               "    maxconn 1000\n"
               "    # If a round trip to a member can take longer than this, raise it and `inter`.\n"
               "    timeout connect %dms\n"
               "    timeout check %dms\n"
               "    timeout client 24d\n"
               "    timeout server 24d\n"
               "    retries %d\n"
               "    option redispatch 1\n"
               "    option tcpka\n"
               "    clitcpka-idle 30s\n"
               "    clitcpka-intvl 10s\n"
               "    clitcpka-cnt %d\n"
               "    srvtcpka-idle 1s\n"
               "    srvtcpka-intvl %ds\n"
               "    srvtcpka-cnt %d\n"
               "    default-server inter %dms fall 1 rise 1 init-addr libc,none\n",
               CONNECT_MS, ANSWER_MS, WAIT_TTLS * ttl_s * (1000 / CONNECT_MS), KEEPALIVE_PROBES,
               (ttl_s + KEEPALIVE_PROBES - 1) / KEEPALIVE_PROBES, KEEPALIVE_PROBES, CONNECT_MS);
}

static void write_primary(struct buf *out, const struct servers *servers, int ttl_s)
{
    buf_printf(out,
               "\nlisten primary\n"
               "    bind 127.0.0.1:%d\n"
               "    option httpchk\n"
               "    http-check send hdr member %%[srv_name]\n"
               "    http-check disable-on-404\n"
               "    # Without a primary, a new connection waits for up to %d s, by retrying a closed port.\n"
               "    server no:primary 127.0.0.1:1 backup\n"
               "    # After a start, every member counts as up until its first check has ended. Connections wait "
               "for that.\n"
               "    tcp-request inspect-delay %dms\n"
               "    tcp-request content accept if { var(proc.checks) -m int gt %u } || WAIT_END\n"
               "    default-server addr 127.0.0.1 port %d inter %dms fall 2 on-marked-down shutdown-sessions\n",
               HAPROXY_PRIMARY_PORT, WAIT_TTLS * ttl_s, START_MS, checks_at_start(servers), JUDGE_PORT,
               JUDGE_INTERVAL_MS);
    write_each(out, servers, "    server $name $postgres check\n");
}

/* A standby takes no COPY FROM, so tcp-ut costs nothing here. HAProxy 2.6 accepts it in default-server, but ignores
 * it. */
static void write_standbys(struct buf *out, const struct servers *servers, int ttl_s)
{
    bool has_read_replica = ANY_OF(servers->list, servers->nr, s, s->is_for_readers);

    buf_printf(out,
               "\n# A standby that lags gets no new connections. Its sessions end only when its host is silent.\n"
               "listen standbys\n"
               "    bind 127.0.0.1:%d\n"
               "    use_backend primary if { nbsrv(standbys) eq 0 }\n"
               "    # A cancel request is a new connection, so each application host stays on one standby.\n"
               "    balance hash src,concat(@,proc.host)\n"
               "    hash-type consistent\n",
               HAPROXY_STANDBYS_PORT);
    if (has_read_replica) {
        buf_printf(out, "    # The other standbys get new connections only while no read replica does.\n"
                        "    option allbackups\n");
    }
    EACH_OF(servers->list, servers->nr, s) {
        buf_printf(out, "    server %s %s track says_standby/%s tcp-ut %ds%s\n", s->name, s->postgres, s->name, ttl_s,
                   has_read_replica && !s->is_for_readers ? " backup" : "");
    }
}

static void write_judge(struct buf *out, const struct servers *servers, int ttl_s)
{
    buf_printf(out,
               "\n# Answers the checks of `primary` from the backends below, so that a silent REST port ends nothing.\n"
               "# 200: the member gets new connections. 404: it only keeps its sessions. 503: its sessions end.\n"
               "frontend judge\n"
               "    mode http\n"
               "    bind 127.0.0.1:%d\n"
               "    timeout client 5s\n"
               "    # After a start, wait for the first results.\n"
               "    http-request set-var(proc.checks) var(proc.checks),add(1)\n"
               "    http-request return status 404 if { var(proc.checks) -m int le %u }\n",
               JUDGE_PORT, checks_at_start(servers));
    write_each(out, servers,
               "    http-request set-var(txn.yes) srv_is_up(says_primary/$name) if { hdr(member) $name }\n"
               "    http-request set-var(txn.no) srv_is_up(says_not_primary/$name) if { hdr(member) $name }\n"
               "    http-request set-var(txn.open) srv_is_up(port_open/$name) if { hdr(member) $name }\n");
    buf_printf(out,
               "    acl says_primary var(txn.yes) -m bool\n"
               "    acl says_not_primary var(txn.no) -m bool\n"
               "    acl port_open var(txn.open) -m bool\n"
               "    # Sessions end when another member is the primary,\n"
               "    http-request set-var(proc.primary) hdr(member) if says_primary { nbsrv(says_primary) eq 1 }\n"
               "    http-request return status 503 unless { hdr(member),strcmp(proc.primary) eq 0 }\n"
               "    # or when this one has denied it, or its host has been silent, for %d s.\n"
               "    http-request set-var(proc.doubts) int(0) if says_primary || port_open !says_not_primary\n"
               "    http-request set-var(proc.doubts) var(proc.doubts),add(1)\n"
               "    http-request return status 503 if { var(proc.doubts) -m int gt %d }\n"
               "    # The agent's last answer holds until PostgreSQL's port closes: it may reopen as a standby.\n"
               "    http-request set-var(proc.confirmed) bool(1) if says_primary\n"
               "    http-request set-var(proc.confirmed) bool(0) if says_not_primary || !port_open\n"
               "    http-request return status 200 if { var(proc.confirmed) -m bool }\n"
               "    http-request return status 404\n",
               ttl_s, ttl_s * (1000 / JUDGE_INTERVAL_MS));
}

static void write_question(struct buf *out, const struct servers *servers, const char *backend, const char *path,
                           int status)
{
    buf_printf(out, "\nbackend %s\n    option httpchk OPTIONS %s\n    http-check expect status %d\n", backend, path,
               status);
    write_each(out, servers, "    server $name $api\n");
}

int haproxy_print(const struct cli *cli, const struct cluster *c)
{
    int64_t given_s = cluster_setting(c, "ttl");
    int ttl_s = given_s > TTL_MIN_S ? (int)given_s : TTL_MIN_S;
    struct servers servers = {0};
    buf_auto text = {.max = 1 << 20};
    int rv = list_servers(cli, c, &servers);

    if (rv != 0)
        return rv;
    write_head(&text, ttl_s);
    write_primary(&text, &servers, ttl_s);
    write_standbys(&text, &servers, ttl_s);
    write_judge(&text, &servers, ttl_s);
    write_question(&text, &servers, "says_primary", "/primary", 200);
    write_question(&text, &servers, "says_not_primary", "/primary", 503);
    write_question(&text, &servers, "says_standby", "/replica?lag=16MB", 200);
    buf_printf(&text, "\n# These checks stop short of a connection, so PostgreSQL does not see them.\n"
                      "backend port_open\n");
    write_each(&text, &servers, "    server $name $postgres check\n");
    if (text.failed)
        return cli_error(cli, "out of memory");
    fputs(buf_cstr(&text), cli->io.out);
    if (cli->config->restapi.verify_client == TLS_VERIFY_REQUIRED)
        fprintf(cli->io.err, "Warning: the REST API requires a client certificate. Add `crt FILE` to each line with "
                             "check-ssl, or HAProxy finds no primary.\n");
    return 0;
}
