#include "session.h"

#include <assert.h>
#include <stdio.h>

static const struct {
    const char *setting;
    enum session_kind kind;
    unsigned since; /* first major version that accepts it; 0: all */
} pinned[] = {
    /* The agent has its own deadlines, and a copy takes as long as it takes. */
    {"statement_timeout=0", SESSION_REPLICATION, 0},
    {"lock_timeout=0", SESSION_REPLICATION, 0},
    {"idle_in_transaction_session_timeout=0", SESSION_REPLICATION, 0},
    {"idle_session_timeout=0", SESSION_REPLICATION, 14},
    {"transaction_timeout=0", SESSION_REPLICATION, 17},
    {"post_auth_delay=0", SESSION_REPLICATION, 0},
    /* Debug messages would be mixed into the output of pg_basebackup and pg_rewind. */
    {"client_min_messages=notice", SESSION_REPLICATION, 0},
    /* A standby refuses serializable transactions. */
    {"default_transaction_isolation=read\\ committed", SESSION_REPLICATION, 0},
    {"default_transaction_read_only=off", SESSION_SQL, 0},
    {"synchronous_commit=local", SESSION_SQL, 0},
    {"role=none", SESSION_SQL, 0},
    {"search_path=pg_catalog", SESSION_SQL, 0},
    {"exit_on_error=off", SESSION_SQL, 0},
    {"standard_conforming_strings=on", SESSION_SQL, 0},
    {"bytea_output=hex", SESSION_SQL, 0},
    {"default_table_access_method=heap", SESSION_SQL, 0}, /* pg_rewind before 14 makes a table */
    /* Compiling a query or starting workers takes far longer than running it. */
    {"jit=off", SESSION_SQL, 0},
    {"max_parallel_workers_per_gather=0", SESSION_SQL, 0},
    /* System views must be readable without temporary files. */
    {"work_mem=16MB", SESSION_SQL, 0},
    {"temp_file_limit=-1", SESSION_SUPERUSER, 0},
    {"lc_messages=C", SESSION_SUPERUSER, 0},
    /* A login trigger that writes fails on every standby. */
    {"event_triggers=off", SESSION_SUPERUSER, 17},
};

void session_options(enum session_kind kind, unsigned major, const char *overrides,
                     char ret[SESSION_OPTIONS_LEN])
{
    size_t len = 0;

    for (size_t i = 0; i < sizeof(pinned) / sizeof(pinned[0]); i++) {
        if (kind < pinned[i].kind || major < pinned[i].since)
            continue;
        len += (size_t)snprintf(ret + len, SESSION_OPTIONS_LEN - len, "%s-c %s", len > 0 ? " " : "",
                                pinned[i].setting);
        assert(len < SESSION_OPTIONS_LEN);
    }
    if (overrides != NULL)
        len += (size_t)snprintf(ret + len, SESSION_OPTIONS_LEN - len, " %s", overrides);
    assert(len < SESSION_OPTIONS_LEN);
}
