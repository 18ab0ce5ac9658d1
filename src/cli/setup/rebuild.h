/* A new cluster from the data of another one, whose secrets and hosts' files are missing. The data comes from a backup
 * (from_backup.c), or is that of one of its members (volume.c). It is made a stopped primary before the configuration
 * file is written. */
#ifndef PGQUORUM_CLI_SETUP_REBUILD_H
#define PGQUORUM_CLI_SETUP_REBUILD_H

#include "cli/internal.h"
#include "cli/setup/setup.h"
#include "jobs/backup/copy.h"
#include "jobs/common/pgbackrest.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/config/backup.h"

struct rebuild {
    struct setup *s;
    struct pgbackrest repository; /* it has the error of a step, also without a backup */
    struct copy copy;
    char home[SETUP_PATH_LEN];
    json_t *config; /* the original's dynamic configuration */

    /* rebuild_describe() sets these. */
    json_t *description;
    json_t *left_out;      /* of dynconf_leave_out() */
    bool admits_subnet;    /* the original had no rule for this host's subnet, and the new cluster has one */
    char former[NAME_LEN]; /* the original's name; "" unknown */

    /* Only with a backup: */
    struct backup_settings settings;
    struct when to; /* zeroed without --to */
    struct copy_target target;
    json_t *section, *secret, *info, *plan;
    uint64_t backup_us; /* its start */
    char wal_dir[PG_PATH_LEN];
};

/* ---- rebuild.c ---- */

/* Sets up `copy`, for the data directory and the programs that `s` has by the time of a step. */
void rebuild_open(struct rebuild *r);
void rebuild_close(struct rebuild *r);
/* Runs a step in a child process, as the agent's user. Returns the result, or NULL with the error recorded. A step
 * fails by returning NULL, or a string if its error is too long for `repository`. A signal ends the step, and this
 * process cleans up. */
json_t *rebuild_step(struct rebuild *r, json_t *(*step)(struct rebuild *r));
/* Appends the SQL that prepares the data for the cluster of the description. */
void rebuild_statements(const struct rebuild *r, struct buf *sql);
/* A new result for the step that has made the data a primary. The second function adds it to the description. */
json_t *rebuild_promoted(const struct rebuild *r);
void rebuild_describe_promoted(struct rebuild *r, const json_t *promoted);

/* ---- rebuild_settings.c ---- */

/* Reads a parameter that the original's agent has written into the postgresql.conf of the data directory. */
bool rebuild_former_value(const struct setup *s, const char *name, char ret[NAME_LEN]);
/* Describes the new cluster, from `config` and the files of the data directory. */
int rebuild_describe(struct rebuild *r);

/* ---- not_back.c ---- */

/* Once the configuration file is written: stores the list for not_back_show(). */
void not_back_record(const struct rebuild *r);

#endif
