#ifndef PGQUORUM_ARRIVAL_H
#define PGQUORUM_ARRIVAL_H

#include "pgquorum/agent/policy/view.h"

/* Whether the WAL that this server sends arrives at each member, by pg_stat_replication and the monotonic clock. Pure.
 *
 *   confirming --- nothing of outstanding WAL for STALLED_AFTER_MS ---> stalled and suspect
 *   stalled    --- it stops, or follows another member ---------------> only suspect
 *   either     --- it confirms more on one connection, or has all ----> confirming
 *
 * A new connection proves nothing: where only large packets are lost, it succeeds. */

enum { STALLED_AFTER_MS = 10000 };

struct arrival {
    uint64_t id;             /* of the member */
    int pid;                 /* of its walsender, 0 none */
    uint64_t position;       /* changes with each confirmation; 0 none yet */
    bool outstanding;        /* the member lacked WAL at the last status query */
    uint64_t unconfirmed_ms; /* for how long the member has confirmed none of the outstanding WAL */
    bool suspect;            /* the member has stalled, and has confirmed nothing since */
};

/* Starts zeroed. */
struct arrivals {
    int server_pid;
    uint64_t query_ms;
    unsigned nr;
    struct arrival list[MEMBERS_MAX];
};

/* The walsender of a member that is in this state, such as "streaming"; NULL none. */
const struct pg_sender *sender_in(const struct pg_facts *pg, const char *name, const char *state);

void arrivals_advance(struct arrivals *all, const struct ha_view *v);
/* All zero for a member that is not known yet. */
struct arrival arrival_of(const struct arrivals *all, uint64_t id);

#endif
