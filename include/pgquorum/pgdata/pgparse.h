#ifndef PGQUORUM_PGPARSE_H
#define PGQUORUM_PGPARSE_H

#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/pgdata/data_facts.h"
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Pure readers and writers of PostgreSQL's text formats: names of slots, connection strings,
 * pg_controldata, timeline history files, progress lines of pg_basebackup and
 * pg_rewind, words of a shell command. No I/O. */

/* Slot name of a member (configuration.md 8): lower case, '-' and '.' become '_', every other
 * character outside [a-z0-9_] becomes 'u' and its code point as four decimal digits, cut to 63
 * bytes. */
void slot_name(const char *member, char ret[NAME_LEN]);

/* Append "key=value" to a connection string, blank between parts; value NULL: nothing. Space, quote
 * and backslash are escaped by a backslash. */
void conninfo_append(struct buf *out, const char *key, const char *value);
/* The TCP host of a local server with these listen_addresses: `localhost` if it listens there, else the first. */
void conninfo_local_host(const char *listen, char ret[ADDR_LEN]);
/* Host n of lists as libpq takes them, divided by commas, where a single port counts for all hosts. False: there are no
 * more. */
bool conninfo_host(const char *hosts, const char *ports, unsigned n, char host[ADDR_LEN], char port[PORT_LEN]);
/* One field of a password file: ':' and '\' escaped; NULL or "": "*". */
void pgpass_field(struct buf *out, const char *value);

/* ---- pg_controldata ---- */
enum { FORMAT_LEN = 640 };
struct controldata {
    struct pg_control control;
    uint32_t wal_block_size;
    uint32_t block_size, segment_blocks; /* of the relations' files; 0 unknown */
    char format[FORMAT_LEN]; /* its lines on how the tables' files are written */
    bool in_backup;  /* recovery has not reached the end of a base backup or pg_rewind */
    bool has_limits; /* the five below were there */
    int64_t max_connections, max_worker_processes, max_wal_senders, max_prepared_transactions,
        max_locks_per_transaction;
};
/* Whether the page, with this number in its relation, is all zeroes or has the right checksum. It clears that field. */
bool page_is_intact(uint8_t *page, size_t size, uint32_t block);
/* Output of pg_controldata under LC_ALL=C. ERR_MALFORMED when a line that every version has is
 * missing or unreadable; *ret is untouched then. */
int controldata_parse(const char *text, struct controldata *ret, char *errmsg);

/* Compares two texts of controldata.format, also of different major versions. True with the first value that differs. */
bool control_formats_differ(const char *own, const char *primarys, char ret[REASON_LEN]);

/* Timeline and position up to which data that is not running is known to go; 0: not known. exact: PostgreSQL was stopped
 * in order, so there is nothing behind. */
void control_position(const struct pg_control *c, uint32_t *ret_timeline, uint64_t *ret_lsn, bool *ret_exact);

/* ---- timeline history ---- */
struct history_entry {
    const char *line; /* NULL before the first one */
    size_t len;       /* without the newline */
    uint32_t timeline;
    uint64_t lsn;
    const char *reason; /* ends with the line. NULL if the line is damaged, and then `lsn` is 0 */
};
/* Advances to the next line that is neither blank nor a comment. At the end, *entry stays as it is. */
bool history_next(const char *text, struct history_entry *entry);
/* Text of 0000000N.history: one line per ancestor of `timeline`. ERR_MALFORMED when a line is no
 * history line or timelines do not grow; ERR_TOOBIG beyond max lines. */
int history_parse(const char *text, uint32_t timeline, struct pg_history_line *ret, unsigned max,
                  unsigned *ret_n, char *errmsg);
/* The same for any number of lines. Free *ret in any case. */
int history_parse_all(const char *text, uint32_t timeline, struct pg_history_line **ret, unsigned *ret_n, char *errmsg);

/* Position of a data directory, to be compared with the history of a new primary. */
struct history_position {
    uint32_t timeline;
    uint64_t lsn; /* standby: replayed or minimum recovery end; former primary: start of the
                     shutdown checkpoint; crashed one: end of its WAL */
    uint64_t end; /* former primary: end of its last checkpoint record, 0 unknown */
    bool primary; /* it was shut down as a primary */
    uint32_t parent; /* where its own history file says that `timeline` begins, 0 not known */
    uint64_t fork;
};
/* Whether a data directory at `local` may follow a primary on `leader_timeline` with these
 * ancestors (behaviour.md 7.3). PG_FOUND_SAME, PG_FOUND_DIVERGED or PG_FOUND_TWIN. */
enum pg_finding history_compare(const struct pg_history_line *lines, unsigned n,
                                uint32_t leader_timeline, const struct history_position *local);
/* Where that primary's WAL leaves the WAL of `local`, 0 nowhere or unknown. Of a timeline that it has never heard of, only
 * the parent is known, so the result may be too early. */
uint64_t history_fork(const struct pg_history_line *lines, unsigned n, uint32_t leader_timeline,
                      const struct history_position *local);

/* "24596/24596 kB (100%)" in a progress line of pg_basebackup or pg_rewind. */
bool progress_parse(const char *line, uint64_t *ret_bytes, uint64_t *ret_total,
                    unsigned *ret_percent);

/* What an operator must mend, by configuration key, after the local server has refused a connection as
 * postgresql.authentication.superuser with libpq's verbose text; static. NULL: the text tells of no such
 * refusal. */
const char *refusal_advice(const char *text);
/* The error of a new session shows that the server has lost shared memory or files. Waiting does not help then. */
bool login_is_lost(const char *text);
/* The cause in a connection error of libpq, without the address that precedes it. Points into `text`. */
const char *login_error(const char *text);

/* Split a command into words as a shell does: blanks, quotes, backslash; nothing is expanded. Words
 * are NUL-terminated one behind the other in `out`. ERR_INVALID for an open quote or no word at
 * all. */
int words_split(const char *command, struct buf *out, unsigned *ret_n);

#endif
