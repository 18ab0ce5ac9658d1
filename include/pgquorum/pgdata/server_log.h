/* Extracts errors from PostgreSQL's log, so that the agent can report why a start, streaming, a read or a client has
 * failed. */
#ifndef PGQUORUM_SERVER_LOG_H
#define PGQUORUM_SERVER_LOG_H

#include "pgquorum/base/limits.h"
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Find the message that ended a start of PostgreSQL in its log, which may be in the stderr, csvlog
 * or jsonlog format and in any language. `postmaster` is the PID of that start; with 0, only a message of the
 * child that exited last counts. The result is "SEVERITY: message". Returns false if there is none. Pure. */
bool server_log_fatal(const char *log, int postmaster, char ret[REASON_LEN]);
/* A fallback for server_log_fatal(). Finds the postmaster's report of a child's exit, or else the last line that has no
 * severity, such as the dynamic linker's. */
bool server_log_last_words(const char *log, char ret[REASON_LEN]);
/* The newest error of the WAL receiver, with server_log_mask() applied. It knows only English messages. */
bool server_log_streaming_error(const char *log, char ret[REASON_LEN]);
/* The timeline that the WAL receiver has asked for, if such an error says that its upstream is behind that; else 0. */
uint32_t server_log_refused_timeline(const char *error);
/* An error's first line and DETAIL, with "..." for all that they quote: a user, host or path from a local file. */
void server_log_mask(const char *error, char ret[REASON_LEN]);

struct logged_blocks {
    char file[96];        /* of a relation, relative to the data directory */
    uint32_t first, last; /* counted in the whole relation */
};

/* The blocks in the newest message of the form `could not read block 7 in file "base/5/16384"`. It goes by the file and
 * the number beside it, so it knows every language, and also finds other messages about blocks. */
bool server_log_blocks(const char *log, struct logged_blocks *ret);

enum { LOG_LINE_LEN = 2048, SQLSTATE_LEN = 6 };

/* Cuts a log that arrives in pieces into lines. Starts zeroed. */
struct log_lines {
    char line[LOG_LINE_LEN]; /* a longer one is cut */
    size_t len;
    bool torn; /* set it after a gap: the rest of this line is dropped, since a client may have chosen it */
};

/* Moves *piece past the next end of a line, and returns that line. NULL if the piece is used up. */
const char *server_log_next_line(struct log_lines *lines, const char **piece);

/* A text is "" if the log does not offer it. All are valid UTF-8 without control characters. */
struct logged_error {
    char database[NAME_LEN], role[NAME_LEN]; /* of a refused login, these are a stranger's text */
    char sqlstate[SQLSTATE_LEN];
    char message[REASON_LEN];
    int pid; /* of the session; 0 if the log does not offer it */
    bool fatal;
    bool names_write; /* csvlog and jsonlog have the statement in the same line: see server_log_names_write() */
};

/* Whether the line begins an ERROR or FATAL message of a session, in any format and language. `prefix` is
 * log_line_prefix. PostgreSQL indents or quotes the further lines of a message, so no statement can pass for one. */
bool server_log_error(const char *line, const char *prefix, struct logged_error *ret);

struct logged_message {
    char prefix[REASON_LEN]; /* log_line_prefix; of csvlog and jsonlog only the time */
    const char *severity;    /* also DETAIL, STATEMENT and the like */
    char text[LOG_LINE_LEN];
};

/* Whether the line begins a message of any severity, in any format. It knows only the English severities. */
bool server_log_message(const char *line, struct logged_message *ret);
/* Whether the line begins the statement of the message before it. Only an English log in the format stderr has such. */
bool server_log_begins_statement(const char *line);
/* Whether the line has a keyword of SQL's writing commands, such as INSERT, that begins no string constant. */
bool server_log_names_write(const char *line);
/* Whether log_line_prefix has this escape, such as 'u' for %u. */
bool server_log_prefix_has(const char *prefix, char escape);

#endif
