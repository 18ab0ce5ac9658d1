#include "pgquorum/agent/findings/sqlstates.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

/* The first row that the SQLSTATE begins with applies. */
static const struct row {
    const char *beginning;
    enum error_kind kind;
    const char *meaning;
} rows[] = {
    {"08", ERROR_ROUTINE, "a connection has broken"},
    {"2200H", ERROR_WRITE, "a sequence has reached its end"},
    {"22003", ERROR_STATEMENT, "a number is too large for its type"},
    {"22001", ERROR_WRITE, "a text is too long for its column"},
    {"22", ERROR_STATEMENT, "a value is invalid"},
    {"23505", ERROR_ROUTINE, "a key exists already"},
    {"23P01", ERROR_ROUTINE, "a row conflicts with another"},
    {"23502", ERROR_WRITE, "a required column has no value"},
    {"23503", ERROR_WRITE, "a foreign key is violated"},
    {"23", ERROR_WRITE, "a constraint is violated"},
    {"25006", ERROR_WRITE, "the database is read-only"},
    {"25", ERROR_ROUTINE, "a transaction has failed or timed out before"},
    {"28P01", ERROR_LOGIN, "the password is wrong or has expired"},
    {"28", ERROR_LOGIN, "pg_hba.conf does not admit the client, or its role may not log in"},
    {"3D000", ERROR_STATEMENT, "the database does not exist"},
    {"3F000", ERROR_STATEMENT, "a schema does not exist"},
    {"40", ERROR_ROUTINE, "transactions have conflicted"},
    {"42501", ERROR_STATEMENT, "a privilege is missing"},
    {"42601", ERROR_STATEMENT, "a statement has a syntax error"},
    {"42703", ERROR_STATEMENT, "a column does not exist"},
    {"42883", ERROR_STATEMENT, "a function or operator does not exist"},
    {"42P01", ERROR_STATEMENT, "a table does not exist"},
    {"42P07", ERROR_ROUTINE, "a table exists already"},
    {"42710", ERROR_ROUTINE, "an object exists already"},
    {"42", ERROR_STATEMENT, "a statement does not fit the schema"},
    {"53100", ERROR_STATEMENT, "the disk is full"},
    {"53300", ERROR_STATEMENT, "no connection is left"},
    {"53", ERROR_STATEMENT, "the server lacks a resource"},
    {"55P03", ERROR_ROUTINE, "a lock was not available"},
    {"55", ERROR_STATEMENT, "an object is not in the required state"},
    {"57014", ERROR_STATEMENT, "a statement has timed out or was canceled"},
    {"57", ERROR_ROUTINE, "the server has ended or put off a session"},
    {"58", ERROR_STATEMENT, "the server cannot use a file"},
    {"P0", ERROR_STATEMENT, "a function or trigger has raised an error"},
    {"XX", ERROR_STATEMENT, "the server has met an internal error or damaged data"},
    {"", ERROR_STATEMENT, "PostgreSQL reports an error"},
};

/* A message has `beginning`, and `words` somewhere after it. */
static const struct message {
    const char *beginning, *words, *sqlstate;
} messages[] = {
    {"nextval: reached ", "", "2200H"},
    {"integer out of range", "", "22003"},
    {"smallint out of range", "", "22003"},
    {"value too long for type", "", "22001"},
    {"invalid input ", "", "22P02"},
    {"null value in column", "", "23502"},
    {"insert or update on table", "", "23503"},
    {"duplicate key value", "", "23505"},
    {"new row for relation", "", "23514"},
    {"no partition of relation", "", "23514"},
    {"cannot execute ", "read-only transaction", "25006"},
    {"current transaction is aborted", "", "25P02"},
    {"password authentication failed", "", "28P01"},
    {"no pg_hba.conf entry", "", "28000"},
    {"pg_hba.conf rejects", "", "28000"},
    {"role ", "not permitted to log in", "28000"},
    {"role ", "does not exist", "28000"},
    {"database ", "does not exist", "3D000"},
    {"could not serialize access", "", "40001"},
    {"deadlock detected", "", "40P01"},
    {"permission denied", "", "42501"},
    {"new row violates row-level security", "", "42501"},
    {"syntax error", "", "42601"},
    {"column ", "does not exist", "42703"},
    {"function ", "does not exist", "42883"},
    {"relation ", "does not exist", "42P01"},
    {"could not extend file", "No space left", "53100"},
    {"too many connections", "", "53300"},
    {"sorry, too many clients", "", "53300"},
    {"remaining connection slots", "", "53300"},
    {"database ", "not currently accepting", "55000"},
    {"canceling statement due to lock timeout", "", "55P03"},
    {"canceling statement due to statement timeout", "", "57014"},
    {"terminating connection due to administrator", "", "57P01"},
    {"the database system is ", "", "57P03"},
};

static const struct row *row_of(const char *sqlstate)
{
    const struct row *row = rows;

    while (!starts_with(sqlstate, row->beginning))
        row++;
    return row;
}

enum error_kind sqlstate_kind(const char *sqlstate, bool fatal)
{
    enum error_kind kind = sqlstate[0] != '\0' ? row_of(sqlstate)->kind : ERROR_ROUTINE;

    return fatal && kind != ERROR_ROUTINE ? ERROR_LOGIN : kind;
}

const char *sqlstate_meaning(const char *sqlstate)
{
    return row_of(sqlstate)->meaning;
}

const char *sqlstate_of_message(const char *message)
{
    const struct message *known = FIRST_OF(messages, LENGTH_OF(messages), m,
                                           starts_with(message, m->beginning) && strstr(message, m->words) != NULL);

    return known != NULL ? known->sqlstate : "";
}
