/* Picks the cause of a failed start or of a WAL receiver's exit, unreadable blocks, and the clients' errors from
 * PostgreSQL's log.
 *
 * Refused clients and the WAL receiver log FATAL lines too. A start fails in the postmaster or
 * in the child whose exit the postmaster reports, so a line with one of these PIDs wins. If
 * log_line_prefix has no PID, the last line that is not a known routine message is taken. */

#include "pgquorum/pgdata/server_log.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* FATAL and PANIC in PostgreSQL's message catalogs. */
static const char *const severities[] = {
    "FATAL",
    "PANIC",
    "FATALE",
    "PANICO",
    "FATALT",
    "PANIK",
    "PÂNICO",
    "KATASTROFALNY",
    "PANIKA",
    "ÖLÜMCÜL (FATAL)",
    "KRİTİK",
    "ВАЖНО",
    "ПАНИКА",
    "ФАТАЛЬНО",
    "ПАНІКА",
    "치명적오류",
    "손상",
    "致命错误",
    "比致命错误还过分的错误",
    "ფატალური",
    "პანიკა",
};

static const char *const routine[] = {
    ": the database system is ",
    ": terminating ",
    "could not connect to the primary server",
    NULL,
};

static const struct format {
    const char *after_severity;
    const char *before_message;
    char escape; /* precedes a quote inside a quoted message; 0 if the message is not quoted */
} formats[] = {
    {":  ", "  ", 0},                /* stderr */
    {",", ",\"", '"'},               /* csvlog */
    {"\",", "\"message\":\"", '\\'}, /* jsonlog */
};

/* Copies a text up to its closing quote, and returns the position of that. */
static const char *copy_quoted(const char *at, char escape, char *ret, size_t size)
{
    size_t len = 0;

    for (; *at != '\0'; at++) {
        if (*at == escape && (at[1] == '"' || at[1] == escape))
            at++;
        else if (escape != 0 && *at == '"')
            break;
        if (len < size - 1)
            ret[len++] = *at;
    }
    ret[len] = '\0';
    return at;
}

static void copy_message(const char *severity, const char *at, char escape, char ret[REASON_LEN])
{
    size_t len = (size_t)snprintf(ret, REASON_LEN, "%s: ", severity);

    (void)copy_quoted(at, escape, ret + len, REASON_LEN - len);
}

static size_t quote_length(const char *at)
{
    static const char *const quotes[] = {"\"", "« ", " »", "«", "»"};

    for (size_t i = 0; i < sizeof(quotes) / sizeof(quotes[0]); i++) {
        if (strncmp(at, quotes[i], strlen(quotes[i])) == 0)
            return strlen(quotes[i]);
    }
    return 0;
}

/* PostgreSQL quotes a failed shell command, which may contain a secret. In any language that is a
 * quotation with a blank or an equals sign. It may contain quotes itself, so the rest is cut too. */
static void cut_command(char *message)
{
    char *opening = NULL;

    for (char *at = message; *at != '\0'; at++) {
        size_t len = quote_length(at);

        if (len > 0) {
            /* A command that begins with a quoted path, as in ""/opt/fetch" secret", would pass for an empty quotation.
             * It is cut off whole. */
            bool nested = opening != NULL && at == opening + 1 && at[len] == '/';

            opening = opening == NULL ? at : NULL;
            at += len - 1;
            if (nested) {
                at[-1] = '\0';
                return;
            }
        } else if (opening != NULL && (*at == ' ' || *at == '=')) {
            snprintf(at, strlen(at) + 1, "%s", " ...");
            return;
        }
    }
}

/* Returns the position of the line's first fatal severity, or NULL. */
static const char *parse_line(const char *line, char ret[REASON_LEN])
{
    const char *first = NULL;

    for (size_t s = 0; s < sizeof(severities) / sizeof(severities[0]); s++) {
        const char *at = strstr(line, severities[s]);

        if (at == NULL || (first != NULL && first < at))
            continue;
        EACH_OF(formats, LENGTH_OF(formats), format) {
            const char *rest = at + strlen(severities[s]);
            const char *message = strstr(rest, format->before_message);

            if (message == NULL || strncmp(rest, format->after_severity, strlen(format->after_severity)) != 0)
                continue;
            copy_message(severities[s], message + strlen(format->before_message), format->escape, ret);
            first = at;
        }
    }
    return first;
}

/* Whether the line's prefix contains this PID. Digits within a timestamp or a name are skipped, because a PID in a
 * container can be just as small. After the usual "[PID]" no other number counts: it may be a SQLSTATE or a role. */
static bool prefix_has_pid(const char *line, const char *end, long pid)
{
    const char *bracket = memchr(line, '[', (size_t)(end - line));
    size_t digits = bracket != NULL ? strspn(bracket + 1, "0123456789") : 0;

    if (digits > 0 && bracket[1 + digits] == ']')
        return strtol(bracket + 1, NULL, 10) == pid;
    for (const char *at = line; at < end && pid > 0; at++) {
        char *next;

        if (!isdigit((unsigned char)*at))
            continue;
        if (strtol(at, &next, 10) == pid && *next != '.' && *next != ':' &&
            (at == line || (strchr(".-_", at[-1]) == NULL && !isalpha((unsigned char)at[-1]))))
            return true;
        at = next - 1;
    }
    return false;
}

/* Returns the PID in the last message such as "startup process (PID 123) exited with exit code 1". The translations
 * keep the parenthesis. */
static long exited_child(const char *log)
{
    static const char mark[] = "(PID ";
    long pid = 0;

    for (const char *at = strstr(log, mark); at != NULL; at = strstr(at + 1, mark))
        pid = strtol(at + strlen(mark), NULL, 10);
    return pid;
}

/* Copies the first line of *log, and moves on. False at the end. */
static bool take_line(const char **log, char ret[LOG_LINE_LEN])
{
    size_t len = strcspn(*log, "\n");
    bool found = **log != '\0';

    snprintf(ret, LOG_LINE_LEN, "%.*s", (int)len, *log);
    *log += len + ((*log)[len] == '\n');
    return found;
}

bool server_log_fatal(const char *log, int postmaster, char ret[REASON_LEN])
{
    long child = exited_child(log);
    bool found = false, found_by_pid = false;
    char line[LOG_LINE_LEN];

    while (take_line(&log, line)) {
        char message[REASON_LEN];
        const char *severity;
        bool by_pid;

        severity = parse_line(line, message);
        if (severity == NULL || contains_any(message, routine))
            continue;
        by_pid = prefix_has_pid(line, severity, postmaster) || prefix_has_pid(line, severity, child);
        if ((found_by_pid || postmaster == 0) && !by_pid)
            continue;
        cut_command(message);
        snprintf(ret, REASON_LEN, "%s", message);
        found = true;
        found_by_pid = by_pid;
    }
    return found;
}

bool server_log_last_words(const char *log, char ret[REASON_LEN])
{
    bool found = false;
    char line[LOG_LINE_LEN];

    while (take_line(&log, line)) {
        const char *message = strstr(line, ":  ");
        bool reports_exit = message != NULL && strstr(message, "(PID ") != NULL;
        /* A line without a severity, such as an error of the dynamic linker. */
        bool is_bare = message == NULL && (isalpha((unsigned char)line[0]) || line[0] == '/');

        if (!reports_exit && !is_bare)
            continue;
        snprintf(ret, REASON_LEN, "%.*s", REASON_LEN - 1, message != NULL ? message + strlen(":  ") : line);
        cut_command(ret);
        found = true;
        if (reports_exit) /* the first exit of a child is the cause; what follows is its effect */
            break;
    }
    return found;
}

void server_log_mask(const char *error, char ret[REASON_LEN])
{
    bool quoted = false;
    size_t len = 0;

    for (const char *at = error; *at != '\0' && len < REASON_LEN - 6;) {
        /* A blank is not taken as part of a quote here: in German, a blank and » open a quotation. */
        size_t quote = *at != ' ' ? quote_length(at) : 0;

        if (*at == '\n' && !starts_with(at, "\nDETAIL:"))
            break;
        if (quote > 0 && !quoted)
            len += (size_t)snprintf(ret + len, REASON_LEN - len, "\"...\"");
        else if (quote == 0 && !quoted)
            ret[len++] = (unsigned char)*at < ' ' ? ' ' : *at;
        if (quote > 0)
            quoted = !quoted;
        at += quote > 0 ? quote : 1;
    }
    ret[len] = '\0';
    utf8_sanitize(ret, len);
}

static bool is_of_receiver(const char *message)
{
    static const char *const beginnings[] = {
        "could not connect to the primary server",
        "streaming replication receiver ",
        "could not receive database system identifier",
        "database system identifier differs",
        "highest timeline ",
        "could not receive timeline history file",
        "could not start WAL streaming",
        "could not receive data from WAL stream",
        "could not send data to WAL stream",
        "could not write to log segment",
        "could not write to WAL segment",
        "could not create file \"pg_wal/",
        "could not open file \"pg_wal/",
        "could not write to file \"pg_wal/",
        "terminating walreceiver due to timeout",
        "invalid connection string syntax",
        NULL,
    };

    return starts_with_any(strstr(message, ": ") + 2, beginnings);
}

bool server_log_streaming_error(const char *log, char ret[REASON_LEN])
{
    bool found = false;
    char line[LOG_LINE_LEN];

    while (take_line(&log, line)) {
        char message[REASON_LEN];

        if (parse_line(line, message) != NULL && is_of_receiver(message)) {
            server_log_mask(message, ret);
            found = true;
        }
    }
    return found;
}

uint32_t server_log_refused_timeline(const char *error)
{
    uint32_t timeline = 0;

    (void)sscanf(error, "FATAL: highest timeline %*u of the primary is behind recovery timeline %" SCNu32, &timeline);
    return timeline;
}

/* ---- messages about blocks ---- */

enum { BLOCK_DISTANCE = 40 }; /* bytes between the number of a block and its file, in any translation */

/* Returns the length of the relation's path that begins here; 0 if none does. */
static size_t relation_path_length(const char *at)
{
    int len = 0;

    (void)sscanf(at, "base/%*[0-9]/%*[0-9]%n", &len);
    (void)sscanf(at, "global/%*[0-9]%n", &len);
    (void)sscanf(at, "pg_tblspc/%*[0-9]/PG_%*[0-9_]/%*[0-9]/%*[0-9]%n", &len);
    /* The path may go on with a fork (_fsm, _vm, _init) and a segment number (.1). */
    return len > 0 ? (size_t)len + strspn(at + len, "_fsmvinit.0123456789") : 0;
}

/* The nearest number or range before the path, or else after it. A colon or comma ends the search: the line's prefix
 * and the system's error lie beyond. */
static const char *block_number(const char *line, const char *path, size_t path_len)
{
    static const char stops[] = "0123456789:,";
    const char *at = path;
    size_t gap = strcspn(path + path_len, stops);

    while (at > line && path - at < BLOCK_DISTANCE && strchr(stops, at[-1]) == NULL)
        at--;
    while (at > line && (isdigit((unsigned char)at[-1]) || at[-1] == '.'))
        at--;
    if (isdigit((unsigned char)*at))
        return at;
    at = path + path_len + gap;
    return gap < BLOCK_DISTANCE && isdigit((unsigned char)*at) ? at : NULL;
}

static bool blocks_at(const char *line, const char *path, struct logged_blocks *ret)
{
    size_t len = relation_path_length(path);
    const char *number = len > 0 && len < sizeof(ret->file) ? block_number(line, path, len) : NULL;
    char *end;

    if (number == NULL)
        return false;
    snprintf(ret->file, sizeof(ret->file), "%.*s", (int)len, path);
    ret->first = (uint32_t)strtoul(number, &end, 10);
    ret->last = starts_with(end, "..") ? (uint32_t)strtoul(end + 2, NULL, 10) : ret->first;
    return true;
}

bool server_log_blocks(const char *log, struct logged_blocks *ret)
{
    static const char *const directories[] = {"base/", "global/", "pg_tblspc/", NULL};
    bool found = false;
    char line[LOG_LINE_LEN];

    if (!contains_any(log, directories))
        return false;
    while (take_line(&log, line)) {
        for (const char *const *directory = directories; *directory != NULL; directory++) {
            const char *path = strstr(line, *directory);

            if (path != NULL && blocks_at(line, path, ret))
                found = true;
        }
    }
    return found;
}

/* ---- the clients' errors ---- */

/* ERROR in PostgreSQL's message catalogs. */
static const char *const error_severities[] = {"ERROR", "FEHLER", "ERREUR", "ERRORE", "ERRO",   "FEL",
                                               "BŁĄD",  "HATA",   "CHYBA",  "ΣΦΑΛΜΑ", "ОШИБКА", "ПОМИЛКА",
                                               "오류",  "错误",   "錯誤",   "エラー", "შეცდომა"};

enum { CSV_ROLE = 1, CSV_DATABASE = 2, CSV_PID = 3, CSV_SEVERITY = 11, CSV_SQLSTATE = 12, CSV_MESSAGE = 13 };

const char *server_log_next_line(struct log_lines *lines, const char **piece)
{
    size_t len = strcspn(*piece, "\n"), room = sizeof(lines->line) - 1 - lines->len;
    size_t kept = len < room ? len : room;

    memcpy(lines->line + lines->len, *piece, kept);
    lines->len += kept;
    *piece += len;
    if (**piece == '\0')
        return NULL;
    (*piece)++;
    lines->line[lines->torn ? 0 : lines->len] = '\0';
    lines->len = 0;
    lines->torn = false;
    return lines->line;
}

static size_t ending_length(const char *text, size_t len, const char *const *words, size_t nr)
{
    EACH_OF(words, nr, word) {
        size_t word_len = strlen(*word);

        if (word_len <= len && memcmp(text + len - word_len, *word, word_len) == 0)
            return word_len;
    }
    return 0;
}

/* The length of the severity at the end of the text; 0 if it is below ERROR. */
static size_t take_severity(const char *text, size_t len, struct logged_error *ret)
{
    size_t fatal_len = ending_length(text, len, severities, LENGTH_OF(severities));

    ret->fatal = fatal_len > 0;
    return ret->fatal ? fatal_len : ending_length(text, len, error_severities, LENGTH_OF(error_severities));
}

static bool take_sqlstate(const char *text, size_t len, struct logged_error *ret)
{
    if (len != SQLSTATE_LEN - 1 || strspn(text, "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ") < len)
        return false;
    snprintf(ret->sqlstate, sizeof(ret->sqlstate), "%.*s", (int)len, text);
    return true;
}

/* Reads the literal text of log_line_prefix up to its next escape. Returns that escape's letter; 0 at the end. */
static char next_escape(const char **prefix, char literal[NAME_LEN])
{
    size_t len = 0;
    char escape = 0;

    while (**prefix != '\0' && escape == 0) {
        const char *at = *prefix;

        if (at[0] == '%' && at[1] != '%') {
            at += 1 + strspn(at + 1, "-0123456789"); /* its padding */
            escape = *at != 'q' ? *at : 0;           /* in a session, %q has no effect */
        } else {
            at += at[0] == '%';
            if (len < NAME_LEN - 1)
                literal[len++] = *at;
        }
        *prefix = at + (*at != '\0');
    }
    literal[len] = '\0';
    return escape;
}

bool server_log_prefix_has(const char *prefix, char escape)
{
    char literal[NAME_LEN], found;

    do {
        found = next_escape(&prefix, literal);
    } while (found != 0 && found != escape);
    return found != 0;
}

/* Where the value of an escape ends, given the literal text after it. NULL if that does not follow. */
static const char *value_end(const char *at, char escape, const char *literal, bool last)
{
    size_t len = strlen(at), literal_len = strlen(literal);

    if (last)
        return len >= literal_len && strcmp(at + len - literal_len, literal) == 0 ? at + len - literal_len : NULL;
    if (escape == 'u' && strcmp(literal, "@") == 0) /* a role may be named like a mail address */
        return strrchr(at, '@');
    for (int blanks = strchr("mts", escape) != NULL ? 2 : 0; blanks > 0 && strchr(at, ' ') != NULL; blanks--)
        at = strchr(at, ' ') + 1; /* a time has a date and a zone */
    return strstr(at, literal);
}

static void take_value(char escape, const char *at, const char *end, struct logged_error *ret)
{
    while (at < end && *at == ' ')
        at++;
    while (at < end && end[-1] == ' ')
        end--;
    if (escape == 'u')
        snprintf(ret->role, sizeof(ret->role), "%.*s", (int)(end - at), at);
    else if (escape == 'd')
        snprintf(ret->database, sizeof(ret->database), "%.*s", (int)(end - at), at);
    else if (escape == 'e')
        (void)take_sqlstate(at, (size_t)(end - at), ret);
    else if (escape == 'p')
        ret->pid = (int)strtol(at, NULL, 10);
}

/* `at` is what precedes the severity. */
static bool match_prefix(const char *at, const char *prefix, struct logged_error *ret)
{
    char literal[NAME_LEN];
    char escape = next_escape(&prefix, literal);

    if (!starts_with(at, literal))
        return false;
    at += strlen(literal);
    while (escape != 0) {
        char next = next_escape(&prefix, literal);
        const char *end = value_end(at, escape, literal, next == 0);

        if (end == NULL)
            return false;
        take_value(escape, at, end, ret);
        at = end + strlen(literal);
        escape = next;
    }
    return *at == '\0';
}

static bool error_of_stderr(const char *line, const char *prefix, struct logged_error *ret)
{
    const char *colon = strstr(line, ":  "), *message;
    size_t severity_len = colon != NULL ? take_severity(line, (size_t)(colon - line), ret) : 0;
    char head[LOG_LINE_LEN];

    if (severity_len == 0)
        return false;
    snprintf(head, sizeof(head), "%.*s", (int)((size_t)(colon - line) - severity_len), line);
    message = colon + strlen(":  ");
    if (strstr(message, ": ") == message + SQLSTATE_LEN - 1 && take_sqlstate(message, SQLSTATE_LEN - 1, ret))
        message += SQLSTATE_LEN + 1; /* log_error_verbosity = verbose */
    snprintf(ret->message, sizeof(ret->message), "%s", message);
    return match_prefix(head, prefix, ret) && (ret->role[0] != '\0' || !server_log_prefix_has(prefix, 'u'));
}

/* A session's record has its role in quotes after the time. Within a quoted field, a quote is doubled or ends it. */
static bool begins_csv_record(const char *line)
{
    const char *comma = line + strcspn(line, ",\"");

    return isdigit((unsigned char)line[0]) && comma - line < NAME_LEN && starts_with(comma, ",\"") &&
           strchr("\",", comma[2]) == NULL && memmem(line, (size_t)(comma - line), ":  ", 3) == NULL;
}

static bool error_of_csv(const char *at, struct logged_error *ret)
{
    static const char escapes[CSV_MESSAGE + 1] = {
        [CSV_ROLE] = 'u', [CSV_DATABASE] = 'd', [CSV_PID] = 'p', [CSV_SQLSTATE] = 'e'};
    char field[REASON_LEN];

    for (unsigned i = 0; i <= CSV_MESSAGE; i++) {
        if (*at == '"')
            at = copy_quoted(at + 1, '"', field, sizeof(field));
        else
            snprintf(field, sizeof(field), "%.*s", (int)strcspn(at, ","), at);
        take_value(escapes[i], field, field + strlen(field), ret);
        if (i == CSV_SEVERITY && take_severity(field, strlen(field), ret) == 0)
            return false;
        at += strcspn(at, ",");
        at += *at == ',';
    }
    memcpy(ret->message, field, sizeof(field));
    return true;
}

/* The line may be cut, so it is not parsed as a whole. `key` has its quotes, which are escaped within any value. */
static void copy_json_value(const char *line, const char *key, char *ret, size_t size)
{
    const char *at = strstr(line, key);

    (void)copy_quoted(at != NULL ? at + strlen(key) : "", '\\', ret, size);
}

static bool error_of_json(const char *line, struct logged_error *ret)
{
    char word[NAME_LEN];

    copy_json_value(line, ",\"error_severity\":\"", word, sizeof(word));
    if (take_severity(word, strlen(word), ret) == 0)
        return false;
    copy_json_value(line, ",\"state_code\":\"", word, sizeof(word));
    (void)take_sqlstate(word, strlen(word), ret);
    copy_json_value(line, ",\"pid\":", word, sizeof(word));
    ret->pid = (int)strtol(word, NULL, 10);
    copy_json_value(line, ",\"user\":\"", ret->role, sizeof(ret->role));
    copy_json_value(line, ",\"dbname\":\"", ret->database, sizeof(ret->database));
    copy_json_value(line, ",\"message\":\"", ret->message, sizeof(ret->message));
    return ret->role[0] != '\0';
}

static void make_printable(char *text)
{
    for (unsigned char *at = (unsigned char *)text; *at != '\0'; at++) {
        if (*at < ' ' || *at == 0x7f || (at[0] == 0xc2 && at[1] >= 0x80 && at[1] < 0xa0))
            *at = '?';
    }
    utf8_sanitize(text, strlen(text));
}

bool server_log_error(const char *line, const char *prefix, struct logged_error *ret)
{
    bool found, structured = starts_with(line, "{\"timestamp\":") || begins_csv_record(line);

    *ret = (struct logged_error){0};
    if (line[0] == '\t')
        return false;
    if (!structured)
        found = error_of_stderr(line, prefix, ret);
    else if (line[0] == '{')
        found = error_of_json(line, ret);
    else
        found = error_of_csv(line, ret);
    if (!found)
        return false;
    ret->names_write = structured && server_log_names_write(line);
    make_printable(ret->database);
    make_printable(ret->role);
    make_printable(ret->message);
    return true;
}

bool server_log_begins_statement(const char *line)
{
    static const char *const label[] = {"STATEMENT"};
    const char *colon = strstr(line, ":  ");

    return line[0] != '\t' && colon != NULL && ending_length(line, (size_t)(colon - line), label, 1) > 0;
}

bool server_log_names_write(const char *line)
{
    static const char *const keywords[] = {"INSERT", "UPDATE", "DELETE", "MERGE", "COPY", "CALL"};

    for (const char *at = line; *at != '\0'; at += *at != '\0') {
        bool is_text = at > line && strchr("'%", at[-1]) != NULL; /* as in a monitor's LIKE 'UPDATE%' */
        size_t len = 0;

        while (isalnum((unsigned char)at[len]) || at[len] == '_')
            len++;
        if (!is_text &&
            ANY_OF(keywords, LENGTH_OF(keywords), word, strlen(*word) == len && strncasecmp(at, *word, len) == 0))
            return true;
        at += len;
    }
    return false;
}

/* Where the line has this severity in this format; else NULL. */
static const char *find_severity(const char *line, const char *severity, const struct format *format)
{
    char mark[NAME_LEN];

    snprintf(mark, sizeof(mark), "%s%s", severity, format->after_severity);
    return strstr(line, mark);
}

/* The first severity counts, since the message may have the words of another. */
bool server_log_message(const char *line, struct logged_message *ret)
{
    static const char *const english[] = {"DEBUG", "LOG",    "INFO", "NOTICE",  "WARNING", "ERROR",    "FATAL",
                                          "PANIC", "DETAIL", "HINT", "CONTEXT", "QUERY",   "LOCATION", "STATEMENT"};
    const struct format *format = NULL;
    const char *first = NULL, *text, *time = starts_with(line, "{") ? line + strcspn(line, "0123456789") : line;

    EACH_OF(english, LENGTH_OF(english), severity) {
        EACH_OF(formats, LENGTH_OF(formats), each) {
            const char *at = find_severity(line, *severity, each);

            if (at != NULL && (first == NULL || at < first)) {
                first = at;
                format = each;
                ret->severity = *severity;
            }
        }
    }
    text = first != NULL && line[0] != '\t' ? strstr(first, format->before_message) : NULL;
    if (text == NULL)
        return false;
    if (format->escape == 0)
        snprintf(ret->prefix, sizeof(ret->prefix), "%.*s", (int)(first - line), line);
    else
        snprintf(ret->prefix, sizeof(ret->prefix), "%.*s ", (int)strcspn(time, ",\""), time);
    (void)copy_quoted(text + strlen(format->before_message), format->escape, ret->text, sizeof(ret->text));
    return true;
}
