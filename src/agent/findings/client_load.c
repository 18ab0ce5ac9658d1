#include "pgquorum/agent/findings/client_load.h"

#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/pgdata/sql_literal.h"

#include <assert.h>
#include <ctype.h>
#include <stdio.h>

static const char *const cause_names[SESSION_CAUSES] = {
    [SESSION_ON_CPU] = "cpu",         [SESSION_ON_DISK] = "disk",   [SESSION_ON_LOCK] = "lock",
    [SESSION_ON_STANDBY] = "standby", [SESSION_ON_OTHER] = "other", [SESSION_ON_CLIENT] = "client",
};

const char *session_cause_name(enum session_cause cause)
{
    assert(cause < SESSION_CAUSES);
    return cause_names[cause];
}

static enum session_cause cause_of(const json_t *row)
{
    enum session_cause cause = 0;

    while (cause < SESSION_CAUSES && !member_is(row, "cause", cause_names[cause]))
        cause++;
    return cause;
}

static void decode_hex(const char *hex, char ret[SEEN_STATEMENT_LEN])
{
    size_t len = 0;

    while (len + 1 < SEEN_STATEMENT_LEN && hex[0] != '\0' && hex[1] != '\0') {
        ret[len++] = (char)(hex_digit(hex[0]) * 16 + hex_digit(hex[1]));
        hex += 2;
    }
    ret[len] = '\0';
}

static bool continues_name(char c)
{
    return isalnum((unsigned char)c) || c == '_' || c == '$' || (unsigned char)c >= 0x80;
}

/* Calls that differ only in their values get the same shape. It is never longer than the statement. */
static void shape_of(const char *statement, char ret[SEEN_STATEMENT_LEN])
{
    size_t end = sql_first_literal(statement), at = 0, len = 0;

    while (at < end) {
        if (isdigit((unsigned char)statement[at]) && (at == 0 || !continues_name(statement[at - 1]))) {
            ret[len++] = '?';
            at += strspn(statement + at, "0123456789.");
        } else {
            ret[len++] = statement[at++];
        }
    }
    if (statement[end] != '\0')
        ret[len++] = '\'';
    ret[len] = '\0';
    utf8_printable(ret);
}

static void copy_name(char ret[NAME_LEN], const json_t *row, const char *key)
{
    snprintf(ret, NAME_LEN, "%s", member_text(row, key));
    utf8_printable(ret);
}

void client_load_take(struct client_load *load, const json_t *sample)
{
    char statement[SEEN_STATEMENT_LEN] = "";

    load->rows_read = member_count(sample, "rows_read");
    load->statements_nr = 0;
    memset(load->sessions, 0, sizeof(load->sessions));
    EACH_ITEM(json_object_get(sample, "load"), row) {
        struct seen_statement *seen;

        if (load->statements_nr == SEEN_STATEMENTS_MAX)
            break;
        seen = &load->statements[load->statements_nr++];
        copy_name(seen->database, row, "database");
        copy_name(seen->application, row, "application");
        decode_hex(member_text(row, "statement"), statement);
        shape_of(statement, seen->shape);
        seen->cause = cause_of(row);
        seen->blocks = member_flag(row, "blocks");
        seen->sessions = (uint32_t)member_count(row, "sessions");
        seen->longest_ms = member_count(row, "ms");
        if (seen->cause < SESSION_CAUSES)
            load->sessions[seen->cause] = (uint32_t)member_count(row, "of_cause");
    }
}
