#include "pgquorum/agent/policy/wall_clock.h"

#include <stdlib.h>

enum { LEAP_MS = CLOCK_LEAP_S * 1000 };
enum { YEAR_2020_S = 1577836800 };

bool clock_leapt(struct clock_watch *w, uint64_t now_ms, uint64_t wall_us)
{
    int64_t offset_ms = (int64_t)(wall_us / 1000) - (int64_t)now_ms;

    if (llabs(offset_ms - w->newest_ms) > LEAP_MS)
        w->leapt_ms = now_ms;
    if (!w->started || llabs(offset_ms - w->trusted_ms) <= LEAP_MS || now_ms >= w->leapt_ms + LEAP_MS)
        w->trusted_ms = offset_ms;
    w->started = true;
    w->newest_ms = offset_ms;
    return w->trusted_ms != offset_ms;
}

int64_t clock_ahead_s(const struct member_status *s, int64_t age_ms, uint64_t wall_us)
{
    return ((int64_t)(s->wall_us / 1000) + age_ms - (int64_t)(wall_us / 1000)) / 1000;
}

/* Of two members that disagree, neither is trusted, unless one has just leapt. */
enum clock_doubt clock_judge(struct clock_watch *w, uint64_t now_ms, uint64_t wall_us, const struct dcs_peer *peers,
                             unsigned peers_nr)
{
    int against = 0;

    if (clock_leapt(w, now_ms, wall_us))
        return CLOCK_LEAPT;
    for (const struct dcs_peer *p = peers; p < peers + peers_nr; p++) {
        const struct member_status *s = p->status;

        if (p->info->connected && s != NULL && s->wall_us != 0 && s->clock != CLOCK_LEAPT)
            against += llabs(clock_ahead_s(s, (int64_t)(now_ms - p->status_ms), wall_us)) > CLOCK_LEAP_S ? 1 : -1;
    }
    return against > 0 ? CLOCK_CONTRADICTED : CLOCK_TRUSTED;
}

bool clock_in_future(uint64_t date_s, uint64_t wall_us)
{
    return date_s > wall_us / 1000000 + CLOCK_LEAP_S;
}

bool clock_recent(uint64_t event_us, uint64_t span_us, uint64_t wall_us)
{
    return event_us != 0 && wall_us < event_us + span_us && !clock_in_future(event_us / 1000000, wall_us);
}

bool clock_unset(uint64_t wall_us)
{
    return wall_us / 1000000 < YEAR_2020_S;
}
