/* How long things take where hosts are slow or unequal: links, replay, restartpoints and operations. With a zeroed
 * `struct sim_pace`, all hosts are alike, replay takes no time, and nothing here draws a random number. */
#ifndef PGQUORUM_TESTS_SIM_PACE_H
#define PGQUORUM_TESTS_SIM_PACE_H

#include <stdbool.h>
#include <stdint.h>

struct sim;
struct sim_pg;

/* A duration of at most longest_ms. Milliseconds are about as likely as seconds. */
uint64_t sim_pace_draw_ms(struct sim *s, unsigned longest_ms);
/* What a start, fast stop, promotion, rewind or base backup takes on top of its usual time. */
uint64_t sim_pace_operation_ms(const struct sim_pg *pg);
/* Bytes a second that reach its WAL receiver; 0: no limit. */
uint64_t sim_pace_link_rate(const struct sim_pg *pg);

/* Replays as much of the flushed WAL as the time since the last call allows. */
void sim_pace_replay(struct sim_pg *pg);
/* Whether this is a slow standby that has WAL left to replay. */
bool sim_pace_replays(const struct sim_pg *pg);
/* How long it needs to replay up to this position. */
uint64_t sim_pace_replay_ms(const struct sim_pg *pg, uint64_t lsn);
/* Lets a standby's pg_control show the timeline that replay has reached, if a restartpoint is due. */
void sim_pace_restartpoint(struct sim_pg *pg);

#endif
