/* Describes what a joining member does, from its row of /cluster. setup_wait() gives up when no new message comes, so
 * work that advances must yield new messages, and work that is stuck or keeps failing must not. */
#ifndef PGQUORUM_CLI_JOIN_PROGRESS_H
#define PGQUORUM_CLI_JOIN_PROGRESS_H

#include "cli/internal.h"
#include "jobs/common/pace.h"
#include "pgquorum/base/json.h"

struct join_progress { /* starts zeroed, except for timeout_s */
    unsigned timeout_s;
    struct pace pace; /* of the base backup */
    uint64_t copied_mb;
    const char *left;
    char message[CLI_TEXT_LEN]; /* the last one, without signs of work */
    uint64_t message_ms, next_sign_ms;
    uint64_t lag, least_lag; /* of the replay, at the last sign and at any; 0 unknown */
    char segment[NAME_LEN];  /* the furthest that was reported */
};

/* The base backup's progress, or else the agent's reason. */
void join_describe_task(struct join_progress *p, const struct api_member *own, char message[CLI_TEXT_LEN]);
/* The WAL segment that the server in this directory replays, while it accepts no connections and so cannot be asked.
 * Otherwise "". `data_dir` may be NULL. */
const char *join_replayed_segment(const char *data_dir, char ret[NAME_LEN]);
/* If the message has stayed the same for a while but the member's work advances, the message says that. */
void join_add_signs_of_work(struct join_progress *p, const struct api_member *own, const char *segment, uint64_t now_ms,
                            char message[CLI_TEXT_LEN]);

#endif
