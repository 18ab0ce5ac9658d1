/* A search through the archived WAL of one timeline and its ancestors, by the numbers of its segments. copy_plan.c has
 * these functions, and copy_read.c uses them too. */
#ifndef PGQUORUM_BACKUP_COPY_SEARCH_H
#define PGQUORUM_BACKUP_COPY_SEARCH_H

#include "copy_private.h"
#include "pgdata/wal/wal_end.h"

struct search {
    struct archive archive;
    struct copy_target target;
    struct ancestry path;
    uint64_t start_lsn, stop_lsn; /* of the backup */
    const char *passed_doubtful;  /* the newest backup that fits the target but was left out; NULL none */
    const char *passed_broken;    /* likewise, for missing files, ... */
    const char *fault;            /* ... and which */
    uint64_t bound_lsn;           /* a walk that looks for one record ends here */
    uint64_t point_us;            /* the time of the restore point, if the target is a name */
    bool gave_up_wal;             /* since that point, the cluster has given up WAL that the archive may lack */
    /* What a walk has found: */
    struct wal_record last; /* to replay */
    uint64_t commit_us, tablespace_lsn;
    uint64_t cut_lsn;     /* the first record after the target, 0 none */
    bool damaged;         /* it has ended at an invalid record */
    struct copy_wal *wal; /* NULL unless the search is for a plan */
    bool lacks_images;    /* replay could not pass over the holes of a partial copy */
    uint64_t redo_lsn;    /* of the last checkpoint, or where the walk has begun */
    uint64_t kept_wal;    /* the most bytes that lay between such a position and a later record */
};

/* Sets `path` for the target. */
bool search_choose_timeline(struct search *s);
/* Sets start_lsn and stop_lsn. False for a backup of another branch. */
bool search_take_backup(struct search *s, const json_t *backup);
/* Names the segment, and returns whether the archive has it. One with a timeline switch is whole only under the new
 * timeline's name. */
bool search_archived(const struct search *s, uint64_t segment, char ret_name[WAL_NAME_LEN]);
uint64_t search_newest_segment(const struct search *s);
/* The segments from one to the other will be read in that order. */
void search_expect(struct search *s, uint64_t from, uint64_t to);
/* For a wal_source; `ctx` is the search. */
int search_open_segment(void *ctx, uint64_t segment);

constexpr uint64_t ANYWHERE = UINT64_MAX;
/* The last segment that has a commit well before the target, or else `low`. It is expected within `step` segments of
 * `high`, or ANYWHERE. */
uint64_t search_bisect(struct search *s, uint64_t low, uint64_t high, uint64_t step);

#endif
