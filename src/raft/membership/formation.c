#include "formation.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int formation_add(struct formation *f, const char *scope, const char *address, char *errmsg)
{
    char canonical[ADDR_LEN] = "";
    uint64_t id;
    unsigned at;

    if (f->n == VOTERS_MAX) {
        errmsg_set(errmsg, "raft: more than %d addresses", VOTERS_MAX);
        return ERR_INVALID;
    }
    if (peers_canonical_address(address, canonical) != 0) {
        errmsg_set(errmsg, "raft: \"%s\" is not host:port; example: 10.0.0.11:7008", address);
        return ERR_INVALID;
    }
    id = peers_first_id(scope, canonical);
    for (at = 0; at < f->n && f->nodes[at].id < id; at++)
        ;
    if (at < f->n && f->nodes[at].id == id) {
        errmsg_set(errmsg, "raft: address %s stands twice among self_addr and partner_addrs", canonical);
        return ERR_INVALID;
    }
    memmove(&f->nodes[at + 1], &f->nodes[at], (f->n - at) * sizeof(f->nodes[0]));
    f->nodes[at].id = id;
    memcpy(f->nodes[at].address, canonical, sizeof(canonical));
    f->n++;
    return 0;
}

int formation_init(struct formation *f, const char *namespace_, const char *scope, const char *self_addr,
                   const char *const *partners, unsigned partners_nr, char *errmsg)
{
    const char *addrs[VOTERS_MAX];
    int rv;

    memset(f, 0, sizeof(*f));
    rv = formation_add(f, scope, self_addr, errmsg);
    if (rv != 0)
        return rv;
    f->self_id = f->nodes[0].id;
    memcpy(f->self_addr, f->nodes[0].address, sizeof(f->self_addr));
    for (unsigned i = 0; i < partners_nr; i++) {
        rv = formation_add(f, scope, partners[i], errmsg);
        if (rv != 0)
            return rv;
    }
    for (unsigned i = 0; i < f->n; i++)
        addrs[i] = f->nodes[i].address;
    peers_cluster_id(namespace_, scope, addrs, f->n, f->cluster_id);
    memcpy(f->list_digest, f->cluster_id, sizeof(f->list_digest)); /* both cover the sorted list */
    return 0;
}

static const struct peer_info *formation_peer(const struct peer_info *peers, unsigned n, uint64_t id)
{
    for (unsigned i = 0; i < n; i++) {
        if (peers[i].id == id)
            return &peers[i];
    }
    return NULL;
}

bool formation_ready(const struct formation *f, const struct peer_info *peers, unsigned peers_nr,
                     struct identity *id, char waiting[REASON_LEN])
{
    unsigned missing = 0;
    bool established = false;
    size_t at;

    id->founders_nr = 0;
    at = (size_t)snprintf(waiting, REASON_LEN, "waiting to connect to all initial members:");
    for (unsigned i = 0; i < f->n; i++) {
        const struct peer_info *peer = formation_peer(peers, peers_nr, f->nodes[i].id);
        uint64_t incarnation = 0;

        if (f->nodes[i].id == f->self_id) {
            incarnation = id->incarnation;
        } else if (peer != NULL && peer->connected) {
            incarnation = peer->incarnation;
            established = established || !peer->fresh;
        } else {
            missing++;
            if (at < REASON_LEN)
                at += (size_t)snprintf(waiting + at, REASON_LEN - at, " %s%s%s%s", f->nodes[i].address,
                                       peer != NULL && peer->refusal[0] != 0 ? " (" : "",
                                       peer != NULL ? peer->refusal : "",
                                       peer != NULL && peer->refusal[0] != 0 ? ")" : "");
        }
        if (incarnation != 0) {
            id->founders[id->founders_nr].id = f->nodes[i].id;
            id->founders[id->founders_nr].incarnation = incarnation;
            id->founders_nr++;
        }
    }
    if (missing > 0 && !established)
        return false;
    waiting[0] = 0;
    return true;
}

void formation_configuration(const struct formation *f, struct engine_configuration *ret)
{
    *ret = (struct engine_configuration){.index = 1, .n = f->n};
    for (unsigned i = 0; i < f->n; i++) {
        ret->servers[i].id = f->nodes[i].id;
        ret->servers[i].role = ENGINE_VOTER;
        memcpy(ret->servers[i].address, f->nodes[i].address, sizeof(ret->servers[i].address));
    }
}
