#include "pgquorum/restart.h"

enum { STALE_MS = 15000 }; /* with a short loop_wait, too: an order may be in the way for some seconds */

bool restart_fits(const struct restart_order *o, const struct member_status *self)
{
    if (o->role != ROLE_UNINITIALIZED && o->role != self->role)
        return false;
    if (o->older_than != 0 && self->server_version >= o->older_than)
        return false;
    return !o->pending || self->pending_restart;
}

bool schedule_missed(uint64_t at_us, uint64_t wall_us, uint32_t loop_wait_ms)
{
    uint64_t late_ms = (uint64_t)loop_wait_ms * 3 / 2;

    if (late_ms < STALE_MS)
        late_ms = STALE_MS;
    return wall_us > at_us && (wall_us - at_us) / 1000 > late_ms;
}

enum restart_moment restart_moment(const struct restart_order *o, const struct member_status *self,
                                   uint64_t wall_us, uint32_t loop_wait_ms)
{
    if (self->postmaster_start_us != o->postmaster_start_us && self->postmaster_start_us != 0)
        return RESTART_STALE;
    if (wall_us < o->at_us)
        return RESTART_EARLY;
    return schedule_missed(o->at_us, wall_us, loop_wait_ms) ? RESTART_STALE : RESTART_DUE;
}
