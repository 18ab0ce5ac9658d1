#ifndef PGQUORUM_TESTS_SIM_LOST_HOST_H
#define PGQUORUM_TESTS_SIM_LOST_HOST_H

#include <stdbool.h>
#include <stdint.h>

/* L28: if every host was up and a standby was in the synchronous set, the loss of any one host is followed by a
 * primary. The host stays away until then, and no other fault or request comes in between. */

struct sim;
struct sim_node;

struct sim_lost_host {
    struct sim_node *node; /* NULL: no loss is being judged */
    uint64_t raft_id;
    uint64_t at_ms, bound_ms;
    uint64_t fetch_ms;        /* what the winner's link needs for the WAL that it fetches from a survivor */
    uint64_t epoch, lease_ms; /* of the lock at that time */
    uint64_t acknowledged_ms; /* when a primary that counts last acknowledged a commit; 0 never */
    uint64_t away_ms;         /* after the verdict; 0: until everything is healed */
};

/* Cuts the host's power. False: the promise does not cover that loss, and nothing has happened. */
bool sim_lose_host(struct sim_node *n, uint64_t away_ms);
void sim_lost_host_acknowledged(struct sim *s);
void sim_lost_host_step(struct sim *s);
bool sim_lost_host_judged(struct sim *s); /* no verdict is outstanding */

#endif
