/* What a member sends to a host whose token was accepted. */
#include "pgquorum/cluster_description.h"
#include "pgquorum/join_protocol.h"

#include <assert.h>

json_t *join_offer_load(const struct config *config)
{
    return json_pack("{s:o*, s:o*}", "witness", cluster_description(config, true), "database",
                     config->witness ? NULL : cluster_description(config, false));
}

bool join_offer_has_authority(const json_t *offer)
{
    return json_object_get(offer, "tls") != NULL;
}

json_t *join_offer_for(const json_t *offers, bool witness)
{
    json_t *offer = json_object_get(offers, witness ? "witness" : "database");

    /* S30 */
    assert(!witness || json_object_get(json_object_get(offer, "config"), "postgresql") == NULL);
    assert(!witness || !join_offer_has_authority(offer));
    return offer;
}
