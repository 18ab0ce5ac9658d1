/* What a member sends to a host whose token was accepted. */
#include "pgquorum/authority.h"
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
    assert(!witness || json_object_get(json_object_get(offer, "api"), "ca_key") == NULL);
    return offer;
}

json_t *join_offer_to(const json_t *offers, bool witness, const struct join_request *request)
{
    const json_t *authority = json_object_get(json_object_get(offers, "database"), "api");
    const char *const names[] = {request->host, request->name, "localhost", "127.0.0.1", "::1", NULL};
    json_t *offer = json_deep_copy(join_offer_for(offers, witness)), *api = json_object_get(offer, "api");

    if (api == NULL || (json_object_get(authority, "ca_key") != NULL &&
                        (!witness || json_object_update_new(api, certificate_issue(authority, names)) == 0)))
        return offer;
    json_decref(offer);
    return NULL;
}
