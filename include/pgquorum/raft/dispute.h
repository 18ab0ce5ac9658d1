#ifndef PGQUORUM_DISPUTE_H
#define PGQUORUM_DISPUTE_H

#include "pgquorum/base/limits.h"

#include <stdbool.h>
#include <stdint.h>

/* A host that returns to an earlier state of its disk is *stale*. If it was a majority by itself then, it commits other
 * entries than the cluster did. These types say what two nodes show each other to find that out, and what each
 * concludes from a refused handshake (docs/internals/membership-protocol.md, "Stale hosts"). */

/* The end of what a node knows to be committed. */
struct commit_point {
    uint64_t index;                    /* 0: nothing */
    uint64_t digest;                   /* chained over all commands up to there */
    uint64_t proposer, proposed_index; /* state_last_proposal() */
    uint64_t configuration_index;
    uint64_t voters;             /* a digest of the voters' IDs */
    uint64_t voters_index;       /* where they last changed; in a compacted log, perhaps a later membership entry */
    bool votes;                  /* this node is a voter */
    bool away;                   /* this node is outside the primary's site */
    uint32_t inherited_timeline; /* newest timeline led by a member outside the primary's site */
    uint64_t records_index;      /* index of the last removal or major upgrade, which can lower that */
};

/* What a hello says about the sender's side of the cluster. */
struct claim {
    struct commit_point committed;
    bool majority; /* the sender has a majority, and has not given way to another */
    bool primary;  /* the sender's PostgreSQL runs as a primary */
};

/* From the best for this node to the worst. */
enum standing {
    STANDING_NONE,
    STANDING_PEER_STALE,
    STANDING_REFUSED,  /* the peer refuses this node, or the TLS handshake fails, and that proves nothing */
    STANDING_SHUT_OUT, /* the handshake fails, and the peer says, without proof, that it has taken over */
    STANDING_DIVERGED, /* two histories, and neither can be proven stale */
    STANDING_SELF_STALE,
};

/* The result of the last handshake with a node, if that failed. Silence does not end it; a connection does. */
struct dispute {
    enum standing standing;
    bool diverged;
    bool gives_way; /* the peer's side leads, so a primary here must stop */
    bool doubtful;  /* the peer may have taken this node's restart for a copy, and has not answered since */
    uint64_t at_ms;
    char text[REASON_LEN];
};

#endif
