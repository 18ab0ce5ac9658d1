#include "dcs_private.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/command.h"
#include "pgquorum/raft/engine.h"
#include "pgquorum/raft/peer.h"
#include "pgquorum/raft/state.h"

#include <stdio.h>

/* Keeps commands of a newer format out of the log until every member can read them.
 *
 * The first such command raises cluster.format when it is applied. Until one is needed, the log and the snapshots stay
 * readable for the previous release. From then on the peer channel refuses a node that does not know the format. */

/* Whether the peer's handshake shows that it cannot read the format. Its record may be out of date. */
static bool peer_lacks(const struct dcs *d, uint64_t id, uint32_t format)
{
    const struct peer_info *peer = peers_find(d->peers, id);

    return peer != NULL && peer->incarnation != 0 && peer->format_max < format;
}

/* The name or address of a node that may not know the format, or NULL. */
static const char *format_lacking(const struct dcs *d, uint32_t format)
{
    const struct engine_configuration *c = engine_latest_configuration(d->engine);

    EACH_OF(d->state.members, d->state.members_nr, m) {
        /* A node that was just admitted has no role yet, and may have inherited the record of its predecessor. */
        if (m->format_max < format || m->role == MEMBER_ROLE_UNSET || peer_lacks(d, m->node_id, format))
            return m->name;
    }
    for (unsigned i = 0; i < c->n; i++) {
        if (state_find_member_id(&d->state, c->servers[i].id) == NULL)
            return c->servers[i].address;
    }
    return NULL;
}

bool dcs_supports(const struct dcs *d, enum command_type type, char why_not[REASON_LEN])
{
    uint32_t format = command_format(type);
    const char *lacking;

    why_not[0] = 0;
    if (format == 1 || format <= d->state.cluster.format)
        return true;
    lacking = d->engine == NULL || !d->state.cluster.known ? d->name : format_lacking(d, format);
    if (lacking != NULL)
        snprintf(why_not, REASON_LEN, "%.100s has not reported support for command format %u; upgrade or remove it",
                 lacking, format);
    return lacking == NULL;
}

int dcs_append(struct dcs *d, const uint8_t *bytes, size_t len, engine_cb cb)
{
    enum command_type type = command_type_of(bytes, len);
    char why_not[REASON_LEN];

    /* An entry that is not applied yet could admit a node or lower a member's format_max. */
    if (command_format(type) > 1 && command_format(type) > d->state.cluster.format &&
        (engine_applied_index(d->engine) != engine_last_index(d->engine) || !dcs_supports(d, type, why_not)))
        return ERR_BUSY;
    return engine_propose(d->engine, bytes, len, cb, d);
}
