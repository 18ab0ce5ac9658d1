/* Whether a member's wall clock is fit to date and expire backups (S41). Pure.
 *
 * The schedule reads the Raft leader's clock. pgBackRest dates a backup by the primary's PostgreSQL, and expires
 * backups by the clock of the host where it runs. It takes no full backup that is dated before an earlier one. */
#ifndef PGQUORUM_WALL_CLOCK_H
#define PGQUORUM_WALL_CLOCK_H

#include "pgquorum/raft/dcs.h"

enum { CLOCK_LEAP_S = 3600 }; /* a larger error counts, and a leap is doubted for this long */

struct clock_watch { /* starts zeroed */
    bool started;
    int64_t trusted_ms, newest_ms; /* the wall clock minus the monotonic one */
    uint64_t leapt_ms;
};

/* Takes a reading. True for an hour after a leap, unless the clock returns to where it was. */
bool clock_leapt(struct clock_watch *w, uint64_t now_ms, uint64_t wall_us);
/* Takes a reading, and compares it with those of the connected members. */
enum clock_doubt clock_judge(struct clock_watch *w, uint64_t now_ms, uint64_t wall_us, const struct dcs_peer *peers,
                             unsigned peers_nr);
/* How far the clock in a status of this age is ahead of ours, to about a second. */
int64_t clock_ahead_s(const struct member_status *s, int64_t age_ms, uint64_t wall_us);
/* Whether the date is so far in the future that a wrong clock must have produced it. */
bool clock_in_future(uint64_t date_s, uint64_t wall_us);
/* Whether less than `span_us` has passed since `event_us`. An event that a wrong clock has dated in the future is not
 * recent, or it would stay so for years. */
bool clock_recent(uint64_t event_us, uint64_t span_us, uint64_t wall_us);
/* Whether a clock shows a date from before pgquorum, as one without a battery does after a power cut. */
bool clock_unset(uint64_t wall_us);

#endif
