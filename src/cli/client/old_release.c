#include "old_release.h"

#include "cli/internal.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/release.h"
#include "pgquorum/base/text.h"

#include <stdio.h>

/* What the upgrade of all agents at once needs. It must work with every release. `raft backup`, `health` and `logs`
 * work too, since they do not search for the cluster. */
static const char *const exempt[] = {"pause", "resume", "version", "remove", "restart-agent", NULL};

bool release_refused(const char *member, const char *version, char errmsg[ERRMSG_LEN])
{
    if (!release_is_too_old(version))
        return false;
    errmsg_set(errmsg, "%.64s runs pgquorum %.32s, which is too old for this program, " PGQUORUM_VERSION ". %s", member,
               version, RELEASE_WAYS_UP);
    return true;
}

bool status_release_refused(const struct api_status *status, char errmsg[ERRMSG_LEN])
{
    return release_refused(status->patroni.name, status->pgquorum.version, errmsg);
}

static const char *recorded_version(const json_t *state, const char *member)
{
    char key[sizeof("members/") + NAME_LEN];

    snprintf(key, sizeof(key), "members/%s", member);
    return member_text(json_object_get(state, key), "version");
}

bool recorded_release_refused(const json_t *state, const char *member, char errmsg[ERRMSG_LEN])
{
    return release_refused(member, recorded_version(state, member), errmsg);
}

bool recorded_release_is_upgraded(const json_t *state, const char *member)
{
    return release_is_upgraded(recorded_version(state, member));
}

bool release_check_is_due(const struct cli *cli, const struct cluster *c)
{
    char errmsg[ERRMSG_LEN];

    if (text_listed(exempt, cli->verb->name))
        return false;
    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (recorded_release_refused(c->state, member->name, errmsg))
            return true;
    }
    return false;
}

/* An old record alone is no reason to refuse, or the owner could not operate an upgraded cluster: a lost member keeps
 * its record, and an upgraded one can change its own only with a majority. So we ask the agent that has answered. */
bool cluster_release_refused(const struct cluster *c, const struct api_status *status, char errmsg[ERRMSG_LEN])
{
    if (status_release_refused(status, errmsg))
        return true;
    if (release_is_upgraded(status->pgquorum.version)) /* it admits no old peer */
        return false;
    EACH_OF(c->api.members, c->api.members_nr, member) {
        const char *name = member->name;

        if (same_text(name, status->patroni.name) || member->state == API_UNREACHABLE)
            continue;
        if (recorded_release_refused(c->state, name, errmsg))
            return true;
    }
    return false;
}
