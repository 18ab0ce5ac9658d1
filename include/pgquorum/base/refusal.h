/* What a node tells a caller that has another shared secret. No hello is exchanged then, so it is sent as a TLS alert.
 * Anybody could send one, so the caller takes it for a hint and never for a proof. */
#ifndef PGQUORUM_REFUSAL_H
#define PGQUORUM_REFUSAL_H

enum secret_refusal {
    REFUSAL_PLAIN,
    REFUSAL_HAS_MAJORITY,
    REFUSAL_NO_CLUSTER,
};

/* Why a connection between two nodes has ended. */
enum net_end {
    NET_LOST,   /* by the network or a deadline, or this node has given it up */
    NET_CLOSED, /* by the other end, whose process has closed it or is gone */
    NET_TLS_REFUSED,
    NET_SECRET_REFUSED, /* the shared secret is missing or differs; the next two add what the other end has said */
    NET_HAS_MAJORITY,
    NET_NO_CLUSTER,
};

#endif
