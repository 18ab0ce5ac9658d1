/* Keeps the record of who has started PostgreSQL (hand_start.h). salvage.c orders the comparison. */

#include "pgquorum/agent/policy/hand_start.h"
#include "pgquorum/agent/policy/event.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/postgres.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum {
    ATTEMPTS = 3,
    HEARD_MS = 10000, /* from the agent's start: for the primary's first status */
};

/* The member's name follows, to the end of the file. */
#define FORMAT "due %d\nunverified %d\nstarted %" PRIu64 "\nseen %" PRIu64 "\nmember "

void hand_start_text(const struct hand_start *h, const char *name, char ret[START_RECORD_LEN])
{
    snprintf(ret, START_RECORD_LEN, FORMAT "%s", h->due, h->unverified, h->started_ns, h->seen_lsn, name);
}

/* Data without this member's record has no start to account for: it is from an earlier release, adopted or copied. */
static void load(struct hand_start *h, const char *name, const char *text)
{
    uint64_t started_ns = 0, seen_lsn = 0;
    int due = 0, unverified = 0, name_at = 0;

    *h = (struct hand_start){.loaded = true};
    if (sscanf(text, FORMAT "%n", &due, &unverified, &started_ns, &seen_lsn, &name_at) != 4 ||
        strcmp(text + name_at, name) != 0)
        return;
    h->due = due != 0 && seen_lsn != 0;
    h->unverified = unverified != 0;
    h->started_ns = started_ns;
    h->seen_lsn = h->latest_lsn = seen_lsn;
}

/* The data gets other WAL. A rewind keeps most pages, and so the doubt about them. */
static void forget(struct hand_start *h, bool keeps_pages)
{
    *h = (struct hand_start){.loaded = true, .unverified = keeps_pages && h->unverified};
}

static void observe_starts(struct hand_start *h, const struct pg_starts *starts)
{
    bool by_other = starts->other_ns != h->other_ns && starts->other_ns != 0 && starts->other_ns != h->started_ns;

    if (by_other && !h->due && h->latest_lsn != 0) {
        h->due = true;
        h->failures = 0;
    }
    h->other_ns = starts->other_ns;
    h->started_ns = starts->own_ns != 0 ? starts->own_ns : starts->other_ns;
}

/* A server writes only after the WAL that it has received, so a standby that replays late need not be compared from its
 * replay position on. But it may overwrite the last record, of which it has only a part. */
static uint64_t reached_lsn(const struct pg_facts *pg)
{
    enum { LAST_RECORD_BYTES = 1 << 20 };

    if (!pg->recovery)
        return pg->flush_lsn;
    if (pg->receiver_streaming && pg->received_lsn > pg->replayed_lsn + LAST_RECORD_BYTES)
        return pg->received_lsn - LAST_RECORD_BYTES;
    return pg->replayed_lsn;
}

/* The file is written once for each restartpoint, since a restartpoint lets PostgreSQL remove the WAL before it. */
static void observe_position(struct hand_start *h, const struct pg_facts *pg)
{
    if (!h->due && pg_role_known(pg) && reached_lsn(pg) != 0)
        h->latest_lsn = reached_lsn(pg);
    if (h->due || pg->run != PG_RUN_UP || pg->checkpoint.redo_lsn > h->seen_lsn)
        h->seen_lsn = h->latest_lsn;
}

static void observe(struct hand_start *h, const struct ha_view *v)
{
    const struct pg_facts *pg = v->pg;

    if (pg->data == PG_DATA_EMPTY) /* data that is mounted later has its own record */
        *h = (struct hand_start){0};
    if (pg->data != PG_DATA_USED && pg->data != PG_DATA_HALF)
        return;
    if (!h->loaded)
        load(h, v->name, pg->start_record);
    if (pg->data == PG_DATA_HALF && pg->half_rewound)
        return;
    if (pg->data == PG_DATA_HALF || pg->new_copy)
        forget(h, false);
    observe_starts(h, &pg->starts);
    if (v->dynconf->standby_cluster != NULL || (ha_view_holds(v) && pg_is_open(pg)))
        h->due = h->unverified = false;
    observe_position(h, pg);
}

static void compared(struct hand_start *h, const struct ha_event *e)
{
    h->comparing = false;
    if (e->kind == EVENT_FAILED) {
        h->failures += e->result->err != ERR_CANCELED;
        if (h->failures < ATTEMPTS)
            return;
    }
    h->due = false;
    if (e->kind == EVENT_FAILED || e->result->records != WAL_AGREES)
        h->unverified = true;
}

void hand_start_advance(struct hand_start *h, const struct ha_view *v, const struct ha_event *e)
{
    if (e->kind == EVENT_VIEW)
        observe(h, v);
    else if (event_is(e, EVENT_BEGUN, PG_ORDER_CHECK_DIVERGENCE))
        h->comparing = h->due && e->order->records_lsn == h->seen_lsn;
    else if (e->operation == PG_ORDER_CHECK_DIVERGENCE && h->comparing)
        compared(h, e);
    else if (e->kind == EVENT_SUCCEEDED && event_replaces_wal(e))
        forget(h, e->operation == PG_ORDER_REWIND);
    assert(!h->due || h->seen_lsn != 0);
}

bool hand_start_is_due(const struct ha_view *v)
{
    return v->hand_start.due && !v->asked.reinit;
}

static bool hears_holder(const struct ha_view *v)
{
    const struct ha_peer *holder = ha_view_peer(v, v->lock.holder);

    return !v->raft.replays_past && v->lock.phase == LOCK_HELD && holder != NULL && holder->fresh;
}

bool hand_start_awaits_status(const struct ha_view *v)
{
    bool unheard = v->raft.replays_past || (v->lock.phase == LOCK_HELD && !hears_holder(v));

    return unheard && v->now_ms < v->raft.ready_since_ms + HEARD_MS;
}

bool hand_start_holds(const struct ha_view *v)
{
    return hand_start_is_due(v) && (hears_holder(v) || hand_start_awaits_status(v));
}
