#include "pgquorum/agent/policy/backup_pause.h"

#include "pgquorum/agent/policy/wall_clock.h"

#include <sys/param.h>

/* A shorter time must count: when backups fail in a full repository, only expiry makes room again. */
bool backup_pause_between(const struct backup_settings *s, uint64_t earlier_s, uint64_t later_s)
{
    int64_t every_s = s->incremental_every_s != 0 ? s->incremental_every_s : s->full_every_s;
    int64_t longest_s = MAX(s->keep_s, 2 * every_s) + DAY_S;

    return every_s != 0 && earlier_s != 0 && later_s > earlier_s + (uint64_t)longest_s;
}

uint64_t backup_days_kept(const struct backup_settings *s, const json_t *backups, uint64_t now_s)
{
    uint64_t days = (uint64_t)s->keep_s / DAY_S, later_s = now_s, paused_s = 0;

    for (size_t i = json_array_size(backups); i > 0 && now_s - later_s - paused_s < days * DAY_S; i--) {
        uint64_t stop_s = backup_row_of(json_array_get(backups, i - 1)).stop;

        if (backup_pause_between(s, stop_s, later_s))
            paused_s += later_s - stop_s;
        later_s = MIN(later_s, stop_s);
    }
    return days + (paused_s + DAY_S - 1) / DAY_S;
}

bool backup_full_postponed(const struct backup_settings *s, const struct repository_report *seen, uint64_t now_s)
{
    return backup_pause_between(s, seen->ended, now_s) ||
           (seen->resumed > seen->full_ended &&
            clock_recent(seen->resumed * 1000000, (uint64_t)s->full_every_s * 1000000, now_s * 1000000));
}

/* The intervals are aligned so that one of them begins at start_time on the first Sunday of 1970. */
int64_t backup_interval_end(const struct backup_settings *s, int64_t every_s, uint64_t at_s)
{
    constexpr int64_t first_sunday_s = 3LL * DAY_S;
    int64_t origin_s = first_sunday_s + s->start_s;

    return origin_s + (((int64_t)at_s - origin_s) / every_s + 1) * every_s;
}
