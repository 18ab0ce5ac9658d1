/* `certificate`: hands the operator's certificates to this host's agent, names them in the dynamic configuration, and
 * asks each server what it presents. node/installed.h has the members' part. */

#include "certificate_files.h"
#include "cli/client/connection.h"
#include "cli/client/request.h"
#include "os/clock.h"
#include "os/fs.h"
#include "os/tcp.h"
#include "pgquorum/join_protocol.h"
#include "pgquorum/scoped.h"
#include "pgquorum/secrets.h"
#include "pgquorum/text.h"

#include <fcntl.h>
#include <openssl/ssl.h>
#include <sys/socket.h>
#include <unistd.h>

#define NOT_SHOWN "it is stored, but %s does not show it; see `pgquorum doctor`, and whether the setting ssl is on"
enum { ANSWER_S = 3,
       POLL_MS = 500,
       WAIT_MS = 60000 };

/* certificate_describe() of what the member presents at this port; NULL if it does not answer with TLS. */
static json_t *presented(const json_t *member, int port)
{
    static const unsigned char ssl_request[] = {0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f};
    char address[ADDR_LEN], errmsg[ERRMSG_LEN], answer = 0;
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    SSL *ssl = SSL_new(context);
    json_t *found = NULL;
    fd_auto fd = -1;

    join_address(member_text(member, "host"), (unsigned)port, address);
    if (!member_is(member, "state", "unreachable") && (fd = tcp_connect(address, errmsg)) >= 0 &&
        fcntl(fd, F_SETFL, 0) == 0 &&
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){.tv_sec = ANSWER_S}, sizeof(struct timeval)) == 0 &&
        write_all(fd, ssl_request, sizeof(ssl_request)) == 0 && read(fd, &answer, 1) == 1 && answer == 'S' &&
        SSL_set_fd(ssl, fd) && SSL_connect(ssl) == 1 && SSL_get0_peer_certificate(ssl) != NULL) {
        found = certificate_describe(SSL_get0_peer_certificate(ssl));
        (void)SSL_shutdown(ssl);
    }
    SSL_free(ssl);
    SSL_CTX_free(context);
    return found;
}

static json_t *entry_for(const json_t *list, const json_t *member)
{
    const char *host = member_text(member, "host");

    return host[0] != '\0' ? installed_for(list, member_text(member, "name"), host) : NULL;
}

static bool is_presented(const json_t *entry, const json_t *found)
{
    return found != NULL && starts_with(member_text(entry, "pem"), member_text(found, "pem"));
}

/* Appends a row for each server. Returns a member whose running server has yet to change to `list`, NULL none. */
static const char *observe(const struct cli *cli, const struct cluster *c, const json_t *former, const json_t *list,
                           json_t *rows)
{
    const char *late = NULL;

    for (size_t i = 0; i < 2 * json_array_size(cluster_members(c)); i++) {
        const json_t *member = json_array_get(cluster_members(c), i / 2), *wanted = entry_for(list, member);
        bool pooler = i % 2 == 1;
        bool runs = member_is(member, "state", "running") || member_is(member, "state", "streaming");
        int port = pooler ? pooler_port(member) : (int)member_count(member, "port");
        json_auto_t *found = port != 0 ? presented(member, port) : NULL;

        if (port == 0)
            continue;
        if ((pooler ? found != NULL && cli->config->pgbouncer.manage_access : runs) &&
            (wanted != NULL ? !is_presented(wanted, found) : is_presented(entry_for(former, member), found)))
            late = member_text(member, "name");
        json_array_append_new(rows, json_pack("[s, s, O?, s, o?]", member_text(member, "name"),
                                              pooler ? "PgBouncer" : "PostgreSQL",
                                              json_array_get(json_object_get(found, "names"), 0),
                                              found != NULL ? member_text(found, "issuer") : "(no answer with TLS)",
                                              found ? json_time(member_count(found, "expires") * 1000000, ' ') : NULL));
    }
    return late;
}

/* With `former` and `list` NULL it does not wait. */
static int show(const struct cli *cli, const struct cluster *c, const json_t *former, const json_t *list)
{
    static const struct column columns[] = {
        {.title = "Member"}, {.title = "Server"}, {.title = "First name"}, {.title = "Issuer"}, {.title = "Expires"}};
    uint64_t until_ms = monotonic_ms() + WAIT_MS;
    json_auto_t *rows = json_array();
    const char *late;

    while ((late = observe(cli, c, former, list, rows)) != NULL && monotonic_ms() < until_ms) {
        json_array_clear(rows);
        cli_sleep_ms(POLL_MS);
    }
    table_print(cli->io.out, FORMAT_PRETTY, NULL, columns, sizeof(columns) / sizeof(columns[0]), rows);
    EACH_ITEM(cluster_members(c), member) {
        if (list != NULL && member_count(member, "port") != 0 && entry_for(list, member) == NULL)
            cli_say(cli, "Warning: " CERTIFICATE_NEEDED, member_text(member, "name"), member_text(member, "host"));
    }
    return late == NULL ? 0 : cli_error(cli, NOT_SHOWN, late);
}

static bool is_used(const struct cluster *c, const json_t *list, const json_t *entry)
{
    bool used = false;

    for (size_t i = 0; i < json_array_size(cluster_members(c)); i++)
        used = used || entry_for(list, json_array_get(cluster_members(c), i)) == entry;
    return used;
}

/* The new certificates come first. A former one stays while it is a member's only one. */
static int make_list(const struct cli *cli, const struct cluster *c, json_t *former, json_t *list)
{
    int rv = certificates_read(cli, list);

    for (size_t i = 0; i < json_array_size(list) && rv == 0; i++) {
        json_auto_t *alone = json_pack("[O]", json_array_get(list, i));
        text_auto *names = json_dumps(json_object_get(json_array_get(list, i), "names"), 0);

        if (!is_used(c, alone, json_array_get(list, i)))
            rv = cli_error(cli, "nothing was changed: no member's name or address is among the subject alternative "
                                "names %s. If clients reach every member by one of them, give that with --name",
                           names);
    }
    json_array_extend(list, former);
    for (size_t i = json_array_size(list); i-- > 0;) {
        if (!is_used(c, list, json_array_get(list, i)))
            json_array_remove(list, i);
    }
    return rv;
}

static const char *refusal(const struct cli *cli, const struct cluster *c)
{
    const struct config_role *role = &cli->config->postgresql.replication;

    if (cli->config->postgresql.data_dir == NULL || cli->config->witness)
        return "run this command on a database host, as root";
    if (cluster_paused(c))
        return "the cluster is paused; run `pgquorum resume` first";
    if (same_text(role->sslmode, "verify-full") || (same_text(role->sslmode, "verify-ca") && role->sslrootcert == NULL))
        return "postgresql.authentication needs sslmode verify-ca with sslrootcert, or a mode that does not verify";
    for (size_t i = 0; i < json_array_size(cluster_members(c)); i++) {
        const json_t *facts = json_object_get(json_array_get(cluster_members(c), i), "pgquorum");

        if (strverscmp(member_text(facts, "version"), "0.4.0") < 0)
            return "every member must run pgquorum 0.4.0 or later";
    }
    return NULL;
}

/* `list` NULL removes all. */
static int store(const struct cli *cli, const json_t *list)
{
    text_auto *secret = json_dumps(list, JSON_COMPACT), *body = NULL;
    char id[SECRET_ID_LEN], errmsg[ERRMSG_LEN];
    json_auto_t *patch = NULL, *answer = NULL;

    if (list != NULL && cli_secret_add(cli, INSTALLED, secret, "", id) != 0)
        return 1;
    patch = json_pack("{s:s?}", INSTALLED, list != NULL ? id : NULL);
    body = json_dumps(patch, 0);
    answer = request_local(cli, "PATCH", "/config", body, errmsg);
    return answer != NULL ? 0 : cli_error(cli, "%s", errmsg);
}

int certificate_verb(struct cli *cli)
{
    unsigned nr = cli->args.texts_nr;
    bool install = nr > 1 && same_text(cli->args.texts[0], "install");
    json_auto_t *list = install ? json_array() : NULL, *former = NULL;
    cluster_auto c = {0};
    int rv;

    if (!install && (cli_flag(cli, "name") || nr > 1 || (nr == 1 && !same_text(cli->args.texts[0], "remove"))))
        return cli_usage_error(cli, "Expected install with a certificate and its key, remove, or nothing.");
    if ((rv = cluster_find(cli, NULL, &c)) != 0 || nr == 0)
        return rv != 0 ? rv : show(cli, &c, NULL, NULL);
    if (refusal(cli, &c) != NULL)
        return cli_error(cli, "nothing was changed: %s", refusal(cli, &c));
    former = certificates_installed(cli, c.state);
    if ((rv = cluster_need_quorum(cli, &c)) != 0 || (install && (rv = make_list(cli, &c, former, list)) != 0) ||
        (!json_equal(list, former) && (rv = store(cli, list)) != 0) || (rv = show(cli, &c, former, list)) != 0)
        return rv;
    cli_say(cli, "A member that is down follows when it returns. Clients and standby clusters that verify the server "
                 "must trust the root of these issuers.");
    return 0;
}
