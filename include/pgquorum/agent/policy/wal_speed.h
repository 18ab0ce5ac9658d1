/* How fast a standby receives and replays WAL, which turns its lag in bytes into the time that clients would wait.
 *
 * A standby shows its speed only while it has a backlog, so only such times are measured. A standstill is not: replay
 * that is paused, delayed or blocked by a reader goes on at a promotion. Pure. */
#ifndef PGQUORUM_WAL_SPEED_H
#define PGQUORUM_WAL_SPEED_H

#include <stdbool.h>
#include <stdint.h>

struct ha_peer;
struct ha_view;

struct speed_meter {
    uint64_t bytes_per_s;         /* 0: never measured */
    uint64_t at_ms, lsn, end_lsn; /* the last sample: its time (0 none), the position, and the end of the backlog */
};

/* Starts zeroed. */
struct wal_speed {
    struct speed_meter receive, replay;
};

/* Takes each view. */
void wal_speed_advance(struct wal_speed *speed, const struct ha_view *v);
/* How long the standby needs to replay the WAL that it has received. */
uint64_t wal_replay_ms(const struct ha_peer *standby);
/* Whether that would be a noticeable part of a planned pause. */
bool wal_replay_is_behind(const struct ha_peer *standby);
/* How long the standby needs to receive the WAL up to `lsn`. */
uint64_t wal_receive_ms(const struct ha_peer *standby, uint64_t lsn);
/* The same from a server that has just opened. A standby connects only once it has replayed all that it has. */
uint64_t wal_catch_up_ms(const struct ha_peer *standby, uint64_t lsn);

#endif
