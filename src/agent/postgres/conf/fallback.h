/* If PostgreSQL cannot start with a new configuration, starts it with the values that were last in effect. */
#ifndef PGQUORUM_FALLBACK_H
#define PGQUORUM_FALLBACK_H

#include "pgquorum/base/buf.h"
#include "pgquorum/base/limits.h"
#include <jansson.h>

/* A server that uses previous values has this parameter on its command line, so that a restarted agent can tell. */
#define FALLBACK_PARAMETER "pgquorum.fallback"

struct pg;

enum fallback_attempt {
    ATTEMPT_FIRST,
    ATTEMPT_CONFIRM,  /* the new configuration again: the first failure may have had a passing cause */
    ATTEMPT_PREVIOUS, /* the previous values */
};

struct fallback {
    /* the start in progress */
    enum fallback_attempt attempt;
    char error[REASON_LEN]; /* of the last attempt, if the configuration can be its cause */
    json_t *values;         /* name: previous value */
    /* the running server */
    char cause[REASON_LEN];
    json_t *restored; /* name: its pending restart, or null once the configuration agrees with the server */
    void (*after)(struct pg *pg);
};

/* A start begins. */
void fallback_reset(struct pg *pg);
/* The postmaster has exited during its start. `error` is its message if the configuration can be the cause, or "". */
void fallback_start_failed(struct pg *pg, const char *error);
/* An attempt has ended with `err`. Returns true if `retry` will be called: with 0 for another attempt, or with the
 * error that ends the start. */
bool fallback_retry(struct pg *pg, int err, void (*retry)(struct pg *pg, int err));
/* Appends the attempt's arguments for the postmaster, each with its NUL, and returns their number. */
unsigned fallback_arguments(struct pg *pg, struct buf *out);
/* The value that those arguments give a parameter; NULL none. */
const char *fallback_argument(const struct pg *pg, const char *name);
/* The attempt's postmaster runs. */
void fallback_started(struct pg *pg);

/* The running server's FALLBACK_PARAMETER; "" if it has none, or no server runs. */
void fallback_found(struct pg *pg, const char *marker);
/* Compares the restored parameters with the configuration, then calls `after` unless the port is closing. */
void fallback_compare(struct pg *pg, void (*after)(struct pg *pg));
/* Corrects the pending restarts, which PostgreSQL does not track for parameters on its command line. */
void fallback_pending(const struct pg *pg, json_t *reasons);
void fallback_close(struct pg *pg);

#endif
