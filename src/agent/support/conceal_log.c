/* Filters logs for the support bundle.
 *
 * PostgreSQL's log has statements, rows, the texts that an application raises, and whatever archive_command prints. No
 * pattern finds a secret in those. So a message is shown only if it is known to be the server's own, and even then
 * without the values that it quotes. Of any other message, the time and the severity stay. */

#include "pgquorum/agent/conceal.h"

#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/server_log.h"

#include <stdlib.h>
#include <string.h>

#define RAISED " at RAISE"

/* clang-format off */
/* How the server's reports of its own work begin. They count only with the severity LOG. */
static const char *const reports[] = {
    "aborting ", "all server processes ", "archive command ", "archive recovery ", "archiver process ", "automatic ",
    "autovacuum ", "background worker ", "background writer process ", "checkpoint", "completed backup ",
    "configuration file ", "connection ", "consistent recovery ", "could not ", "database system ", "disconnection: ",
    "ending log output", "entering standby ", "fetching timeline ", "incomplete startup ", "incorrect ",
    "invalid checkpoint", "invalid length ", "invalid magic ", "invalid primary ", "invalid record ",
    "invalid resource ", "issuing SIG", "last completed transaction ", "listening on ", "logical decoding ",
    "logical replication ", "new target timeline ", "new timeline ", "parameter ", "pausing at ", "primary server ",
    "process ", "received ", "record with ", "recovered replication ", "recovery ", "redirecting log ", "redo ",
    "replication terminated ", "restartpoint ", "restored log file ", "selected new timeline ", "server process ",
    "shutting down", "skipping ", "slot sync ", "standby ", "started streaming ", "starting ", "startup process ",
    "syncing data ", "syntax error in file ", "temporary file: ", "terminating ", "unexpected ", "waiting for ", "WAL ",
    NULL,
};

/* How the server's errors and their details begin, if they have no value outside quotation marks. */
static const char *const errors[] = {
    "canceling statement ", "canceling the wait ", "cannot execute ", "could not access file ",
    "could not access status ", "could not connect to ", "could not create file ", "could not extend file ",
    "could not fsync ", "could not open ", "could not read ", "could not receive data ", "could not resize shared ",
    "could not send data ", "could not serialize access ", "could not start WAL ", "could not write ",
    "current transaction is aborted", "deadlock detected", "duplicate key value violates ", "invalid input syntax for ",
    "invalid page in block ", "invalid value for parameter ", "missing chunk number ", "number of requested standby ",
    "out of memory", "out of shared memory", "page verification failed", "permission denied for ", "relation ",
    "replication slot ", "requested starting point ", "requested timeline ", "requested WAL segment ",
    "syntax error at ", "terminating connection ", "unrecognized configuration parameter ",
    "Consistent recovery state ", "End of WAL reached ", "Failed on request of size ", "Last completed transaction ",
    "Latest checkpoint ", "Streaming transactions ", "The postmaster has commanded ",
    "The transaction has already committed ", "This server's history ", NULL,
};
/* clang-format on */

static bool is_servers_own(const struct logged_message *m)
{
    if (same_text(m->severity, "FATAL") || same_text(m->severity, "PANIC")) /* no function in SQL can raise these */
        return true;
    if (same_text(m->severity, "STATEMENT") || same_text(m->severity, "QUERY"))
        return false;
    return starts_with_any(m->text, errors) || (same_text(m->severity, "LOG") && starts_with_any(m->text, reports));
}

/* A function's message may begin like one of the server's. Its context tells them apart. That is in the same line of a
 * structured log, or else in one of the message's next lines. */
static bool is_raised(const char *log)
{
    static const char *const before_context[] = {"DETAIL", "HINT", NULL};

    for (const char *at = log; *at != '\0'; at += strspn(at, "\n")) {
        size_t len = strcspn(at, "\n");
        bool has_context = memmem(at, len, RAISED, strlen(RAISED)) != NULL;
        buf_auto line = {.max = len + 1};
        struct logged_message m;

        buf_append(&line, at, len);
        if (at == log && has_context)
            return true;
        if (at > log && server_log_message(buf_cstr(&line), &m) && !text_listed(before_context, m.severity))
            return has_context && same_text(m.severity, "CONTEXT");
        at += len;
    }
    return false;
}

/* As in "ERROR: [082]: WAL segment ... was not archived". */
static bool is_error_of_pgbackrest(const char *line)
{
    static const char start[] = "ERROR: [";

    if (!starts_with(line, start))
        return false;
    line += strlen(start);
    return starts_with(line + strspn(line, "0123456789"), "]: ");
}

/* `log` begins with `line`. */
static void conceal_server_line(const char *line, const char *log, struct buf *out)
{
    struct logged_message m;

    if (is_error_of_pgbackrest(line)) {
        conceal_text(line, FOR_SUPPORT, out);
    } else if (!server_log_message(line, &m)) {
        buf_printf(out, TEXT_CONCEALED);
    } else {
        buf_printf(out, "%s%s:  ", m.prefix, m.severity);
        conceal_text(is_servers_own(&m) && !is_raised(log) ? m.text : TEXT_CONCEALED, FOR_SUPPORT, out);
    }
}

static void conceal_agent_line(const char *line, struct buf *out)
{
    json_auto_t *entry = json_loads(line, 0, NULL); /* with log.type: json */
    json_auto_t *shown = conceal_document(entry, NULL, FOR_SUPPORT);
    text_auto *text = json_dumps(shown, 0);

    if (text != NULL)
        buf_printf(out, "%s", text);
    else
        conceal_text(line, FOR_SUPPORT, out);
}

void conceal_log(const char *log, enum log_author author, struct buf *out)
{
    while (*log != '\0') {
        size_t len = strcspn(log, "\n");
        buf_auto line = {.max = len + 1};

        buf_append(&line, log, len);
        if (author == BY_AGENT)
            conceal_agent_line(buf_cstr(&line), out);
        else
            conceal_server_line(buf_cstr(&line), log, out);
        buf_printf(out, "\n");
        log += len;
        if (*log == '\n')
            log++;
    }
}
