/* Finds the primary's WAL senders that have a member's name, but serve another client: a standby cluster, a
 * subscription or pg_receivewal. PostgreSQL counts such a client's confirmations as the member's, so a failover can
 * lose commits, and elections keep the lag limit (S133). Pure.
 *
 * Addresses prove nothing, because NAT or a proxy may be between the members. But a member has only one WAL receiver,
 * and a connection that it has abandoned confirms no later WAL. So a sender is foreign if either holds:
 *
 * - The member has long reported that it does not stream from this primary, and the sender still confirms new WAL.
 * - Two senders of one name confirm WAL that was written while both were connected. Both are reported, since either
 *   can be the member's. This needs no report, so it also works while the member's agent is down.
 *
 *   unproven --- one of these proofs ---> foreign
 *   foreign ---- it has long been the only sender of its name, and the member streams from here ---> unproven
 *   foreign ---- its connection ends ---> departed, and reported until a synchronous standby has what it confirmed
 *
 * Invariant S137: a sender becomes foreign only by confirming WAL that was written after it was first seen. */
#ifndef PGQUORUM_FOREIGN_SENDERS_H
#define PGQUORUM_FOREIGN_SENDERS_H

#include "pgquorum/agent/postgres.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/raft/status.h"

#include <stdbool.h>
#include <stdint.h>

/* With loop_wait, this is "long": more than a member needs to notice and publish that its PostgreSQL streams, even if
 * somebody has started that by hand. */
enum { SENDER_CLAIM_MS = 10000 };

struct named_member {
    const char *name;
    const struct member_status *status; /* NULL unless it is current */
};

struct foreign_senders_input {
    const struct pg_facts *pg;
    const char *self;
    const struct named_member *members; /* all that have PostgreSQL, including this one */
    unsigned members_nr;
    uint32_t loop_wait_ms;
};

/* What the member's status says about a sender of its name. */
enum sender_claim { CLAIM_UNKNOWN, CLAIM_OWN, CLAIM_DENIED };

struct watched_sender {
    int pid;
    char member[NAME_LEN], address[NAME_LEN];
    uint64_t confirmed_lsn;
    uint64_t connected_lsn; /* the primary's position at the second status query that showed it; 0 before */
    enum sender_claim claim;
    uint64_t claim_ms;   /* since when `claim` is unchanged */
    uint64_t denied_lsn; /* the primary's position once the denial had lasted long; 0 without one */
    bool foreign;
};

/* Starts zeroed. */
struct foreign_senders {
    uint64_t query_ms; /* of the status query that was judged last */
    unsigned nr;
    struct watched_sender list[MEMBERS_MAX];
    struct watched_sender departed; /* the one that has confirmed the most; none unless it is `foreign` */
};

/* Judges the newest status query, unless it was judged before. */
void foreign_senders_advance(struct foreign_senders *all, const struct foreign_senders_input *in);
/* For member_status.foreign_senders. To be freed; NULL if there are none. */
char *foreign_senders_text(const struct foreign_senders *all);

#endif
