#include "session.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/scoped.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SINGLE_USER_INPUT_MAX = 4 << 20 };

static const struct pin {
    const char *name, *value; /* a value has at most one space */
    enum session_kind kind;
    unsigned since; /* first major version that accepts it; 0: all */
} pins[] = {
    /* The agent has its own deadlines, and a copy takes as long as it takes. */
    {"statement_timeout", "0", SESSION_REPLICATION, 0},
    {"lock_timeout", "0", SESSION_REPLICATION, 0},
    {"idle_in_transaction_session_timeout", "0", SESSION_REPLICATION, 0},
    {"idle_session_timeout", "0", SESSION_REPLICATION, 14},
    {"transaction_timeout", "0", SESSION_REPLICATION, 17},
    {"post_auth_delay", "0", SESSION_REPLICATION, 0},
    /* Debug messages would be mixed into the output of pg_basebackup and pg_rewind. */
    {"client_min_messages", "notice", SESSION_REPLICATION, 0},
    /* A standby refuses serializable transactions. */
    {"default_transaction_isolation", "read committed", SESSION_REPLICATION, 0},
    {"role", "none", SESSION_OPERATOR, 0},
    {"default_transaction_read_only", "off", SESSION_SQL, 0},
    {"synchronous_commit", "local", SESSION_SQL, 0},
    {"search_path", "pg_catalog", SESSION_SQL, 0},
    {"exit_on_error", "off", SESSION_SQL, 0},
    {"client_encoding", SESSION_ENCODING, SESSION_SQL, 0},
    {"DateStyle", "ISO", SESSION_SQL, 0},
    {"standard_conforming_strings", "on", SESSION_SQL, 0},
    {"bytea_output", "hex", SESSION_SQL, 0},
    {"default_table_access_method", "heap", SESSION_SQL, 0}, /* pg_rewind before 14 makes a table */
    /* Compiling a query or starting workers takes far longer than running it. */
    {"jit", "off", SESSION_SQL, 0},
    {"max_parallel_workers_per_gather", "0", SESSION_SQL, 0},
    /* System views must be readable without temporary files. */
    {"work_mem", "16MB", SESSION_SQL, 0},
    {"temp_file_limit", "-1", SESSION_SUPERUSER, 0},
    {"lc_messages", "C", SESSION_SUPERUSER, 0},
    /* Our queries would top the owner's statistics. A server without that library ignores this. */
    {"pg_stat_statements.track", "none", SESSION_SUPERUSER, 0},
    /* A login trigger that writes fails on every standby. */
    {"event_triggers", "off", SESSION_SUPERUSER, 17},
};

void session_options(enum session_kind kind, unsigned major, const char *overrides, char ret[SESSION_OPTIONS_LEN])
{
    size_t len = 0;

    EACH_OF(pins, LENGTH_OF(pins), p) {
        int word = (int)strcspn(p->value, " ");

        if (kind < p->kind || major < p->since)
            continue;
        len += (size_t)snprintf(ret + len, SESSION_OPTIONS_LEN - len, "%s-c %s=%.*s%s%s", len > 0 ? " " : "", p->name,
                                word, p->value, p->value[word] != '\0' ? "\\" : "", p->value + word);
        assert(len < SESSION_OPTIONS_LEN);
    }
    if (overrides != NULL)
        len += (size_t)snprintf(ret + len, SESSION_OPTIONS_LEN - len, " %s", overrides);
    assert(len < SESSION_OPTIONS_LEN);
}

void session_export(enum session_kind kind, unsigned major, const char *overrides)
{
    char options[SESSION_OPTIONS_LEN];

    session_options(kind, major, overrides, options);
    setenv("PGOPTIONS", options, 1);
}

static bool is_among(const char *options, const char *name)
{
    char word[SESSION_OPTIONS_LEN];

    snprintf(word, sizeof(word), "-c %s=", name);
    return strstr(options, word) != NULL;
}

void session_query(enum session_kind kind, unsigned major, const char *sent, struct buf *out)
{
    buf_auto rows = {.max = out->max};

    EACH_OF(pins, LENGTH_OF(pins), p) {
        if (kind >= p->kind && major >= p->since && !is_among(sent, p->name))
            buf_printf(&rows, "%s('%s', '%s')", rows.len > 0 ? ", " : "", p->name, p->value);
    }
    if (rows.len == 0)
        return;
    buf_printf(out,
               "SELECT pg_catalog.set_config(name, value, false) FROM pg_catalog.pg_settings, (VALUES %s) p(pin, value)"
               " WHERE name OPERATOR(pg_catalog.=) pin AND context OPERATOR(pg_catalog.<>) 'backend'",
               buf_cstr(&rows));
}

/* Only single-user mode can enter template0. */
const char *session_next_database(const char *error)
{
    static const char *const databases[] = {SESSION_ANY_DATABASE, "template0", "postgres"};
    static const char *const refusals[][2] = {{"database", " does not exist"},
                                              {"database", " is not currently accepting connections"},
                                              {"cannot connect to invalid database", ""}};
    char message[128];

    for (size_t i = 0; i + 1 < LENGTH_OF(databases); i++) {
        for (size_t r = 0; r < LENGTH_OF(refusals); r++) {
            snprintf(message, sizeof(message), "%s \"%s\"%s", refusals[r][0], databases[i], refusals[r][1]);
            if (strstr(error, message) != NULL)
                return databases[i + 1];
        }
    }
    return NULL;
}

/* Appends the pinned settings as SET statements, with two exceptions: SET cannot change post_auth_delay, and the
 * server's command line chooses exit_on_error. */
static void append_settings(unsigned major, struct buf *out)
{
    EACH_OF(pins, LENGTH_OF(pins), p) {
        if (major >= p->since && strcmp(p->name, "post_auth_delay") != 0 && strcmp(p->name, "exit_on_error") != 0)
            buf_printf(out, "SET %s = '%s'; ", p->name, p->value);
    }
    buf_printf(out, "SET log_statement = none; SET log_min_duration_statement = -1;"
                    " SET log_min_error_statement = panic\n");
}

void single_user_build(const char *program, const char *const *options, unsigned major, const char *sql,
                       struct single_user *ret)
{
    size_t n = 0;

    *ret = (struct single_user){.argv = {program, "--single"}, .input.max = SINGLE_USER_INPUT_MAX};
    for (; options[n] != NULL; n++) {
        assert(n < SINGLE_USER_OPTIONS_MAX);
        ret->argv[2 + n] = options[n];
    }
    ret->database = &ret->argv[2 + n];
    *ret->database = SESSION_ANY_DATABASE;
    if (sql != NULL) {
        append_settings(major, &ret->input);
        buf_printf(&ret->input, "%s\n", sql);
    }
}
