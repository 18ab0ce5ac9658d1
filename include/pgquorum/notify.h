/* Which node sends which message, and when (docs/reference/notifications.md). Pure; node/notifier.c delivers.
 *
 * For each channel the nodes share a record of the alarms and the last failover that its receiver knows of. Each
 * publishes its copy in its status, and adopts a newer one. A message is the difference between that record and the
 * present, so any node can take over without a queue. The sender is the first node, the Raft leader before the
 * others, that can judge the cluster and whose deliveries do not fail. A node that cannot judge it says only that. */
#ifndef PGQUORUM_NOTIFY_H
#define PGQUORUM_NOTIFY_H

#include "pgquorum/alarms.h"
#include "pgquorum/secrets.h"

enum channel_kind { CHANNEL_URL,
                    CHANNEL_MAIL,
                    CHANNEL_COMMAND,
                    CHANNEL_HEARTBEAT,
                    CHANNELS };
/* The keys of the dynamic configuration's section `notify`. Each value is the ID of a secret of the same name. */
static const char *const channel_names[CHANNELS] = {"url", "mail", "command", "heartbeat"};
enum channel_kind channel_named(const char *name); /* CHANNELS if there is none */

struct notify_view {
    const char *name;
    bool raft_leader, removed;
    const struct alarms *alarms;
    const struct judgement *judgement;
    const json_t *changes; /* of the primary, as in local_status */
    json_t *reports;       /* the name of each other member that is present -> its member_status.notify */
};

struct channel {
    enum channel_kind kind;
    char id[SECRET_ID_LEN]; /* "" off */
    /* The shared record: "CODE MEMBER" -> level, the newest failover, and how often it has changed. */
    json_t *told;
    uint64_t told_epoch, version;
    json_t *told_alone;   /* likewise, for this node's own loss of contact; not shared */
    json_t *owed;         /* "CODE MEMBER" -> its "began", also after its end, until this or another node delivers */
    uint64_t start_epoch; /* of the newest change of primary when the channel was opened */
    uint64_t untold_ms;   /* since when this node knows of a failover that the record lacks; 0 none */
    json_t *sending;      /* the events being delivered; NULL none */
    bool sending_alone;
    uint64_t test, sending_test, tested; /* the ID of the test that is asked for, being delivered, last tried */
    bool test_failed;
    bool failing; /* its last attempt failed, and no other node has delivered instead */
    uint64_t retry_ms, next_ms, rate_ms;
    char error[REASON_LEN]; /* of the last failure; it quotes no secret */
    uint64_t error_us;
};

/* Closes the channel, and opens it for this secret unless `id` is "". */
void channel_reset(struct channel *c, enum channel_kind kind, const char *id, const json_t *changes);
/* Call after each alarms_advance(). True: deliver c->sending now, and then call channel_done(). An event has
 * "event" ("began", "ended", "failover" or "test") and the fields of finding_json(). A heartbeat has none. */
bool channel_advance(struct channel *c, const struct notify_view *v);
/* `error` NULL: delivered. */
void channel_done(struct channel *c, uint64_t now_ms, uint64_t wall_us, const char *error);
/* Its part of member_status.notify; NULL if it is off. */
json_t *channel_report(const struct channel *c, const struct notify_view *v);

#endif
