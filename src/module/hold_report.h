/* Keeps a subscription's publisher behind the synchronous standbys.
 *
 * A subscription's worker reports rows as flushed once they are on the primary's disk, and the publisher then never
 * sends them again. Here the report names a position only when the standbys have those rows too. The worker's commits
 * do not wait, so it keeps its speed. After a failover it asks again for all that the new primary lacks.
 *
 * Invariant: while commits wait for standbys that the agent manages, they have confirmed every row up to the position
 * that a worker reports as flushed. */
#ifndef PGQUORUM_HOLD_REPORT_H
#define PGQUORUM_HOLD_REPORT_H

/* Before each commit of a background worker. It acts once. */
__attribute__((visibility("hidden"))) void hold_report_attach(void);

#endif
