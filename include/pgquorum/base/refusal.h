/* What a node tells a caller that has another shared secret. No hello is exchanged then, so it is sent as a TLS alert.
 * Anybody could send one, so the caller takes it for a hint and never for a proof. */
#ifndef PGQUORUM_REFUSAL_H
#define PGQUORUM_REFUSAL_H

enum secret_refusal {
    REFUSAL_PLAIN,
    REFUSAL_HAS_MAJORITY, /* the caller's error has TEXT_HAS_MAJORITY */
    REFUSAL_NO_CLUSTER,   /* the caller's error has TEXT_NO_CLUSTER */
};

#endif
