/* Which history of a repository is the cluster's, when several have written into it (S89). Pure.
 *
 * A takeover, a `recover` and a restore each abandon a history, whose hosts may go on archiving and taking backups.
 * These "recoveries" are marked in the history files, and the history with the most of them survives.
 *
 * But a clone of a machine leaves the same records. So a restore onto new hosts asks if a history has committed after
 * the record that would end it, or if a restore has replaced only another history. */
#ifndef PGQUORUM_BACKUP_SURVIVOR_H
#define PGQUORUM_BACKUP_SURVIVOR_H

#include "ancestry.h"

/* When a timeline was in use, in Unix time by its primary's clock. Each value is 0 if the archive does not show it. */
struct timeline_use {
    uint32_t timeline;
    uint64_t began_s;
    uint64_t commit_s, commit_lsn; /* of its last commit */
};

struct histories {
    const json_t *files;             /* as in ancestry.h */
    const json_t *backups;           /* of pgbackrest_info() */
    const struct timeline_use *uses; /* only timeline_heads() needs them */
    unsigned uses_nr;
};

/* A new array with the last timeline of each history that may be the cluster's. Only pgquorum's own records exclude
 * one: marks, restore entries and failover notes. NULL without memory. */
json_t *timeline_heads(const struct histories *h, uint32_t segment_size);
/* A timeline whose history has more recoveries than that of this one; 0 none. */
uint32_t timeline_outranking(const struct histories *h, uint32_t timeline);
/* The newest backup that another history has taken since this timeline began, in Unix time. NULL if there is none, or
 * if this history has taken a full backup after it. */
const json_t *backup_of_second_writer(const struct histories *h, uint32_t timeline, uint64_t began_s);
/* Whether the cluster on this timeline may expire what precedes the last full backup before this time. */
bool expiry_spares_survivor(const struct histories *h, uint32_t timeline, uint64_t before_s);

#endif
