/* What a server's sessions were doing at the moment of one sample (CLIENTS_LOAD in clients_query.h). Pure.
 *
 * A statement's cost is estimated from how often the samples find it running. Unlike pg_stat_statements this needs no
 * extension, works on a standby, and shows a statement before it has ended. Only the activity history reads it. */
#ifndef PGQUORUM_CLIENT_LOAD_H
#define PGQUORUM_CLIENT_LOAD_H

#include "pgquorum/base/limits.h"

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

enum session_cause {
    SESSION_ON_CPU,
    SESSION_ON_DISK,
    SESSION_ON_LOCK,
    SESSION_ON_STANDBY,
    SESSION_ON_OTHER,
    SESSION_ON_CLIENT, /* it is idle in a transaction */
    SESSION_CAUSES,    /* also of a session whose statement has just ended */
};

enum {
    SEEN_STATEMENTS_MAX = 24,
    SEEN_STATEMENT_LEN = 1024,
};

struct seen_statement {
    char database[NAME_LEN], application[NAME_LEN];
    /* Its numbers are question marks, and it ends with the quote of its first string. It is not redacted yet. */
    char shape[SEEN_STATEMENT_LEN];
    enum session_cause cause;
    bool blocks; /* others wait for its transaction */
    uint32_t sessions;
    uint64_t longest_ms;
};

struct client_load {
    uint64_t commits;   /* since the previous sample; the sampler sets it */
    uint64_t rows_read; /* a counter; 0 unknown */
    uint32_t sessions[SESSION_CAUSES];
    unsigned statements_nr;
    struct seen_statement statements[SEEN_STATEMENTS_MAX];
};

const char *session_cause_name(enum session_cause cause);
/* `sample` is the answer of CLIENTS_SAMPLE_QUERY, or NULL. */
void client_load_take(struct client_load *load, const json_t *sample);

#endif
