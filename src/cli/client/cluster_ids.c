#include "cluster_ids.h"

#include "cli/client/local.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/cluster_identity.h"
#include "pgquorum/raft/state.h"

#include <stdio.h>
#include <string.h>

struct cluster_ids cluster_ids_of_answers(const struct api_cluster *cluster, const json_t *state)
{
    const char *cluster_id = member_text(json_object_get(state, "cluster"), "id");
    struct cluster_ids ids = {0};

    if (cluster != NULL) {
        snprintf(ids.scope, sizeof(ids.scope), "%s", cluster->scope);
        snprintf(ids.identity, sizeof(ids.identity), "%s", cluster->cluster_identity);
    }
    snprintf(ids.system_id, sizeof(ids.system_id), "%s", member_text(state, "initialize"));
    if (cluster_id[strspn(cluster_id, "0")] != '\0')
        snprintf(ids.cluster_id, sizeof(ids.cluster_id), "%s", cluster_id);
    return ids;
}

struct cluster_ids cluster_ids_of_replay(const struct identity *identity, const struct replay *replay)
{
    json_auto_t *state = state_json(&replay->state, NULL);
    struct cluster_ids ids = cluster_ids_of_answers(NULL, state);

    snprintf(ids.scope, sizeof(ids.scope), "%s", identity->scope);
    (void)cluster_identity_text(identity, &replay->state, ids.identity);
    return ids;
}

struct cluster_ids cluster_ids_of_host(const struct cli *cli)
{
    struct cluster_ids ids = {0};
    struct identity identity;
    struct replay replay;

    if (local_replay(cli, &identity, &replay))
        ids = cluster_ids_of_replay(&identity, &replay);
    replay_close(&replay);
    return ids;
}

bool cluster_ids_known(const struct cluster_ids *ids)
{
    return ids->identity[0] != '\0' || ids->system_id[0] != '\0';
}

static enum cluster_match compare_one(const char *a, const char *b)
{
    if (a[0] == '\0' || b[0] == '\0')
        return CLUSTER_UNKNOWN;
    return strcmp(a, b) == 0 ? CLUSTER_SAME : CLUSTER_OTHER;
}

enum cluster_match cluster_ids_compare(const struct cluster_ids *a, const struct cluster_ids *b)
{
    enum cluster_match identity = compare_one(a->identity, b->identity);

    if (compare_one(a->scope, b->scope) == CLUSTER_OTHER || compare_one(a->cluster_id, b->cluster_id) == CLUSTER_OTHER)
        return CLUSTER_OTHER;
    return identity != CLUSTER_UNKNOWN ? identity : compare_one(a->system_id, b->system_id);
}
