#ifndef PGQUORUM_PROVENANCE_H
#define PGQUORUM_PROVENANCE_H

#include "pgquorum/agent/policy/event.h"

/* What a data directory has been through since it last agreed with the cluster. Each such event may have left commits
 * there that clients saw acknowledged, and that no election knew of. salvage.h preserves such commits.
 *
 * This record is a file in the data directory, because the Raft directory can be replaced, or be used beside another
 * volume. No backup includes that file.
 *
 * Invariant S210: the file is synced before PostgreSQL is promoted, starts as a primary, or stops waiting for its last
 * synchronous standby. Any other update that a power cut undoes is either found again, or leaves more doubt. */

constexpr uint64_t GENERATION_SUPERSEDED = UINT64_MAX;

struct log_mark {
    uint64_t proposer, index; /* state_last_proposal() */
};

struct provenance {
    /* These fields are stored in the file. */
    uint64_t generation; /* of the cluster; each takeover and recovery begins a new one */
    uint32_t timeline;   /* the last one that this data wrote, or was about to write, as a primary; 0 none */
    uint64_t node_id;    /* in Raft, which a reseed changes */
    bool standby;        /* the data has run as a standby, and the agent has not begun to change that */
    bool promoted;       /* the standby was promoted outside pgquorum */
    bool alone;          /* as the primary in a synchronous mode, it had no synchronous standby, or no agent */
    bool rewritten;      /* its WAL differs from the cluster's under one timeline ID, so it needs a base backup */
    bool stray;          /* set with `promoted`; reset when the data is replaced, or proves to be the cluster's */
    /* The last command of the Raft log when this data began to accept writes. A log that lacks this command belongs to
     * another history of the cluster. */
    struct log_mark opened;

    /* These fields are only in memory. */
    char loaded[PROVENANCE_LEN]; /* the file as it was last read */
    int blocked_pid;             /* the promoted server, if it was only seen with SYNC_BLOCK; else 0 */
    uint64_t promoted_ms;        /* when the promoted data was found to have diverged; 0 never */
    bool torn;                   /* `alone` is only assumed, because the file was empty or cut short */
    bool recall_ended;           /* ha_raft.recalled has been dealt with */
};

void provenance_advance(struct provenance *p, const struct ha_view *v, const struct ha_event *e);
/* Ends every doubt. Call it when the data has no commit that the primary lacks, or when such commits have been copied
 * or given up. */
void provenance_clear(struct provenance *p, const struct ha_view *v);
/* Why clients may have seen commits of this data acknowledged that the primary lacks, as static text; NULL if not. */
const char *provenance_doubt(const struct provenance *p, const struct ha_view *v);
/* The data's present timeline, if it has written that as a primary; else 0. The cluster's primary can have the same ID
 * after a revert to a snapshot, or if this standby was started without standby.signal. */
uint32_t provenance_written_timeline(const struct provenance *p, const struct ha_view *v);
/* Whether the data's last WAL is not the cluster's, although its files may have the same names. It must then stay
 * out of the archive, where it would replace the primary's files or keep them out (S131). */
bool provenance_is_stray(const struct provenance *p, const struct ha_view *v);

/* A host that was reverted to a snapshot can write other WAL than the cluster under the same timeline ID, from the same
 * beginning. A comparison with the primary reads only the history files, which then agree. So the fork that it finds,
 * where the two members' WAL parts, can be too late. */
enum fork_trust {
    FORK_PROVEN,
    FORK_UNPROVEN,  /* commits that the primary lacks may lie before the fork */
    FORK_REWRITTEN, /* besides, pg_rewind would begin too late */
};
/* How far the fork that `comparison` has found can be trusted. */
enum fork_trust provenance_judge_fork(const struct provenance *p, const struct ha_view *v,
                                      const struct pg_result *comparison);

/* The content of the file, for the member called `name`. */
void provenance_text(const struct provenance *p, const char *name, char ret[PROVENANCE_LEN]);

#endif
