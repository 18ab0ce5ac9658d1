/* Which cluster an answer or a Raft directory belongs to. Two clusters can have the same name and use the same address,
 * for example after `init` on a reinstalled host. */
#ifndef PGQUORUM_CLI_CLUSTER_IDS_H
#define PGQUORUM_CLI_CLUSTER_IDS_H

#include "cli/internal.h"
#include "pgquorum/raft/recovery.h"

enum { CLUSTER_ID_TEXT_LEN = 80 };

/* "" is unknown. */
struct cluster_ids {
    char scope[NAME_LEN];
    char identity[CLUSTER_ID_TEXT_LEN];   /* cluster_identity.h */
    char cluster_id[CLUSTER_ID_TEXT_LEN]; /* of the replicated state; a stored one need not be unique */
    char system_id[CLUSTER_ID_TEXT_LEN];  /* PostgreSQL's; a restored backup has the same */
};

enum cluster_match {
    CLUSTER_OTHER,
    CLUSTER_UNKNOWN, /* one side is too new to tell */
    CLUSTER_SAME,
};

/* From a node's answers to /cluster and /state; either may be NULL. */
struct cluster_ids cluster_ids_of_answers(const struct api_cluster *cluster, const json_t *state);
struct cluster_ids cluster_ids_of_replay(const struct identity *identity, const struct replay *replay);
/* Of the configuration's Raft directory; all unknown if it cannot be read. */
struct cluster_ids cluster_ids_of_host(const struct cli *cli);
/* Whether enough is known that a comparison could return CLUSTER_SAME. */
bool cluster_ids_known(const struct cluster_ids *ids);
enum cluster_match cluster_ids_compare(const struct cluster_ids *a, const struct cluster_ids *b);

#endif
