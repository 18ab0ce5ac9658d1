/* A transition replaces the cluster's data on purpose, as a restore does (docs/restore/cluster.md). One procedure owns
 * it, and changes it by the command that replaces its own record, so the two never disagree.
 *
 *   NONE ──begin──► PREPARING ──reserve, switch──► TRIAL ──finish──► NONE
 *                       └──the procedure ends──► NONE  └──reserve, undo──► NONE
 *
 * The worker prepares the new data on a reserved timeline while the primary serves. The switch makes that timeline the
 * floor. The former primary is then the keeper of the former data, and an undo is the same switch to it.
 *
 * A major upgrade (docs/upgrade/major.md) is the other kind:
 *
 *   NONE ──convert──► CONVERTING ──commit──► TRIAL ──finish──► NONE
 *                         │                  ▲   └──reserve, undo──► UNDONE ──a member catches up, or finish──► NONE
 *                         │                  └─────────redo────────────┘
 *                         └──return, or the procedure ends──► NONE
 *
 * The worker is the lock holder, and converts its stopped primary within one epoch. The commit gives the cluster a new
 * system identifier, whose timelines begin at 1. The keeper is a standby that stays on the old version. After an
 * undo it has the only copy of that, so another member becomes the keeper of the new version (S57). */
#ifndef PGQUORUM_STATE_TRANSITION_H
#define PGQUORUM_STATE_TRANSITION_H

#include "pgquorum/base/limits.h"
#include <stdbool.h>
#include <stdint.h>

/* On disk: never renumber these two. */
enum transition_phase : uint32_t {
    TRANSITION_NONE = 0,
    TRANSITION_PREPARING = 1,
    TRANSITION_TRIAL = 2,
    TRANSITION_CONVERTING = 3,
    TRANSITION_UNDONE = 4,
};
enum transition_action : uint32_t {
    TRANSITION_KEEP = 0,
    TRANSITION_BEGIN = 1,        /* in the data directory of a standby outside the synchronous set */
    TRANSITION_BEGIN_FORCED = 2, /* in that of any member: the operator accepts the loss of its data */
    TRANSITION_BEGIN_BESIDE = 3, /* in another directory, so the member goes on as it is */
    TRANSITION_RESERVE = 4,      /* a timeline ID above all others */
    TRANSITION_SWITCH = 5,
    TRANSITION_UNDO = 6,
    TRANSITION_FINISH = 7,
    TRANSITION_RETURN = 8, /* ends the preparation, and the worker's data is usable as a standby's; ends a conversion */
    TRANSITION_CONVERT = 9,
    TRANSITION_COMMIT = 10,
    TRANSITION_REDO = 11,
};

struct transition_change {
    enum transition_action action;
    char worker[NAME_LEN]; /* BEGIN */
    uint32_t timeline;     /* RESERVE: the new ID. SWITCH: the one from which the new data branches off */
    uint64_t lsn;          /* SWITCH, UNDO: the end of what the preparation has written on the reserved timeline */
    /* CONVERT names the members that the commit will need, or "". COMMIT names those that are ready; the standby may be
     * another. The UNDO of an upgrade names the next keeper. */
    char keeper[NAME_LEN], standby[NAME_LEN];
    uint64_t epoch;          /* CONVERT, REDO */
    uint64_t config_version; /* CONVERT */
    uint64_t system_id;      /* COMMIT, and so are the others */
    uint32_t from, to;       /* major versions */
    char bin_dir[URL_LEN];   /* of the new version, on the primary */
};

struct state_upgrade {
    uint64_t epoch;     /* of the newest conversion, ... */
    bool needs_standby; /* ... and what it has promised besides the keeper */
    uint64_t committed; /* log index of the newest commit, 0 none */
    uint32_t major;     /* the cluster's version; 0 before the first commit */
    /* As given to that commit, for members that have missed the check. */
    char bin_dir[URL_LEN];
    /* The version that does not count: the old one after a commit, the new one after an undo. */
    uint64_t other_system_id;
    uint32_t other_major, other_timeline_top;
};

struct state_transition {
    uint64_t version;   /* log index of the newest change; 0: never written */
    uint64_t procedure; /* the ID of its owner. This and `worker` stay after the end */
    enum transition_phase phase;
    bool upgrading; /* its kind; else it is a restore */
    char worker[NAME_LEN];
    char keeper[NAME_LEN]; /* "" none. If it is the worker, the former data lies beside its data directory */
    char heir[NAME_LEN];   /* from a switch or undo to the next grant: the member with the data that counts */
    uint64_t heir_beside;  /* the ID in the name of the directory that has it; 0: the data directory */
    bool beside;           /* the worker prepares the data beside its data directory */
    bool returned;         /* it has ended with TRANSITION_RETURN */
    uint32_t reserved;     /* the timeline of the next switch or undo, 0 none yet */
    uint32_t parent;       /* as given to the switch */
    uint32_t floor;        /* data on a lower timeline is discarded, for good; ... */
    uint64_t floor_lsn;    /* ... on this one, it may not lead before this LSN */
    uint64_t switched;     /* log index of the last switch, undo or redo, 0 none */
    unsigned barred_nr;
    char barred[MEMBERS_MAX][NAME_LEN]; /* workers, keepers and those on another version, until COMMAND_CAUGHT_UP */
    struct state_upgrade upgrade;
};

/* Whether the member is barred: it may not lead, be a synchronous standby or be a source for others (S44). */
bool transition_bars(const struct state_transition *t, const char *name);
/* Whether the member's data directory belongs to the transition. PostgreSQL then stays down there, and nothing repairs
 * the directory (S46). */
bool transition_sets_aside(const struct state_transition *t, const char *name);
/* Whether a switch or undo has discarded the data on this timeline (S45). Timeline 0 is unknown, and not discarded. */
static inline bool transition_discards(const struct state_transition *t, uint32_t timeline)
{
    return timeline != 0 && timeline < t->floor;
}

/* Whether data at this position is too old to lead. Before floor_lsn, restored data still has the subscriptions and
 * passwords of the time to which it was restored. */
static inline bool transition_below_floor(const struct state_transition *t, uint32_t timeline, uint64_t lsn)
{
    return timeline < t->floor || (timeline == t->floor && lsn < t->floor_lsn);
}

/* Whether data with this system identifier is of the major version that the cluster has left. Such data may be replaced
 * once the upgrade has ended (S50). */
static inline bool transition_supersedes(const struct state_transition *t, uint64_t system_id)
{
    return system_id != 0 && system_id == t->upgrade.other_system_id;
}

/* Returns the log index as of which transition_supersedes() holds, for comparing what two nodes know. */
static inline uint64_t transition_superseded_index(const struct state_transition *t)
{
    return t->switched > t->upgrade.committed ? t->switched : t->upgrade.committed;
}

/* From the commit until the operator finishes or rolls back. */
static inline bool transition_on_new_version(const struct state_transition *t)
{
    return t->upgrading && t->phase == TRANSITION_TRIAL;
}

#endif
