/* Has PostgreSQL check new configuration files before they replace the old ones, so that a bad setting cannot prevent
 * the next start. These functions block: call them in the thread pool. */
#ifndef PGQUORUM_CONF_JUDGE_H
#define PGQUORUM_CONF_JUDGE_H

#include "pgdata/conf/server_program.h"
#include "pgquorum/pgdata/pgconf.h"

struct conf_judge {
    struct server_program program;
    char include[PG_PATH_LEN], config_dir[PG_PATH_LEN]; /* as in struct pgconf_in */
    char record[PG_PATH_LEN];                           /* path of the record of what is in effect */
    char conf[PG_PATH_LEN];                             /* path of postgresql.conf */
    json_t *validators;                                 /* the new oauth_validator_libraries, or NULL */
    const char *suffix;                                 /* of the temporary file beside each file */
    bool running;                                       /* the files on disk are those of a running server */
    bool bootstrap;                                     /* the files on disk have never been in effect */
    bool complete;                                      /* postgresql.conf has been judged */
    bool candidate;                                     /* the files are only judged, for edit-config */
    bool postponed;                                     /* time was up, and some changes are left for later */
    bool hba_changes;                                   /* the pg_hba.conf on disk is going to be replaced */
    uint64_t hash;                                      /* of the input, for the caller's cache */
    /* Name of a parameter, "pg_hba", "pg_ident" or "postgresql.conf": {"error": text, "kept": value}. "kept" is what
     * the parameter is written as instead; null leaves it out, and without "kept" it is written as generated. A
     * refusal without "error" is no fault: see PGCONF_PLUGIN_LIST. */
    json_t *refused;
};

void conf_judge_free(struct conf_judge *judge);

/* Replaces `out` with `text`, the new contents of `path`, with each refused parameter at its previous value.
 * 0, or job->err. */
int conf_judge_parameters(struct conf_judge *judge, struct job *job, const char *path, const char *text,
                          struct buf *out);
/* Whether `text` may replace the file `path` of the list `key`, which access_file_of() knows. */
bool conf_judge_access(struct conf_judge *judge, const char *key, const char *path, const char *text);
/* Sets the refused parameters to their "kept" values. Those of recovery are set in `recovery`, unless that is NULL. */
void conf_judge_apply(const json_t *refused, json_t *parameters, json_t *recovery);
/* Checksums of the access rules and the parameters on disk, as a new object. */
json_t *conf_fingerprints(const char *config_dir, const char *conf);

#endif
