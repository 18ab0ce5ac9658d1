/* `certificate`: hands the operator's certificates to this host's agent, names them in the dynamic configuration, and
 * asks each server what it presents. services/secrets/installed.h has the members' part. */

#include "certificate_clients.h"
#include "certificate_files.h"
#include "cli/client/connection.h"
#include "cli/client/request.h"
#include "cli/internal.h"
#include "cli/wait.h"
#include "os/fs.h"
#include "os/tcp.h"
#include "pgquorum/api/findings.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/join/installed_chain.h"
#include "pgquorum/join/join_protocol.h"

#include <fcntl.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <sys/socket.h>
#include <unistd.h>

#define NOT_SHOWN "it is stored, but %s does not show it; see `pgquorum doctor`, and whether the setting ssl is on"
#define OTHER_KEY "Use another kind of key, such as RSA or ECDSA P-256"
enum { ANSWER_S = 3, POLL_MS = 100, WAIT_MS = 60000 };

/* certificate_describe() of what the member presents at this port; NULL if it does not answer with TLS.
 * *ret_broken: the server itself has ended the handshake, as it does if it cannot use its key. */
static json_t *presented(const struct api_member *member, int port, bool *ret_broken)
{
    static const unsigned char ssl_request[] = {0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f};
    char address[ADDR_LEN], errmsg[ERRMSG_LEN], answer = 0;
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    SSL *ssl = SSL_new(context);
    json_t *found = NULL;
    fd_auto fd = -1;

    join_address(member->host, (unsigned)port, address);
    if (member->state != API_UNREACHABLE)
        fd = tcp_connect(address, errmsg);
    if (fd >= 0 && fcntl(fd, F_SETFL, 0) == 0 &&
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){.tv_sec = ANSWER_S}, sizeof(struct timeval)) == 0 &&
        write_all(fd, ssl_request, sizeof(ssl_request)) == 0 && read(fd, &answer, 1) == 1 && answer == 'S' &&
        SSL_set_fd(ssl, fd) && SSL_connect(ssl) == 1 && SSL_get0_peer_certificate(ssl) != NULL) {
        found = certificate_describe(SSL_get0_peer_certificate(ssl));
        (void)SSL_shutdown(ssl);
    }
    *ret_broken = ERR_GET_REASON(ERR_peek_last_error()) == SSL_R_SSLV3_ALERT_HANDSHAKE_FAILURE;
    ERR_clear_error();
    SSL_free(ssl);
    SSL_CTX_free(context);
    return found;
}

static json_t *entry_for(const json_t *list, const struct api_member *member)
{
    const char *host = member->host;

    return host[0] != '\0' ? installed_for(list, member->name, host) : NULL;
}

/* An entry's PEM text begins with the server's own certificate, which is all that `found` has. */
static bool is_presented(const json_t *entry, const json_t *found)
{
    return found != NULL && starts_with(member_text(entry, "pem"), member_text(found, "pem"));
}

/* A change from the list `former` to `list`, and how far the servers have come. NULL is the empty list. */
struct change {
    const struct cli *cli;
    const struct cluster *cluster;
    const json_t *former, *list;
    json_t *servers;          /* the result's field of that name */
    const char *late;         /* a member whose running server has yet to change; NULL none */
    char failure[ERRMSG_LEN]; /* of a handshake; "" none */
};

static void observe_server(struct change *change, const struct api_member *member, bool pooler)
{
    const char *name = member->name, *server = pooler ? "PgBouncer" : "PostgreSQL";
    int port = pooler ? pooler_port(member) : (int)member->port;
    const json_t *wanted = entry_for(change->list, member);
    json_auto_t *found = NULL;
    bool broken;      /* the server has ended the TLS handshake */
    bool must_change; /* it runs and gets its certificate from the agent, so the command waits for it */
    bool changed;     /* it presents the new certificate, or no longer the removed one */

    if (port == 0)
        return;
    found = presented(member, port, &broken);
    if (broken)
        errmsg_set(change->failure, "%s on %s cannot make a TLS handshake; see its log", server, name);
    if (pooler)
        must_change = found != NULL && change->cli->config->pgbouncer.manage_access;
    else
        must_change = member->state == API_RUNNING || member->state == API_STREAMING;
    if (wanted != NULL) {
        changed = is_presented(wanted, found);
    } else {
        changed = entry_for(change->former, member) == NULL ||
                  (!broken && !is_presented(entry_for(change->former, member), found));
    }
    if (must_change && !changed)
        change->late = name;
    json_array_append_new(change->servers,
                          json_pack("{s:s, s:s, s:O?, s:O?, s:o?}", "member", name, "server", server, "names",
                                    json_object_get(found, "names"), "issuer", json_object_get(found, "issuer"),
                                    "expires",
                                    found != NULL ? json_time(member_count(found, "expires") * 1000000, 'T') : NULL));
}

/* Asks every server which certificate it presents. Each member tests its certificate before any switches, but a server
 * can still fail because of its own TLS settings. */
static void observe(struct change *change)
{
    document_auto struct api_findings report =
        api_findings_take(cli_get_json(change->cli, change->cluster->base, "/findings"));

    json_array_clear(change->servers);
    change->late = NULL;
    change->failure[0] = '\0';
    EACH_OF(change->cluster->api.members, change->cluster->api.members_nr, member) {
        observe_server(change, member, false);
        observe_server(change, member, true);
    }
    EACH_OF(report.findings, report.findings_nr, finding) {
        if (same_text(finding->code, "certificate_unusable"))
            errmsg_set(change->failure, "%s", finding->what);
    }
}

/* Waits until every running server has changed. Returns false only if a handshake begins to fail, since an earlier
 * failure may be what the change is to repair. After a timeout it returns true, and show() reports change->late. */
static bool await_servers(struct change *change)
{
    struct wait wait = wait_begin(change->cli, "the servers to load the certificate", WAIT_MS, POLL_MS);

    while (wait_again(&wait)) {
        bool worked = change->failure[0] == '\0';

        observe(change);
        if (worked && change->failure[0] != '\0')
            return false;
        if (change->late == NULL)
            break;
    }
    return true;
}

static json_t *table_row(const json_t *server)
{
    const char *issuer = json_string_value(json_object_get(server, "issuer"));
    char expires[NAME_LEN];

    snprintf(expires, sizeof(expires), "%s", member_text(server, "expires"));
    if (expires[0] != '\0')
        expires[strlen("YYYY-MM-DD")] = ' ';
    return json_pack("[s, s, O?, s, s?]", member_text(server, "member"), member_text(server, "server"),
                     json_array_get(json_object_get(server, "names"), 0),
                     issuer != NULL ? issuer : "(no answer with TLS)", expires[0] != '\0' ? expires : NULL);
}

static int show(const struct change *change)
{
    static const struct column columns[] = {
        {.title = "Member"}, {.title = "Server"}, {.title = "First name"}, {.title = "Issuer"}, {.title = "Expires"}};
    const struct cli *cli = change->cli;
    json_auto_t *rows = json_array();

    EACH_ITEM(change->servers, server)
        json_array_append_new(rows, table_row(server));
    table_print(cli->io.out, FORMAT_PRETTY, NULL, columns, LENGTH_OF(columns), rows);
    EACH_OF(change->cluster->api.members, change->cluster->api.members_nr, member) {
        if (change->list != NULL && member->port != 0 && entry_for(change->list, member) == NULL)
            cli_say_warning(cli, CERTIFICATE_NEEDED, member->name, member->host);
    }
    if (change->failure[0] != '\0')
        cli_say_warning(cli, "%s", change->failure);
    return change->late == NULL ? 0 : cli_error(cli, NOT_SHOWN, change->late);
}

static bool is_used(const struct cluster *c, const json_t *list, const json_t *entry)
{
    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (entry_for(list, member) == entry)
            return true;
    }
    return false;
}

/* The new certificates come first. A former one stays while it is a member's only one. */
static int make_list(const struct cli *cli, const struct cluster *c, json_t *former, json_t *list)
{
    int rv = certificates_read(cli, list);

    for (size_t i = 0; i < json_array_size(list) && rv == 0; i++) {
        json_auto_t *alone = json_pack("[O]", json_array_get(list, i));
        text_auto *names = json_dumps(json_object_get(json_array_get(list, i), "names"), 0);
        const char *error = chain_handshake_error(member_text(json_array_get(list, i), "pem"));

        if (error != NULL) {
            rv =
                cli_error(cli, "nothing was changed: a TLS handshake fails with the certificate for %s: %s. " OTHER_KEY,
                          names, error);
        } else if (!is_used(c, alone, json_array_get(list, i))) {
            rv = cli_error(cli,
                           "nothing was changed: no member's name or address is among the subject alternative "
                           "names %s. If clients reach every member by one of them, give that with --name",
                           names);
        }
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
    /* Replication must survive the change. An installed certificate need not have the address that verify-full would
     * check, and the agent can add the new roots only to a configured sslrootcert. */
    if (same_text(role->sslmode, "verify-full") || (same_text(role->sslmode, "verify-ca") && role->sslrootcert == NULL))
        return "postgresql.authentication needs sslmode verify-ca with sslrootcert, or a mode that does not verify";
    return NULL;
}

/* Stores the list as a secret, and names that in the dynamic configuration. NULL removes all certificates. */
static int store(const struct cli *cli, const json_t *list)
{
    text_auto *secret = json_dumps(list, JSON_COMPACT), *body = NULL;
    char id[SECRET_ID_LEN], errmsg[ERRMSG_LEN];
    json_auto_t *patch = NULL, *answer = NULL;

    if (list != NULL && cli_secret_add(cli, INSTALLED, secret, "", id) != 0)
        return 1;
    patch = json_pack("{s:s?}", INSTALLED, list != NULL ? id : NULL); /* a JSON null deletes the key */
    body = json_dumps(patch, 0);
    answer = request_local(cli, "PATCH", "/config", body, errmsg);
    return answer != NULL ? 0 : cli_error(cli, "%s", errmsg);
}

static int undo(const struct change *failed)
{
    struct change back = *failed;

    back.former = failed->list;
    back.list = failed->former;
    if (store(back.cli, back.list) != 0 || !await_servers(&back) || show(&back) != 0) {
        return cli_error(back.cli, "%s. Install another certificate, or run `pgquorum certificate remove`",
                         failed->failure);
    }
    result_set_changed(back.cli, false);
    return cli_error(back.cli, "the cluster keeps its former certificates: %s. " OTHER_KEY, failed->failure);
}

static int make_change(struct change *change)
{
    bool differs = !json_equal(change->list, change->former);
    bool had_any = json_given(json_object_get(change->cluster->state, "config"), INSTALLED) != NULL;

    if (differs && store(change->cli, change->list) != 0)
        return 1;
    result_set_changed(change->cli, differs && (had_any || change->list != NULL));
    if (!await_servers(change) && differs)
        return undo(change);
    return show(change);
}

int certificate_verb(struct cli *cli)
{
    bool install = same_text(cli->subcommand->name, "install");
    json_auto_t *list = install ? json_array() : NULL, *former = NULL;
    cluster_auto c = {0};
    struct change change = {.cli = cli, .cluster = &c};
    char clients_file[PATH_MAX];
    int rv;

    rv = cluster_find(cli, NULL, &c);
    if (rv != 0)
        return rv;
    change.servers = result_list(cli, "servers");
    observe(&change);
    if (cli->args.texts_nr == 0)
        return show(&change);
    if (refusal(cli, &c) != NULL)
        return cli_error(cli, "nothing was changed: %s", refusal(cli, &c));
    former = certificates_installed(cli, c.state);
    rv = cluster_need_quorum(cli, &c);
    if (rv == 0 && install)
        rv = make_list(cli, &c, former, list);
    if (rv == 0)
        rv = certificate_prepare_clients(cli, &c, former, list);
    if (rv != 0)
        return rv;
    change.former = former;
    change.list = list;
    rv = make_change(&change);
    if (rv != 0)
        return rv;
    cli_say(cli, "A member that is down follows when it returns. Clients and standby clusters that verify the server "
                 "must trust the root of these issuers.");
    if (install) {
        const char *path = managed_clients_file(cli->config, clients_file);

        cli_say(cli, "It is in %s.", path);
        json_add_text(cli->result, "ca_file", path);
    }
    return 0;
}
