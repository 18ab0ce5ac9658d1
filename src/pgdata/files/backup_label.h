/* Up to PostgreSQL 14, an exclusive backup, such as WAL-E's, keeps a backup_label in the primary's data directory.
 * After a crash the server takes itself for that backup. As a standby it then waits for ever for the backup's end, and
 * crash recovery needs WAL that may be gone. So the label must go. But a restored backup has the same files, and would
 * be corrupt without its label (S170). */
#ifndef PGQUORUM_BACKUP_LABEL_H
#define PGQUORUM_BACKUP_LABEL_H

#include "os/job.h"

#include <stdbool.h>
#include <stdint.h>

/* Times are seconds since 1970. A file's ctime is one that no copy can preserve. */
struct label_evidence {
    bool exclusive;          /* the label is that of pg_start_backup() */
    bool has_signal;         /* standby.signal or recovery.signal */
    bool has_tablespaces;    /* tablespace_map */
    bool label_as_written;   /* its ctime equals its mtime */
    int64_t started;         /* the ctime of postmaster.opts; 0 if there is none, as in most backups */
    int64_t label_changed;   /* the label's ctime */
    int64_t control_changed; /* pg_control's ctime */
    int64_t control_stamp;   /* the time that PostgreSQL has written into pg_control */
};

/* Whether a server that ran in this very directory wrote the label. Pure. */
bool label_is_left_over(const struct label_evidence *evidence);
/* Renames such a label to backup_label.old, as a clean shutdown does. No server may be running. Blocks, and returns 0
 * or job->err. */
int backup_label_cancel(struct job *job, const char *data_dir);
/* Whether recovery has yet to reach the end of a pg_rewind. `in_backup` is that of pg_control. Blocks. */
bool rewind_is_unfinished(const char *data_dir, bool in_backup);

#endif
