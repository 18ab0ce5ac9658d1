#include "pgquorum/agent/policy/archive_outage.h"

#include <assert.h>
#include <sys/param.h>

enum {
    SHORT_BYTES = 128 << 20,    /* a tenth of a small disk would not last until a checkpoint has ended */
    SHORT_SHARE = 4,            /* but more than a quarter of a disk is not short */
    LOAN_MIN = 64 << 20,        /* with less, a disk that was full still counts as full */
    REWIND_LOAN_MIN = 32 << 20, /* for the checkpoints of a crash recovery */
};

bool outage_disk_is_short(const struct volume *wal_disk)
{
    uint64_t least = MIN(wal_disk->size / SHORT_SHARE, SHORT_BYTES);

    return wal_disk->free < MAX(volume_low_bytes(wal_disk->size), least);
}

bool outage_measures(const struct outage *o, const struct volume *wal_disk)
{
    return o->sheds || outage_disk_is_short(wal_disk);
}

static bool is_stuck(const struct outage_view *v)
{
    return v->waited_ms >= OUTAGE_STUCK_MS;
}

static uint64_t loan_against(const struct outage_view *v, uint64_t removable_bytes)
{
    uint64_t loan = removable_bytes / 2, least = v->rewind_waits ? REWIND_LOAN_MIN : LOAN_MIN;

    /* The clients of a primary would use the room up, and it needs none for a checkpoint. */
    if (!v->disk_full || !outage_disk_is_short(&v->wal_disk) || v->primary_runs || v->paused || loan < least)
        return 0;
    return v->has_reserve ? loan : 0;
}

/* pg_rewind copies the new primary's backlog, so the disk would have to hold both. Without the failover, one primary
 * would have had all that WAL, and given it up. The room is free only after the rewind, so on a full disk the crash
 * recovery before it needs a loan. */
static bool has_room_for_rewind(const struct outage_view *v, uint64_t given_up_bytes)
{
    bool recovers = !v->disk_full || loan_against(v, v->removable_bytes + given_up_bytes) > 0;

    return recovers && v->rewind_needed_bytes <= v->wal_disk.free + given_up_bytes;
}

static bool service_comes_first(const struct outage_view *v)
{
    bool needs_room = v->rewind_waits ? !has_room_for_rewind(v, 0) && has_room_for_rewind(v, v->unarchived_bytes)
                                      : outage_disk_is_short(&v->wal_disk);

    return v->consent && v->managed && !v->paused && is_stuck(v) && needs_room;
}

void outage_advance(struct outage *o, const struct outage_view *v)
{
    /* It lasts until the archive has caught up, or a slow one would cause two reloads for each segment. */
    o->forces_none = v->segment_waits && (o->forces_none || is_stuck(v));
    o->sheds = v->removable_bytes > 0 && !v->paused && (o->sheds || v->disk_full || service_comes_first(v));
}

bool outage_gives_up(const struct outage_view *v)
{
    /* A primary first sheds what is archived. If that stays, something unknown retains it, and all later WAL too. */
    bool frees_room = v->unarchived_bytes > 0 && !(v->primary_runs && v->removable_bytes > 0);
    bool gives_up = service_comes_first(v) && frees_room;

    assert(!gives_up || (v->consent && v->managed && v->waited_ms > 0 && v->unarchived_bytes > 0)); /* S231 */
    return gives_up;
}

uint64_t outage_loan(const struct outage_view *v)
{
    return loan_against(v, v->removable_bytes);
}
