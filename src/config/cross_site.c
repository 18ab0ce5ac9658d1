#include "pgquorum/config/cross_site.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/dynconf.h"

#include <strings.h>

#define ONLY_BY_HAND "Members of other sites then have no vote, and never take over automatically"

static const struct counterpart {
    const char *value;
    enum site_mode nearest;
    const char *difference;
} counterparts[] = {
    {"remote_only", SITES_SYNCHRONOUS,
     "Each commit then waits for one standby in another site; with a synchronous_node_count above 1, the others may be "
     "in the primary's. Without synchronous_mode_strict, commits go on in one site while no other streams"},
    {"prefer_remote", SITES_SYNCHRONOUS,
     "Each commit then waits for one standby in another site. With synchronous_mode_strict, a standby in the primary's "
     "site never replaces it, so commits wait while no other site streams"},
    {"balanced", SITES_SYNCHRONOUS,
     "Each commit then waits for one standby in another site, and the synchronous standbys are not spread evenly. With "
     "synchronous_mode_strict, commits wait while no other site streams"},
    {"local_only", SITES_STANDBY, ONLY_BY_HAND},
    {"prefer_local", SITES_STANDBY, ONLY_BY_HAND ". They never replace a synchronous standby of the primary's site"},
};

bool cross_site_is_settled(const json_t *document, char *errmsg)
{
    const char *value = member_text(document, CROSS_SITE_KEY);
    const struct counterpart *known =
        FIRST_OF(counterparts, LENGTH_OF(counterparts), each, strcasecmp(each->value, value) == 0);

    if (json_given(document, CROSS_SITE_KEY) == NULL || strcasecmp(value, "any") == 0 ||
        json_given(document, "site_mode") != NULL)
        return true;
    if (known == NULL) {
        return errmsg_fail(false, errmsg,
                           CROSS_SITE_KEY ": pgquorum does not know this value, and chooses synchronous standbys by "
                                          "site_mode. Set that to synchronous, standby or labels");
    }
    return errmsg_fail(false, errmsg,
                       CROSS_SITE_KEY
                       ": %s has no effect in pgquorum. The nearest is `edit-config -s site_mode=%s`. %s",
                       known->value, site_mode_names[known->nearest], known->difference);
}

bool cross_site_change_valid(const json_t *before, const json_t *after, char *errmsg)
{
    bool was_stored = !cross_site_is_settled(before, errmsg) &&
                      json_equal(json_object_get(before, CROSS_SITE_KEY), json_object_get(after, CROSS_SITE_KEY));

    return was_stored || cross_site_is_settled(after, errmsg);
}
