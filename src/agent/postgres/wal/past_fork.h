/* Ends the walsenders that a promotion has left behind the fork (S336).
 *
 * The new timeline begins before a record that was received only in part, but a walsender may have passed that part on.
 * After its next reload, PostgreSQL would take that standby's position for one on the new timeline, and no commit below
 * it would wait. The agent reloads only after a status query, and so after this check. */
#ifndef PGQUORUM_PAST_FORK_H
#define PGQUORUM_PAST_FORK_H

#include <stdbool.h>

struct pg;

struct past_fork {
    bool checked; /* since this agent last saw the server in recovery */
};

void past_fork_check(struct pg *pg); /* PG_EVENT_STATUS_READ */

#endif
