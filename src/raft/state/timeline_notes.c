/* Remembers which grant of the leader lock reserved each timeline ID, and where that timeline branched off. The
 * replicated state forgets abandoned timelines, but the archive still needs their history files (timeline.h). */

#include "pgquorum/base/array.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/timeline.h"

#include <string.h>

const struct timeline_origin *timeline_origin_find(const struct timeline_origin *list, unsigned n, uint32_t id)
{
    return FIND_BY(list, n, id, id);
}

/* The note of the running grant. An ID that was returned unused and granted again starts a new one. */
static struct timeline_note *note_of_grant(struct timeline_notes *notes, const struct state_lock *lock)
{
    struct timeline_note note = {.origin.id = lock->timeline_top, .epoch = lock->epoch};

    for (; notes->n > 0; notes->n--) {
        struct timeline_note *last = &notes->notes[notes->n - 1];

        if (last->origin.id == note.origin.id && last->epoch == note.epoch)
            return last;
        if (last->origin.id < note.origin.id)
            break;
    }
    if (notes->n == TIMELINE_NOTES_MAX)
        memmove(notes->notes, notes->notes + 1, --notes->n * sizeof(note));
    note.incarnation = lock->incarnation;
    notes->notes[notes->n] = note;
    return &notes->notes[notes->n++];
}

/* A history entry does not name the new timeline. It is the reserved one if the same epoch wrote on that, and the entry
 * is not about an ancestor of the timeline that the holder had at the grant. */
static void note_origin(struct timeline_note *note, const struct state *s)
{
    if (s->lock.timeline != note->origin.id)
        return;
    for (unsigned i = s->history_nr; i > 0 && s->history[i - 1].timeline >= s->lock.grant_timeline; i--) {
        const struct state_history *line = &s->history[i - 1];

        if (line->epoch == note->epoch && line->timeline < note->origin.id && line->promotion) {
            note->origin.parent = line->timeline;
            note->origin.lsn = line->lsn;
            return;
        }
    }
}

void timeline_notes_take(struct timeline_notes *notes, const struct state *s)
{
    const struct state_lock *lock = &s->lock;

    if (notes->system_id != s->cluster.system_id)
        *notes = (struct timeline_notes){.system_id = s->cluster.system_id};
    if (lock->timeline_ours)
        note_origin(note_of_grant(notes, lock), s);
    for (unsigned i = 0; lock->phase == LOCK_FREE && i < notes->n; i++) {
        if (notes->notes[i].epoch == lock->epoch)
            notes->notes[i].spent = notes->notes[i].origin.id <= lock->timeline_top;
    }
}

/* PostgreSQL makes the history file durable before it archives it or writes WAL on the new timeline. */
bool timeline_note_resolve(const struct timeline_note *note, uint64_t incarnation, const struct timeline_facts *facts,
                           struct timeline_origin *ret)
{
    if (note->origin.parent != 0 || !note->spent || note->incarnation != incarnation || facts->stopped.id == 0)
        return false;
    if (facts->stopped.id < note->origin.id) {
        *ret = (struct timeline_origin){.id = note->origin.id};
        return true;
    }
    *ret = facts->stopped;
    return ret->id == note->origin.id && ret->parent != 0;
}
