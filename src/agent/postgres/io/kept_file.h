/* Keeps the agent's own files in the data directory (enum pg_file), such as patroni.dynamic.json, up to date. */
#ifndef PGQUORUM_KEPT_FILE_H
#define PGQUORUM_KEPT_FILE_H

#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/log.h"

struct kept_file {
    char *text; /* the wanted contents; NULL if the file must not be touched */
    bool due;
    struct job *job;         /* the task that writes it */
    uint64_t retry_ms;       /* after a failed write, ... */
    char errmsg[ERRMSG_LEN]; /* ... and its error */
    struct log_once said;
};
/* Sets the wanted contents of a file, and may be called repeatedly. With NULL the file is left alone. */
void kept_file_want(void *ctx, enum pg_file which, const char *text);
/* Whether the wanted contents have yet to reach the disk. */
bool kept_file_pending(void *ctx, enum pg_file which);
/* Repeats a failed write now. */
void kept_file_retry(struct pg *pg, enum pg_file which);
/* Why the wanted contents could not be written; NULL if no write of them has failed. */
const char *kept_file_failure(const struct pg *pg, enum pg_file which);
/* The data directory was replaced or rewound: what was written may be gone. */
void kept_files_again(struct pg *pg);
/* Reads patroni.dynamic.json, in the thread pool. The caller frees the text. Returns NULL if the file is missing or
 * unusable; in the second case `words` gets the reason. */
char *kept_config_read(const char *data_dir, char words[REASON_LEN]);
void kept_files_close(struct pg *pg);

#endif
