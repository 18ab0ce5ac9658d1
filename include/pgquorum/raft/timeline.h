#ifndef PGQUORUM_TIMELINE_H
#define PGQUORUM_TIMELINE_H

#include "pgquorum/base/buf.h"

#include <stdbool.h>
#include <stdint.h>

/* Timeline history files: their text, and what the cluster knows about them (docs/internals/archive.md). All pure. */

enum { TIMELINE_ORIGINS_MAX = 128, TIMELINE_NOTES_MAX = 32, TIMELINES_LISTED = 128 };

/* What became of a timeline ID. With the parent's history file, this determines its own file byte for byte. */
struct timeline_origin {
    uint32_t id;
    uint32_t parent; /* 0: the ID was reserved, but no server created the timeline */
    uint64_t lsn;    /* the switch point */
};

/* The first entry for this ID, or NULL. */
const struct timeline_origin *timeline_origin_find(const struct timeline_origin *list, unsigned n, uint32_t id);

/* ---- the text of a history file ---- */

enum history_kind {
    HISTORY_PLACEHOLDER, /* names no ancestor */
    HISTORY_CLAMPED,     /* changed by history_text_clamp() */
    HISTORY_GENUINE,     /* as PostgreSQL wrote it */
};

#define HISTORY_PROMOTION_REASON "no recovery target specified"
extern const char history_placeholder[];

enum history_kind history_text_kind(const char *text);
/* Whether the text names `id` as an ancestor. PostgreSQL starts each history file with a copy of the parent's, so the
 * first *ret_len bytes are the file of `id`; 0 if they are not. */
bool history_text_ancestor(const char *text, uint32_t id, size_t *ret_len);
/* The parent and switch point in the last entry. False for a placeholder. */
bool history_text_origin(const char *text, struct timeline_origin *ret);
/* Append the file that PostgreSQL `major` writes when it promotes a standby. parent_text is NULL for parent 1, or if
 * the parent's file is missing. False if the result could differ from the real file. */
bool history_text_build(const struct timeline_origin *origin, const char *parent_text, unsigned major, struct buf *out);
/* Append the text with every switch point beyond `lsn` moved back to it. */
void history_text_clamp(const char *text, uint64_t lsn, struct buf *out);

/* The first promotion after a takeover or a `recover` leaves this in its history file. */
struct recovery_mark {
    uint32_t count;      /* of the cluster's recoveries so far; 0: there is nothing to mark */
    uint32_t cluster;    /* a checksum of its ID, since a cluster from a backup counts anew */
    uint64_t generation; /* differs between two sides that have both taken over */
};

/* Append the text that the parent's file must have for PostgreSQL to copy the mark into the file of `timeline`. */
void history_text_mark(const char *parent_text, uint32_t timeline, const struct recovery_mark *mark, struct buf *out);
/* How many of the first `len` bytes are left without what history_text_mark() has added. */
size_t history_text_unmarked_len(const char *text, size_t len);
/* The mark of the promotion that began this timeline, if it has one. */
bool history_text_mark_of(const char *text, uint32_t timeline, struct recovery_mark *ret);
/* Whether `timeline`, whose file this is, or one of its ancestors began with that mark. */
bool history_text_has_mark(const char *text, uint32_t timeline, const struct recovery_mark *wanted);

/* ---- what one node has seen in the Raft log ---- */

/* The lock and history records forget a timeline when a sibling replaces it, and they never say who had which ID. Each
 * node therefore takes notes while it applies the log. A restart loses those of compacted entries. */
struct timeline_note {
    struct timeline_origin origin; /* parent 0: not known */
    uint64_t epoch, incarnation;   /* of the grant that reserved the ID */
    bool spent;                    /* that epoch has ended, and the ID will not be granted again */
};
struct timeline_notes {
    uint64_t system_id; /* whose timelines they are */
    unsigned n;
    struct timeline_note notes[TIMELINE_NOTES_MAX]; /* by ID */
};

struct state;
/* Updates the notes. Call this after each change of the lock or history record. */
void timeline_notes_take(struct timeline_notes *notes, const struct state *s);

/* ---- between the agent and its PostgreSQL ---- */

struct timeline_wants {
    uint32_t timeline;                /* the newest that a leader has had; 0 unknown, and in a standby cluster */
    uint64_t fork_lsn;                /* of the last promotion in the cluster's history, which may lag; 0 none */
    bool settled;                     /* the lock is held, and no promotion is about to create a newer one */
    bool stray;                       /* provenance_is_stray() */
    uint32_t skip_after, skip_before; /* another member's promotion skips the IDs between these; both 0: none */
    unsigned origins_nr;
    struct timeline_origin origins[TIMELINE_ORIGINS_MAX + 2 * TIMELINE_NOTES_MAX];
};

struct timeline_facts {
    uint32_t timeline;                  /* that the next four are about; 0 not known */
    unsigned skipped_nr;                /* lower IDs that are not its ancestors, ... */
    uint32_t skipped[TIMELINES_LISTED]; /* ... newest first */
    unsigned unarchived_nr;             /* history files that may be missing from this node's archive, ... */
    uint32_t unarchived_newest;         /* ... and the newest of them */
    uint32_t foreign;                   /* the highest ID in the archive above the cluster's timeline, 0 none */
    bool unfiltered;                    /* the server's restore_command lacks the filter of timeline_archive.h */
    /* The newest timeline in pg_wal while no server ran; parent 0 if its file cannot be rebuilt. The ID is 0 if that is
     * unknown, if the data directory had been replaced, or if a promotion has begun since. */
    struct timeline_origin stopped;
};

/* What this node's data directory proves about the ID of a note. False: nothing that the log has not said. */
bool timeline_note_resolve(const struct timeline_note *note, uint64_t incarnation, const struct timeline_facts *facts,
                           struct timeline_origin *ret);

#endif
