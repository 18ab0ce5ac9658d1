#include "peer_private.h"

#include <assert.h>
#include <stdio.h>

/* Where members may answer besides the addresses of the set: what the configuration file says. When a rack has
 * moved, nobody is where the membership knows him; two who meet through a seed know each other by their ids,
 * and the membership follows (docs/operate/membership.md). A seed's link has no peer until its hello names a member
 * that is missing, or who is of another generation of this cluster: after a recovery the files still name those
 * without whom it was made. Anybody else who answers there is left alone. */

enum {
    SEED_APART_MS = 2000, /* a member is missing for so long before seeds are tried */
    SEED_EVERY_MS = 1000,
    SEED_IDLE_MS = 10000, /* to look again when every seed is an address of the set */
};

void peers_seeds(struct peers *p, const char *const *addresses, unsigned n)
{
    assert(n <= VOTERS_MAX);
    for (unsigned i = 0; i < n; i++)
        snprintf(p->seeds[i], sizeof p->seeds[i], "%s", addresses[i]);
    p->seeds_nr = n;
    peers_enter(p);
    p->seed_ms = 0;
    p->seed_idle_ms = peers_now_ms(p);
    peers_leave(p);
}

/* Since when a member is missing, UINT64_MAX none is. */
static uint64_t missing_since_ms(const struct peers *p)
{
    uint64_t apart_ms = UINT64_MAX;

    for (unsigned i = 0; i < p->n; i++) {
        const struct peer *peer = p->peers[i];
        uint64_t since_ms = peer->lost_ms != 0 ? peer->lost_ms : peer->added_ms;

        if (peer->listed && peer->id_given && peer->current == NULL && since_ms < apart_ms)
            apart_ms = since_ms;
    }
    return apart_ms;
}

uint64_t peers_seeds_due_ms(const struct peers *p)
{
    uint64_t since_ms = p->seeds_nr > 0 ? missing_since_ms(p) : UINT64_MAX;

    if (p->seeds_nr == 0 || since_ms == UINT64_MAX)
        return p->seeds_nr == 0 ? UINT64_MAX : p->seed_idle_ms;
    return since_ms + SEED_APART_MS > p->seed_ms ? since_ms + SEED_APART_MS : p->seed_ms;
}

static bool is_of_the_set(const struct peers *p, const char *address)
{
    for (unsigned i = 0; i < p->n; i++) {
        if (p->peers[i]->listed && peers_same_address(p->infos[i].address, address))
            return true;
    }
    return false;
}

static void dial(struct peers *p, const char *address)
{
    struct link *l = link_new(p, NULL, false);

    if (l != NULL && p->net->connect(p->net->ctx, address, 0, &l->user, &l->conn) != 0) {
        l->conn = NULL;
        link_drop(l);
    }
}

void peers_seeds_all(struct peers *p)
{
    peers_enter(p);
    for (unsigned i = 0; i < p->seeds_nr; i++) {
        if (!is_of_the_set(p, p->seeds[i]))
            dial(p, p->seeds[i]);
    }
    peers_leave(p);
}

bool peers_seeds_asked(const struct peers *p)
{
    for (const struct link *l = p->links; l != NULL; l = l->next) {
        if (link_is_seed(l) && l->state != LINK_DEAD)
            return false;
    }
    return true;
}

void peers_seeds_run(struct peers *p)
{
    uint64_t now = peers_now_ms(p);
    struct link *l;

    if (now < peers_seeds_due_ms(p))
        return;
    for (l = p->links; l != NULL; l = l->next) {
        if (link_is_seed(l) && l->state != LINK_DEAD)
            link_drop(l); /* it had its time */
    }
    p->seed_ms = p->seed_idle_ms = now + SEED_IDLE_MS;
    for (unsigned i = 0; i < p->seeds_nr; i++) {
        const char *address = p->seeds[p->seed_turn++ % p->seeds_nr];

        if (is_of_the_set(p, address))
            continue;
        p->seed_ms = now + SEED_EVERY_MS; /* should somebody be missed */
        dial(p, address);
        return;
    }
}
