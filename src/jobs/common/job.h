/* `pgquorum backup-job KIND`: long work for the agent (pgquorum/agent/jobs.h), written as blocking code. It reads a
 * JSON object, and prints lines with its progress and then a result or an error. It can be killed and repeated at any
 * time. Its process group ends with it; a process that is to stay needs a session of its own. */
#ifndef PGQUORUM_BACKUP_JOB_H
#define PGQUORUM_BACKUP_JOB_H

#include "pgbackrest.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/base/text_code.h"

#include <libpq-fe.h>

struct backup_job {
    json_t *host; /* the whole input from the agent */
    json_t *arguments;
    const json_t *login;               /* of the superuser at the local server, by libpq's keywords */
    const char *name, *bin_dir;        /* bin_dir "": PATH is searched */
    const char *data_dir, *config_dir; /* absolute; "" on a witness */
    const char *directory;             /* in raft.data_dir, for pgBackRest's files */
    unsigned major;                    /* 0 unknown */
    struct backup_settings settings;   /* the cluster's, unless the arguments have "settings" */
    const json_t *secret;              /* of those settings, as in struct pgbackrest_site */
    struct pgbackrest repository;      /* configured for them; its errmsg is the job's */
    enum text_code error_code;         /* of that message; job_fail() clears it */
};

/* Each returns its result, an object of at most 12 kB, or job_fail(). */
#define JOB(kind, function, repository, secrets) json_t *function(struct backup_job *job);
#include "pgquorum/agent/jobs.def"
#undef JOB

int job_main(const char *kind);
/* Prints one line for the agent. The first takes ownership of `value`, and the second mends invalid UTF-8. */
void job_print(const char *key, json_t *value);
void job_print_text(const char *key, enum text_code code, const char *text);
/* Waits for the lock on this file in job->directory. Returns its descriptor, or -1 with a message. */
int job_lock(struct backup_job *job, const char *name);
/* Sets job->settings and job->repository. The runner calls this for each job that jobs.def says needs the
 * repository. */
bool job_configure(struct backup_job *job);
json_t *job_fail(struct backup_job *job, const char *format, ...) __attribute__((format(printf, 2, 3))); /* NULL */
/* Reports progress to the operator. A job that reports nothing for an hour is canceled; it may repeat the same line. */
void job_progress(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* The same for progress on which the procedure acts. */
void job_progress_with_code(enum text_code code, const char *text);
/* Connects to the member's own server. Returns NULL with a message if that fails. */
PGconn *job_connect(struct backup_job *job);
/* The same with any login, and unless it is NULL, another database. */
PGconn *job_connect_to(struct backup_job *job, const json_t *login, const char *database);
/* The repository is a directory of this host. */
bool job_has_repository(const struct backup_job *job);
/* False, with a message, if a shared directory is not the one that setup has checked. */
bool job_sees_repository(struct backup_job *job);
enum override {
    OVERRIDE_NOTHING,
    OVERRIDE_UNUSED, /* archive_mode, and an empty command */
    OVERRIDE_COMMAND
};
/* False, with a message, if PostgreSQL has a setting that pgquorum's archiving cannot or may not override. */
bool job_owns_archiving(struct backup_job *job, PGconn *conn, enum override may);
/* False, with a message, if the running server does not archive as its files say. */
bool job_sees_archiving(struct backup_job *job, PGconn *conn);
/* {"host", "port"} of a member's job "serve"; NULL if it is no member. */
json_t *job_endpoint(const struct backup_job *job, const char *name);
/* Writes this member's certificate, unless it has one. False with a message. */
bool job_certify(struct backup_job *job, const json_t *authority, const char *host);
/* Initializes a copy (copy.h) in the member's own data directory, which reports its progress. */
struct copy;
void copy_for_job(struct backup_job *job, struct copy *ret);
/* Removes what an interrupted proof has left. `must_end`: no proof may go on, so this waits for its job, and for
 * another job that is removing the copy. */
void proof_sweep(struct backup_job *job, bool must_end);
/* Removes the WAL that a restore has fetched, if that has ended before its replay. */
void restore_sweep(const struct backup_job *job);

#endif
