/* The connection that carries a major upgrade's bundle (bundle.h) from the primary's job to another member's, through
 * that member's Raft port (hand_over.h). Like every connection to that port, it has TLS by Raft's secret or
 * certificates, unless the cluster runs on loopback without. Data flows one way. Functions that return bool leave a
 * message in the channel if they fail. */
#ifndef PGQUORUM_UPGRADE_CHANNEL_H
#define PGQUORUM_UPGRADE_CHANNEL_H

#include "pgquorum/base/err.h"
#include "pgquorum/base/tls.h"

#include <jansson.h>

struct channel {
    const json_t *host; /* of the job */
    const char *peer;   /* a member's name */
    int fd;
    struct tls *tls;
    char errmsg[ERRMSG_LEN];
};

/* Both wait for the peer's job for as long as it takes. The second also waits for its first bytes. */
[[nodiscard]] bool channel_connect(struct channel *c);
[[nodiscard]] bool channel_accept(struct channel *c);
[[nodiscard]] bool channel_write(struct channel *c, const void *bytes, size_t len);
[[nodiscard]] size_t channel_read(struct channel *c, void *bytes, size_t max); /* 0 with a message */
/* Waits until the receiver has closed the connection. A process that ends earlier may reset it, and lose the tail. */
void channel_drain(struct channel *c);
void channel_close(struct channel *c);

#endif
