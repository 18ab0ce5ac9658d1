/* Finds the subscriptions and settings whose commits wait for no standby, so that a failover could lose them even in
 * synchronous mode. It also finds the subscriptions that a restore has disabled, and those of imports. */
#ifndef PGQUORUM_SUBSCRIPTIONS_H
#define PGQUORUM_SUBSCRIPTIONS_H

#include "agent/postgres/conf/connections.h"

struct pg;

struct subscriptions {
    struct local_query query;
    uint64_t asked_ms, asked_lsn; /* of the last query; the position is 0 if that failed */
    bool unmark;                  /* the next one removes marks that are out of date */
};

void subscriptions_check(struct pg *pg); /* after each status of the server */
void subscriptions_close(struct pg *pg);

#endif
