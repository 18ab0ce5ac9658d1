#ifndef PGQUORUM_SALVAGE_FILES_H
#define PGQUORUM_SALVAGE_FILES_H

#include "os/fs.h"
#include "pgquorum/base/limits.h"

/* Copies a data directory, with its WAL and tablespaces, to DATA_DIR.salvage-EPOCH, so that the operator can recover
 * commits that the primary lacks. Nothing here removes a finished copy. The functions block; those that take a task
 * return 0, or job->err with a message. */

struct salvage_copy {
    char data_dir[PG_PATH_LEN]; /* without links */
    uint64_t epoch;
    char note[REASON_LEN]; /* what it holds that the cluster lacks; stored with it */
    struct buf entries;    /* relative paths, each with its NUL; a directory ends with a slash. The caller closes it */
    size_t done;           /* offset of the next one */
    bool finished;
};

bool salvage_exists(const struct salvage_copy *copy);
/* Lists the files, and fails unless they leave enough free space. */
int salvage_prepare(struct job *job, struct salvage_copy *copy);
/* Copies the next batch of files. After the last, it gives the directory its final name and sets `finished`. */
int salvage_step(struct job *job, struct salvage_copy *copy);

#endif
