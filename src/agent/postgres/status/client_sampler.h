/* Samples the clients' sessions (clients.h) and their successes (applications.h) between two status queries, on their
 * connection. A connection of its own would take one from the clients, and a full server could refuse it. */
#ifndef PGQUORUM_CLIENT_SAMPLER_H
#define PGQUORUM_CLIENT_SAMPLER_H

#include "pgquorum/agent/findings/applications.h"
#include "pgquorum/agent/findings/clients.h"

#include <libpq-fe.h>

struct pg;

struct client_sampler {
    struct client_watch watch;
    uint64_t due_ms;
    uint64_t commits;     /* the counter of the last sample; 0 unknown */
    unsigned own_commits; /* of this connection since then */
    /* This outlasts the server, so that a former primary knows which applications wrote to it. */
    struct application_watch applications;
    uint64_t xid;         /* of its last sample */
    char open[4096];      /* and its open transactions, as JSON that has only numbers; "" none */
    bool is_busy;         /* the last sample has shown sessions or writes */
    bool lacks_collector; /* known to be off */
    bool was_readable;    /* the log, at that time */
    struct log_lines lines;
    uint64_t second, second_bytes; /* how much of the log was parsed in which second */
};

/* Call after each answer to the status query. Returns the query to send, to be freed, or NULL if none is due.
 * `prepared`: the connection still has the statements that an earlier one has prepared. */
char *client_sampler_query(struct pg *pg, bool prepared);
/* `res` is NULL after an error. */
void client_sampler_answered(struct pg *pg, const PGresult *res, const char *error);
/* Takes a piece of the log. `torn`: something before it was left out. */
void client_sampler_logged(struct pg *pg, const char *piece, bool torn);
void client_sampler_reset(struct pg *pg);

#endif
