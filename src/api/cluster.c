/* The questions that are asked of the answer to GET /cluster. */

#include "pgquorum/api/cluster.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

#include <string.h>

const struct api_member *members_named(const struct api_cluster *cluster, const char *name)
{
    return FIRST_OF(cluster->members, cluster->members_nr, m, same_text(m->name, name));
}

const struct api_member *members_leader(const struct api_cluster *cluster)
{
    return FIRST_OF(cluster->members, cluster->members_nr, m, member_is_leader(m));
}

const char *member_name(const struct api_member *member)
{
    return member != NULL ? member->name : "";
}

bool member_in_state(const struct api_member *member, enum api_state state)
{
    return member != NULL && member->state == state;
}

bool member_in_role(const struct api_member *member, enum api_role role)
{
    return member != NULL && member->role == role;
}

bool member_is_leader(const struct api_member *member)
{
    return member_in_role(member, API_LEADER) || member_in_role(member, API_STANDBY_LEADER) ||
           member_in_role(member, API_PROMOTED);
}

bool member_may_lead(const struct api_member *member)
{
    if (member == NULL || member_is_leader(member) || member->role == API_WITNESS || member->tags.nofailover)
        return false;
    return !member->tags.failover_priority.known || member->tags.failover_priority.value > 0;
}

bool member_is_ready(const struct api_member *member)
{
    return member_may_lead(member) && member->state == API_STREAMING;
}

bool member_base(const struct api_member *member, char ret[URL_LEN])
{
    return member != NULL && api_url_base(member->api_url, ret);
}

bool api_url_base(const char *url, char ret[URL_LEN])
{
    const char *host;
    size_t len;

    if (!starts_with(url, "http://") && !starts_with(url, "https://"))
        return false;
    host = strchr(url, ':') + strlen("://");
    len = (size_t)(host - url) + strcspn(host, "/");
    if (len >= URL_LEN || host[0] == '\0')
        return false;
    memcpy(ret, url, len);
    ret[len] = '\0';
    return true;
}

bool member_is_up(const struct api_member *member)
{
    return member->state == API_RUNNING || member->state == API_STREAMING || member->state == API_IN_ARCHIVE_RECOVERY;
}

bool member_is_read_replica(const struct api_member *member)
{
    return member->tags.nofailover && member->tags.nosync;
}

bool member_in_standby_site(const struct api_cluster *cluster, const struct api_member *member)
{
    const struct api_site *site = FIND_NAMED(cluster->sites, cluster->sites_nr, member->site);

    return site != NULL && same_text(site->role, "standby");
}

bool pooler_is_active(const struct api_pooler *pooler)
{
    return same_text(pooler->state, "active");
}

bool pooler_is_paused(const struct api_pooler *pooler)
{
    return pooler->state[0] != '\0' && !pooler_is_active(pooler) && !same_text(pooler->state, "unreachable");
}
