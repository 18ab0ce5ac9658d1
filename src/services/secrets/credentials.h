#ifndef PGQUORUM_CREDENTIALS_H
#define PGQUORUM_CREDENTIALS_H

#include "pgquorum/agent/local_status.h"
#include "pgquorum/base/tls.h"
#include "pgquorum/raft/dcs.h"

/* The secret or certificates with which this node authenticates to the other members.
 *
 * A reload applies them to new connections and keeps the established ones, so a mistake causes no failover. It would
 * then go unnoticed until the next network fault. Therefore a test handshake with each connected member follows every
 * change, and is repeated until it succeeds. */

/* The TLS context for this configuration; *ret is NULL for plain TCP on loopback. Blocking. */
int credentials_load(const struct config *config, struct tls_context **ret, char *errmsg);
/* True if a reload can keep the loaded secrets. Deriving their keys is slow, and a restart or reinit that is requested
 * right after the reload would still run with the old configuration. Certificate files are always read again. */
bool credentials_unchanged(const struct config *before, const struct config *after);

struct credentials_probe {
    struct credentials_check *check;
    struct net_conn *conn; /* NULL: not running */
    uint64_t opened_ms;    /* 0: the handshake has not ended */
    uint64_t id;
    char name[NAME_LEN];
};

struct credentials_check {
    const struct port_clock *clock;
    const struct port_net *net;
    struct log *log;
    uint64_t due_ms; /* of the next round, 0 none */
    bool running;
    bool has_failed;          /* a round with these credentials */
    char problem[REASON_LEN]; /* found in the running round */
    unsigned failed_nr;
    uint64_t failed_ids[MEMBERS_MAX]; /* tried again even if their established connection is lost meanwhile */
    struct credentials_probe probes[MEMBERS_MAX];
};

/* Schedules the test handshakes. Call this when the credentials have changed. */
void credentials_check_begin(struct credentials_check *check);
/* Call in every turn of the loop. True if status->peer_problem has changed. */
bool credentials_check_run(struct credentials_check *check, const struct dcs *dcs, struct local_status *status);

#endif
