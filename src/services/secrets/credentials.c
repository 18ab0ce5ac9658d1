#include "credentials.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <string.h>

enum {
    /* In TLS 1.3 the client's handshake ends before the server has judged its certificate. */
    REFUSAL_WAIT_MS = 300,
    AGAIN_MS = 2000,
};

int credentials_load(const struct config *config, struct tls_context **ret, char *errmsg)
{
    const struct config_raft *raft = &config->raft;
    struct tls_files files = {.certfile = raft->certfile,
                              .keyfile = raft->keyfile,
                              .keyfile_password = raft->keyfile_password,
                              .cafile = raft->cafile};
    int rv = 0;

    *ret = NULL;
    if (raft->certfile != NULL)
        return tls_peer_mutual_new(&files, ret, errmsg);
    if (raft->password != NULL)
        rv = tls_peer_psk_new(raft->password, config->scope, ret, errmsg);
    if (*ret != NULL && raft->accepted_password != NULL)
        rv = tls_peer_psk_accept(*ret, raft->accepted_password, config->scope, errmsg);
    if (rv != 0) {
        tls_context_free(*ret);
        *ret = NULL;
    }
    return rv;
}

bool credentials_unchanged(const struct config *before, const struct config *after)
{
    return before->raft.certfile == NULL && after->raft.certfile == NULL &&
           same_text(before->raft.password, after->raft.password) &&
           same_text(before->raft.accepted_password, after->raft.accepted_password);
}

static void probe_opened(void *ctx, struct net_conn *conn, const char *cert_name)
{
    struct credentials_probe *probe = ctx;

    (void)conn;
    (void)cert_name;
    probe->opened_ms = probe->check->clock->now_ms(probe->check->clock->ctx);
}

static void probe_received(void *ctx, struct net_conn *conn, const void *bytes, size_t len)
{
    (void)ctx;
    (void)conn;
    (void)bytes;
    (void)len;
}

static void probe_drained(void *ctx, struct net_conn *conn)
{
    (void)ctx;
    (void)conn;
}

static void probe_closed(void *ctx, struct net_conn *conn, enum net_end end, const char *reason)
{
    struct credentials_probe *probe = ctx;
    struct credentials_check *check = probe->check;

    (void)conn;
    (void)end;
    probe->conn = NULL;
    check->failed_ids[check->failed_nr++] = probe->id;
    if (check->problem[0] == 0)
        snprintf(check->problem, REASON_LEN, "a new connection to %s fails: %.150s", probe->name, reason);
}

/* The members to try. For the others, the peer channel keeps trying and logs why it fails. */
static unsigned select_peers(const struct credentials_check *check, const struct dcs *dcs, struct dcs_peer *ret)
{
    unsigned all = dcs_peers(dcs, ret, MEMBERS_MAX);
    unsigned selected = 0;

    for (unsigned i = 0; i < all; i++) {
        if (ret[i].info->connected || ids_contain(check->failed_ids, check->failed_nr, ret[i].info->id))
            ret[selected++] = ret[i];
    }
    return selected;
}

static void begin_round(struct credentials_check *check, const struct dcs *dcs)
{
    struct dcs_peer peers[MEMBERS_MAX];
    unsigned peers_nr = select_peers(check, dcs, peers);

    check->failed_nr = 0;
    check->due_ms = 0;
    check->running = true;
    check->problem[0] = 0;
    for (unsigned i = 0; i < peers_nr; i++) {
        struct credentials_probe *probe = &check->probes[i];
        struct net_user user = {.ctx = probe,
                                .opened = probe_opened,
                                .received = probe_received,
                                .closed = probe_closed,
                                .drained = probe_drained};

        *probe = (struct credentials_probe){.check = check, .id = peers[i].info->id};
        memcpy(probe->name, peers[i].info->name, sizeof(probe->name));
        if (check->net->connect(check->net->ctx, peers[i].info->address, 0, &user, &probe->conn) != 0)
            probe_closed(probe, NULL, false, "it cannot be started");
    }
}

/* Closes the connections that were not refused. The network port's deadline ends the others. */
static bool round_ended(struct credentials_check *check, uint64_t now_ms)
{
    bool ended = true;

    for (struct credentials_probe *probe = check->probes; probe < check->probes + MEMBERS_MAX; probe++) {
        if (probe->conn != NULL && probe->opened_ms != 0 && now_ms >= probe->opened_ms + REFUSAL_WAIT_MS) {
            check->net->close(check->net->ctx, probe->conn);
            probe->conn = NULL;
        }
        ended = ended && probe->conn == NULL;
    }
    return ended;
}

void credentials_check_begin(struct credentials_check *check)
{
    check->due_ms = check->clock->now_ms(check->clock->ctx);
    check->has_failed = false;
}

bool credentials_check_run(struct credentials_check *check, const struct dcs *dcs, struct local_status *status)
{
    uint64_t now_ms;
    bool was_failing = status->peer_problem[0] != 0;

    if (!check->running && check->due_ms == 0)
        return false;
    now_ms = check->clock->now_ms(check->clock->ctx);
    if (!check->running && now_ms >= check->due_ms)
        begin_round(check, dcs);
    if (!check->running || !round_ended(check, now_ms))
        return false;
    check->running = false;
    if (check->due_ms != 0) /* changed again meanwhile */
        return false;
    if (check->problem[0] != 0)
        check->due_ms = now_ms + AGAIN_MS;
    /* A member that reloads its own credentials closes all connections, so one failure proves nothing. */
    if (check->problem[0] != 0 && !check->has_failed) {
        check->has_failed = true;
        return false;
    }
    if (check->problem[0] == 0) {
        log_info(check->log, "every connected member accepts the reloaded Raft credentials");
    } else if (!was_failing) {
        log_error(check->log, "the reloaded Raft credentials do not work; established connections stay, but %s",
                  check->problem);
    }
    memcpy(status->peer_problem, check->problem, sizeof(status->peer_problem));
    return true;
}
