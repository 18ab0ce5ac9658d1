/* L60: with a majority, a healthy primary and a standby that could be repaired or could follow, commits resume without
 * an operator. Random faults rarely hit all standbys alike, so a run ends with one of these stories. */
#ifndef PGQUORUM_TESTS_SIM_RESUME_H
#define PGQUORUM_TESTS_SIM_RESUME_H

#include <stdbool.h>
#include <stdint.h>

struct sim;

enum resume_story {
    RESUME_NO_STORY,
    RESUME_OUTRUN,  /* the primary removes WAL that every standby lacks */
    RESUME_PAUSED,  /* the primary is lost, and all standbys but one have paused their replay */
    RESUME_DELAYED, /* likewise, with a delay, which must not be cut short */
    RESUME_AHEAD,   /* the primary is lost, and all standbys but the slowest are nofailover; none may need a rewind */
    RESUME_STORIES
};

/* The cluster must be whole and calm. Returns false if commits need no standby in it, and nothing has happened.
 * Otherwise the story's faults are over, but the cluster has yet to recover. */
bool sim_resume_check(struct sim *s, uint64_t recovery_ms);

#endif
