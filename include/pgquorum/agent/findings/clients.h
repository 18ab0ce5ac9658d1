/* What keeps a server's clients from connecting or committing, as their own sessions show it. Pure.
 *
 * A sample is the answer of CLIENTS_SAMPLE_QUERY (clients_query.h). It shows bottlenecks: a connection limit that is
 * reached, a transaction that others wait for, a commit that waits for a standby, or a snapshot that vacuum waits for.
 * A busy server has some in every sample, so only one that stays the same becomes a finding (S122). No decision reads
 * any of this (S120). */
#ifndef PGQUORUM_CLIENTS_H
#define PGQUORUM_CLIENTS_H

#include "pgquorum/agent/findings/client_load.h"
#include "pgquorum/base/limits.h"

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

enum bottleneck_kind {
    BOTTLENECK_CONNECTIONS,
    BOTTLENECK_LOCK,
    BOTTLENECK_COMMIT,
    BOTTLENECK_VACUUM,
};

enum {
    BOTTLENECKS_MAX = 16,
    BOTTLENECK_TEXT_LEN = 540,
};

struct bottleneck {
    enum bottleneck_kind kind;
    char key[2 * NAME_LEN];              /* equal in two samples if it is the same bottleneck */
    char subject[2 * NAME_LEN];          /* of its finding: the limit, or the database */
    unsigned sessions;                   /* the number of sessions that wait */
    bool minor;                          /* never wrong: a monitoring role's limit, or a snapshot on an idle server */
    bool is_consequence;                 /* a limit that is reached because most of its sessions wait */
    char what[BOTTLENECK_TEXT_LEN];      /* a description, which never quotes a client's SQL (S121) */
    char statement[BOTTLENECK_TEXT_LEN]; /* SQL that would end it on this server; "" none */
    const char *advice;                  /* introduces `statement`, or replaces it if that is empty */
    uint64_t since_ms;
    unsigned missed; /* the number of samples since it was last seen */
};

/* Starts zeroed. */
struct client_watch {
    uint64_t sampled_ms;
    unsigned failures; /* of the query, in a row */
    char error[REASON_LEN];
    unsigned nr;
    struct bottleneck list[BOTTLENECKS_MAX];
    struct client_load load;
};

/* Takes the next sample, which is NULL if the query has failed. */
void client_watch_advance(struct client_watch *watch, const json_t *sample, uint64_t now_ms);

#endif
