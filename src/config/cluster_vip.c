#include "pgquorum/config/cluster_vip.h"

#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/key_error.h"

#include <stdio.h>

/* Returns NULL, or what was expected instead. */
static const char *entry_problem(const json_t *entry)
{
    const char *text = json_is_string(entry) ? json_string_value(entry) : "";
    struct vip_address parsed;

    if (entry == NULL || json_is_null(entry) || same_text(text, CLUSTER_VIP_NONE))
        return NULL;
    return vip_address_parse(text, &parsed);
}

int cluster_vip_check(const json_t *section, struct key_error *error)
{
    json_t *sites = json_object_get(section, "sites");
    const char *expected = entry_problem(json_object_get(section, "address"));

    if (section != NULL && !json_is_object(section))
        return key_expected(error, NULL, CLUSTER_VIP_KEY, "a map with address or sites");
    if (expected != NULL)
        return key_expected(error, CLUSTER_VIP_KEY, "address", "%s", expected);
    if (json_given(section, "sites") != NULL && !json_is_object(sites))
        return key_expected(error, CLUSTER_VIP_KEY, "sites", "a map from site names to addresses");
    EACH_PAIR(sites, site, entry) {
        expected = entry_problem(entry);
        if (expected != NULL)
            return key_expected(error, CLUSTER_VIP_KEY ".sites", site, "%s", expected);
    }
    return 0;
}

const char *cluster_vip_of_site(const json_t *section, const char *site)
{
    const json_t *entry = json_given(json_object_get(section, "sites"), site != NULL ? site : "");

    return json_string_value(entry != NULL ? entry : json_object_get(section, "address"));
}

struct vip_address cluster_vip_of_member(const json_t *section, const struct config *config)
{
    const char *text = cluster_vip_of_site(section, config->site);
    struct vip_address vip = {0};

    if (text == NULL)
        return config->vip.parsed;
    if (!config->witness && vip_address_parse(text, &vip) == NULL && config->vip.interface != NULL)
        snprintf(vip.interface, sizeof(vip.interface), "%s", config->vip.interface);
    return vip;
}
