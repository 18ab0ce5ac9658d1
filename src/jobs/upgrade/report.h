/* Helpers for the jobs that run before and after the conversion in a major upgrade. Such a job returns a report for the
 * operator: `lines` is [{"level": "ok", "risk" or "refused", "text"}], and `refused` is the first refusal. A function
 * that returns false or NULL has added a refusal. */
#ifndef PGQUORUM_UPGRADE_REPORT_H
#define PGQUORUM_UPGRADE_REPORT_H

#include "jobs/backup/copy_private.h"
#include "jobs/common/job.h"
#include "pgdata/files/upgrade_files.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#define SCRATCH_PORT "50431"

struct report {
    struct backup_job *job;
    unsigned to; /* the new major version */
    struct upgrade_paths paths;
    struct copy programs; /* for copy_run(), with the new version */
    struct buf output;    /* of the last program */
    PGconn *conn;         /* to the member's own server */
    json_t *facts;        /* report_connect(): its row of template0 in pg_database, "user", and some parameters */
    struct upgrade_result found;
    size_t bytes; /* of the lines */
};

/* ---- report.c ---- */

/* The argument "bin_dir", or where the job "upgrade_check" has found the programs of the version "to". */
const char *upgrade_new_bin_dir(const struct backup_job *job);
const char *upgrade_old_bin_dir(const struct backup_job *job); /* job->bin_dir, unless that stands for PATH */
void report_init(struct report *r, struct backup_job *job);
void report_line(struct report *r, const char *level, const char *format, ...) __attribute__((format(printf, 3, 4)));
#define report_refuse(r, ...) (report_line(r, "refused", __VA_ARGS__), false)
bool report_is_configured(const struct report *r, const char *name); /* the dynamic configuration has that parameter */
bool report_connect(struct report *r);
/* The distinct values of the first column, as keys of a new object. */
json_t *report_values(struct report *r, const char *sql);
json_t *report_values_everywhere(struct report *r, const char *sql); /* in all databases */
json_t *report_databases(struct report *r);                          /* those that take connections */
/* Joins the keys of an object with commas. The text is valid until the next call. */
const char *report_list(json_t *values);
/* Runs a program of the new version. If that fails, the refusal consists of `what` and the program's error message. If
 * `what` is NULL, no refusal is added. */
bool report_run(struct report *r, const char *what, const char *const *argv);
/* The text from its first error on, as one line, and without statements and values, which may be secret. Valid until
 * the next call. */
const char *report_complaint(const char *text);

/* ---- indexes.c ---- */

bool indexes_other_icu(const struct report *r); /* on the old version: the new one has another ICU */
/* On the old version, by found.other_icu: the bytes that the rebuild of the stale indexes needs on each member. */
uint64_t indexes_room(struct report *r);
/* Likewise: names the stale indexes in a line and in found.stale_indexes. Returns the seconds that they may take. */
uint64_t indexes_announce(struct report *r);
/* Likewise: refuses the indexes that are known not to survive the upgrade. */
void indexes_check(struct report *r);
/* On either version: refuses the tables whose rows the new one may look for in other partitions. */
bool indexes_check_partitions(struct report *r);
/* On the new version, while it has no clients: marks the stale indexes, and makes them invalid. */
bool indexes_mark(struct report *r);
/* On the new version: names those that have not been rebuilt, in a line and in found.stale_indexes. */
bool indexes_report_stale(struct report *r);

/* ---- keys.c ---- */

/* On the old version: refuses the indexes that a rebuild would fail on, or fill with other keys. The query `stale`
 * gives the OIDs of those to try, in the database of `conn`, which is of owner_connect(). */
void keys_check(struct report *r, PGconn *conn, const char *stale);

/* ---- role_settings.c: those of ALTER ROLE ALL, which pg_upgrade leaves out ---- */

/* Refuses those that the running scratch server does not accept. */
void role_settings_check(struct report *r);
/* On the old version: stores them in paths.work, if the rehearsal has left that. */
void role_settings_save(struct report *r);
/* Makes the stored ones in the converted data, on which the scratch server runs. */
bool role_settings_restore(struct report *r);

/* ---- stems.c ---- */

/* Names the stored tsvector columns whose words the running scratch server stems differently. It has the schema. */
void stems_check(struct report *r);

/* ---- scratch.c ---- */

/* Empties paths.work, and has initdb create a scratch cluster in paths.other, with the options of the old data. */
bool scratch_create(struct report *r, bool sync);
/* The scratch server archives nothing, runs no workers, and listens only on a socket in paths.work. */
bool scratch_start(struct report *r);
/* By libpq's keywords, like job->login. A new object. */
json_t *scratch_login(const struct report *r);
bool scratch_stop(struct report *r);
bool scratch_remove(struct report *r);

/* ---- settings.c ---- */

/* Copies this member's configuration files into `new_dir`, without the parameters that the new version lacks. Nothing
 * is synced. False with a message. */
bool upgrade_carry_settings(struct backup_job *job, const char *new_dir);
/* Checks that the new version accepts this member's parameters and access rules. This overwrites the configuration
 * files in paths.other. */
bool settings_judge(struct report *r);

#endif
