#ifndef PGQUORUM_RAFT_FORMATION_H
#define PGQUORUM_RAFT_FORMATION_H

#include "pgquorum/engine.h"
#include "pgquorum/peer.h"

/* The first formation is unanimous (decisions.md): a node with an empty Raft directory starts term 1
 * only when every listed node was seen fresh with the same list, or when an established node, which saw
 * us fresh at the formation, accepts us. Otherwise two wiped nodes of three would form a second cluster
 * (S18). Pure. */

struct formation {
    uint64_t self_id;
    char self_addr[ADDR_LEN];
    unsigned n; /* the whole list, ourselves included, sorted by id */
    struct {
        uint64_t id;
        char address[ADDR_LEN];
    } nodes[VOTERS_MAX];
    uint8_t cluster_id[16];
    uint8_t list_digest[16];
};

/* From the configured list. ERR_INVALID with words: malformed or repeated address, too many. */
int formation_init(struct formation *f, const char *namespace_, const char *scope, const char *self_addr,
                   const char *const *partners, unsigned partners_nr, char *errmsg);
/* May term 1 start? Fills the founders into id; waiting says who is missing. */
bool formation_ready(const struct formation *f, const struct peer_info *peers, unsigned peers_nr,
                     struct identity *id, char waiting[REASON_LEN]);
void formation_configuration(const struct formation *f, struct engine_configuration *ret);

#endif
