/* The disks' reserve: room that only the owner can release, for the day when all members are full at once. Pure.
 * Each member has its own phase, since Raft may be unable to write then.
 *
 *   KEPT --release--> CLOSING --the applications are out--> RELEASED --admit--> ADMITTING --they are let in--> KEPT
 *
 * A running writer would eat the room at once. So CLOSING frees only the little that pg_hba.conf needs, and ADMITTING
 * refills the reserve before it lets anybody in. Either request is accepted in any phase.
 *
 * While it is KEPT, a checkpoint that will free twice as much may borrow from it (archive_outage.h).
 *
 * A standby that has missed `admit` would turn away the clients of a healthy primary, so it follows that primary.
 *
 * Invariant (S125): only a request leaves KEPT. Only a request, or a primary that admits, leaves RELEASED. */
#ifndef PGQUORUM_RESERVE_H
#define PGQUORUM_RESERVE_H

#include "pgquorum/raft/status.h"

enum { RESERVE_CLOSING_MS = 5000 }; /* the longest CLOSING, since the agent's login may itself need room */
enum { RESERVE_FOLLOW_MS = 3000 };  /* a standby waits so long, in case the primary was just released too */

/* What the member's PostgreSQL does with the applications. */
enum gate {
    GATE_UNKNOWN,
    GATE_NO_SERVER, /* its next start writes pg_hba.conf */
    GATE_OPEN,
    GATE_CLOSED, /* PostgreSQL rejects the applications, and none has a session */
};

struct reserve_machine {
    enum reserve_phase phase;
    uint64_t since_ms;
    uint64_t primary_admits_ms; /* since when the primary has admitted applications in this phase; 0 it does not */
    bool files_done;            /* the files have been handled once in this phase; the caller sets it */
};

void reserve_request(struct reserve_machine *m, bool release, uint64_t now_ms);
void reserve_advance(struct reserve_machine *m, enum gate gate, uint64_t now_ms);
/* `primary` is the current status of the leader, if that is another member; else NULL. */
void reserve_follow(struct reserve_machine *m, const struct member_status *primary, uint64_t now_ms);
bool reserve_keeps_out(const struct reserve_machine *m);
/* As the API names it. */
const char *reserve_phase_name(enum reserve_phase phase);

#endif
