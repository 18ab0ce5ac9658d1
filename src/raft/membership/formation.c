#include "formation.h"

#include "pgquorum/base/address.h"
#include "pgquorum/raft/cluster_identity.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int formation_add(struct formation *f, const char *scope, const char *address, char *errmsg)
{
    char canonical[ADDR_LEN] = "";
    uint64_t id;
    unsigned at;

    if (f->n == VOTERS_MAX)
        return errmsg_fail(ERR_INVALID, errmsg, "raft: more than %d addresses", VOTERS_MAX);
    if (peers_canonical_address(address, canonical) != 0)
        return errmsg_fail(ERR_INVALID, errmsg, "raft: \"%s\" is not host:port; example: 10.0.0.11:7008", address);
    id = peers_first_id(scope, canonical);
    for (at = 0; at < f->n && f->nodes[at].id < id; at++)
        ;
    if (at < f->n && f->nodes[at].id == id)
        return errmsg_fail(ERR_INVALID, errmsg,
                           "raft: address %s appears twice in self_addr and partner_addrs", canonical);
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
    peers_cluster_id(namespace_, scope, addrs, f->n, f->list_digest);
    return 0;
}

/* With a list of one no other node has to agree, so the node needs more: no sign of other nodes, or the operator's choice. */
static bool formation_allowed(const struct formation *f, const struct founding *founding, char waiting[REASON_LEN])
{
    bool has_database = founding->has_data || founding->restores;
    bool alone = f->n == 1;

    if (has_database && founding->initial_primary)
        return true;
    if (alone && founding->answered[0] != 0) {
        snprintf(waiting, REASON_LEN,
                 "not forming a cluster alone, because %.40s connected with the same secret: waiting to be admitted. "
                 "To form a new cluster together, name all other voters in raft.partner_addrs on every node and "
                 "restart pgquorum", founding->answered);
        return false;
    }
    if (founding->automatic || founding->permit || (has_database && !alone))
        return true;
    snprintf(waiting, REASON_LEN, "raft.data_dir is new and raft.auto_bootstrap is off: waiting to be admitted. %s",
             has_database ? "Start any other members. If none has its Raft directory, set raft.initial_primary to the "
                            "last primary's name and restart pgquorum"
                          : "Start the other members. If all are lost, restore a data directory (see the manual's "
                            "Disaster recovery), or run 'pgquorum reset' and 'pgquorum init'");
    return false;
}

/* Every founder computes the same ID from the same incarnations. */
static void formation_cluster_id(const struct formation *f, struct identity *id)
{
    uint64_t random = 0;

    for (unsigned i = 0; i < id->founders_nr; i++)
        random ^= id->founders[i].incarnation;
    cluster_id_make(f->list_digest, random, id->cluster_id);
}

bool formation_ready(const struct formation *f, const struct founding *founding, const struct peer_info *peers,
                     unsigned peers_nr, struct identity *id, char waiting[REASON_LEN])
{
    const struct peer_info *formed = NULL;
    unsigned missing = 0;
    bool established = false;
    size_t at;

    id->founders_nr = 0;
    at = (size_t)snprintf(waiting, REASON_LEN, "waiting to connect to all initial members:");
    for (unsigned i = 0; i < f->n; i++) {
        const struct peer_info *peer = FIND_BY(peers, peers_nr, id, f->nodes[i].id);
        uint64_t incarnation = 0;

        if (f->nodes[i].id == f->self_id) {
            incarnation = id->incarnation;
        } else if (peer != NULL && peer->connected) {
            incarnation = peer->incarnation;
            established = established || !peer->fresh;
            formed = peer->joined ? peer : formed;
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
    if (!established && (missing > 0 || !formation_allowed(f, founding, waiting)))
        return false;
    if (formed != NULL)
        memcpy(id->cluster_id, formed->cluster_id, sizeof(id->cluster_id));
    else
        formation_cluster_id(f, id);
    waiting[0] = 0;
    return true;
}

/* With empty volumes, containers bootstrap among those that they list. So no cluster may outgrow all lists (S61). */
bool formation_admits(const char *list, const char *name)
{
    for (; list != NULL && *(list += strspn(list, MEMBER_SEPARATORS)); list += strcspn(list, MEMBER_SEPARATORS)) {
        if (strncmp(list, name, strlen(name)) == 0 && strchr(".=" MEMBER_SEPARATORS, list[strlen(name)]) != NULL)
            return true;
    }
    return list == NULL;
}

/* bootstrap.method is usually removed from the file after a restore. But the upper half of a system identifier is the
 * second in which initdb ran, and a bootstrap stores its configuration first: a database that is older was copied. */
bool formation_ran_initdb(const struct founding *founding, const struct state *state)
{
    const struct state_config *first = state_first_config(state);
    uint64_t system_id = state->cluster.system_id;
    bool older = system_id != 0 && system_id >> 32 < first->wall_us / 1000000;

    return !founding->restores && !older && state->transition.upgrade.committed == 0 &&
           first->source == CONFIG_FROM_BOOTSTRAP;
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
