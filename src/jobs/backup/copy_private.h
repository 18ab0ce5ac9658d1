/* What the files behind copy.h share. Functions that return bool leave a message if they fail. */
#ifndef PGQUORUM_BACKUP_COPY_PRIVATE_H
#define PGQUORUM_BACKUP_COPY_PRIVATE_H

#include "ancestry.h"
#include "backup_files.h"
#include "copy.h"
#include "fetch_ahead.h"
#include "os/program.h"
#include "pgdata/files/neighbours.h"
#include "pgdata/wal/segment.h"
#include "pgquorum/base/scoped.h"
#include "survivor.h"

#define FORMER_BACKUPS \
    ", apart from backups before an upgrade or its rollback, which `pgquorum init --from-backup --to TIME` restores"

struct options {      /* of a program, for argv_append() */
    struct buf words; /* each with its NUL */
    unsigned n;
};
#define ADD_OPTION(o, ...) (buf_printf(&(o)->words, __VA_ARGS__), buf_u8(&(o)->words, 0), (o)->n++)

/* ---- copy.c ---- */

bool copy_fail(struct copy *c, const char *format, ...) __attribute__((format(printf, 2, 3))); /* false */
void copy_say(struct copy *c, const char *format, ...) __attribute__((format(printf, 2, 3)));
bool copy_write(struct copy *c, const char *directory, const char *name, const char *text);
bool copy_delete(struct copy *c, const char *path, enum deletion_proof proof); /* data_delete() */
/* For the job's own working files, never for a member's data. Links are not followed. */
bool copy_remove_scratch(struct copy *c, const char *path);
/* Runs one of PostgreSQL's programs, argv[0]. All that it prints is in *output, to be closed in any case. */
bool copy_run(struct copy *c, const char *const *argv, const char *input, struct buf *output);
/* The free space on the disk of data_dir. *ret_reserve is the share of it that a copy `beside` a live server leaves. */
uint64_t copy_free_bytes(const struct copy *c, uint64_t *ret_reserve);
/* Removes fetched WAL until that disk has room for this much and for the reserve. */
void copy_make_room(const struct copy *c, uint64_t bytes);
/* Whether it has that room afterwards. */
bool copy_has_room(struct copy *c, uint64_t bytes);
bool copy_fail_at_reserve(struct copy *c); /* false */
/* The marker file in data_dir, {"plan", "timeline"}: written after a restore, and before a promotion to that timeline.
 * A new reference, NULL none. */
json_t *copy_marker(struct copy *c);
bool copy_mark(struct copy *c, const json_t *plan, uint32_t timeline);
bool copy_unmark(struct copy *c);
/* The data has ended its recovery. */
bool copy_has_promoted(const struct copy *c, const struct controldata *data);

/* ---- copy_archive.c ---- */

enum { KEPT_SEGMENTS = 4 };
struct archive {
    struct copy *copy;
    json_t *info;      /* pgbackrest_info() */
    json_t *files;     /* as in ancestry.h */
    json_t *checksums; /* of the segments, from their files' names; only archived_list() fills it */
    struct backup_files backup_files;
    uint32_t top_timeline, segment_size, block_size;
    char scratch[PG_PATH_LEN];
    bool failed; /* a file that is listed could not be fetched */
    struct {
        char name[WAL_NAME_LEN];
        int fd;
    } kept[KEPT_SEGMENTS]; /* those fetched last, in memory, since a search reads some again */
    unsigned fetched_nr;
    struct fetch_ahead segments;
};
/* Fails unless there is a backup. Close it in any case. `timeline` is the cluster's, 0 unknown. It reads the newest
 * segment, unless `sizes`, an earlier archived_sizes() or NULL, shows that this has been done. */
bool archived_open(struct archive *a, struct copy *c, uint32_t timeline, const json_t *sizes);
/* The same, but the newest segment may be damaged, since it can lie after the target or on another history. Segments
 * stay in the copy's wal_dir while its disk has room. */
bool archived_open_for_restore(struct archive *a, struct copy *c, uint32_t timeline);
/* The same with only `info` and `files`, for which this host needs no PostgreSQL. It takes the reference to `info`. */
bool archived_list(struct archive *a, struct copy *c, json_t *info, uint32_t timeline);
/* Adds to `files` the segments whose names begin with these ARCHIVE_DIRECTORY_LEN digits, which pgBackRest keeps in one
 * directory. It needs only `copy`, `info` and `files`, and its cost does not grow with the archive. */
enum { ARCHIVE_DIRECTORY_LEN = 16 };
bool archived_list_directory(struct archive *a, const char *directory);
/* Archives the failover notes (ancestry.h) that the running primary's ancestry needs. */
void archived_note_failovers(struct archive *a, const struct ancestry *own);
/* Replaces the value of a history file or a note in `files` by its text. */
bool archived_read_text(struct archive *a, const char *name);
json_t *archived_sizes(const struct archive *a); /* a new object */
struct histories archived_histories(const struct archive *a);
void archived_close(struct archive *a);
/* These segments will be read in this order, so they are fetched ahead. */
void archived_expect(struct archive *a, const json_t *names);
/* Leaves the history files of this ancestry beside the segments in wal_dir. */
void archived_keep_histories(struct archive *a, const struct ancestry *path);
/* A descriptor of the archived segment, for pread(); -1 if it is not listed, or after a failure. */
int archived_fetch(struct archive *a, const char *name);
bool archived_fail_damaged(struct archive *a, const char *name); /* sets `failed`; false */

/* ---- copy_detach.c ---- */

/* The name of a libpq service that does not exist, and so appears in the error. Copies store it. */
#define COPY_NO_SERVICE "disabled_in_a_copy"
/* Makes the foreign servers and subscriptions of a promoted copy reach nothing. It may add to c->closed. */
bool copy_detach(struct copy *c, const struct controldata *limits);

/* ---- copy_head.c ---- */

/* The last timeline of the cluster's history. 0 after an error, or with copy.rivals if the archive leaves a doubt. */
uint32_t archived_head(struct archive *a);

/* ---- copy_server.c ---- */

/* PostgreSQL's defaults. Only very large segments raise them. */
enum { COPY_MIN_WAL_SIZE = 80 << 20, COPY_MAX_WAL_SIZE = 1 << 30 };

/* The arguments of a server that contacts nobody, for recovery up to the plan's target or, without a plan, to the end
 * of pg_wal. They override postgresql.auto.conf, and no other file is read. Close ret->words. */
void server_options(const struct copy *c, const json_t *plan, const struct controldata *limits, struct options *ret);
/* The next start recovers without ever becoming a standby. */
bool server_signal_recovery(struct copy *c);

/* ---- copy_sql.c ---- */

/* Runs `sql` in single-user mode, each line as a transaction, up to the first error. It closes `o`, which is from
 * server_options(). Without a database it takes any. `output` is zeroed or from an earlier call. */
bool copy_single_user(struct copy *c, struct options *o, const char *database, const char *sql, struct buf *output);
/* The same in a promoted copy whose WAL no archive needs. */
bool copy_query(struct copy *c, const struct controldata *limits, const char *database, const char *sql,
                struct buf *output);
/* The start of the next value of a column that is named "answer" in that output, or NULL. */
const char *copy_next_answer(const char *output);
/* A name may hold any byte, so it is selected in this form. */
#define SQL_HEX(name) "encode(namesend(" name "), 'hex')"
void copy_decode_name(const char *hex, char ret[NAME_LEN]);
/* A new object with the names of the databases that meet this condition in SQL, by OID. NULL after an error. */
json_t *copy_databases(struct copy *c, const struct controldata *limits, const char *condition);

/* ---- copy_restore.c ---- */

/* Whether data_dir may be overwritten. A directory `beside` the live one is refused if it holds anything but a restored
 * copy: after a switch it has the former data (S46). */
bool copy_may_change(struct copy *c);
/* Removes the recovery settings, and the agent's records of the member that the data comes from. */
bool copy_forget_member(struct copy *c);
/* The OIDs of the backup's tablespaces, as keys of a new object. NULL after an error. */
json_t *backup_tablespaces(struct copy *c, const char *label);

#endif
