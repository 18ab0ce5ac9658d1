/* Which node sends which message, and when (docs/reference/notifications.md). Pure; services/notify/notifier.c
 * delivers.
 *
 * For each channel the nodes share a record of the alarms, the last failover and the last maintenance that its receiver
 * knows of. Each publishes its copy in its status, and adopts a newer one. A message is the difference between that
 * record and the present, so any node can take over without a queue. The sender is the first node, the Raft leader
 * before the others, that can judge the cluster and whose deliveries do not fail. A node that cannot judge it says only
 * that.
 *
 * The record's first part knows an alarm by its code and member. The second part has the subjects.
 *
 * Each recipient of mail is a receiver with a record of its own, so that none holds back another. */
#ifndef PGQUORUM_NOTIFY_H
#define PGQUORUM_NOTIFY_H

#include "pgquorum/agent/findings/alarms.h"
#include "pgquorum/base/secrets.h"

enum channel_kind { CHANNEL_URL, CHANNEL_MAIL, CHANNEL_COMMAND, CHANNEL_HEARTBEAT, CHANNELS };
/* The keys of the dynamic configuration's section `notify`. Each value is the ID of a secret of the same name. */
static const char *const channel_names[CHANNELS] = {"url", "mail", "command", "heartbeat"};
enum channel_kind channel_named(const char *name); /* CHANNELS if there is none */
/* Whether a stored secret is a channel's, and not among the IDs in use (S119). Other secrets are never obsolete for
 * that reason: a former passphrase, for example, may be the only key to old backups. */
bool channel_secret_obsolete(const char *id, const json_t *secret, const json_t *in_use);

/* A POST /notify. */
struct notify_test {
    uint64_t id;                   /* 0 none */
    char candidate[SECRET_ID_LEN]; /* a secret to try instead of the channel's; "" none */
};

enum delivery_outcome {
    DELIVERY_ACCEPTED,
    DELIVERY_FAILED,  /* the same message may be accepted later */
    DELIVERY_REFUSED, /* the receiver has rejected this message for good */
};

struct notify_view {
    const char *name;
    bool raft_leader, removed;
    const struct alarms *alarms;
    const struct judgement *judgement;
    const json_t *changes;                /* of the primary, as in local_status */
    const struct state_procedure *window; /* window_newest() */
    uint64_t wall_us;
    json_t *reports; /* the name of each other member that is present -> its member_status.notify */
};

/* The state of one receiver. */
struct channel {
    enum channel_kind kind;
    unsigned receiver;      /* its index among those of this kind */
    char id[SECRET_ID_LEN]; /* "" off */
    /* The shared record: "CODE MEMBER" -> level, the newest failover, the newest procedure of the maintenance window,
     * and how often it has changed. */
    json_t *told;
    uint64_t told_epoch, told_window, version;
    /* Its second part: "CODE MEMBER" -> subject -> level. The subject "" has the level in `told` that these explain. */
    json_t *subjects;
    uint64_t subjects_version;
    json_t *told_alone;    /* like `told`, for this node's own loss of contact; not shared */
    json_t *owed;          /* each alarm's "began", also after its end, until this or another node delivers */
    uint64_t start_epoch;  /* of the newest change of primary when the channel was opened */
    uint64_t start_us;     /* when it was first advanced */
    uint64_t untold_ms;    /* since when this node knows of a failover or maintenance that the record lacks; 0 none */
    char node[NAME_LEN];   /* this node's name */
    uint64_t gather_ms;    /* since when events wait for a message; 0 none do */
    json_t *attempts;      /* for each waiting event, how its deliveries have ended */
    uint64_t newest_epoch; /* of the waiting failovers */
    json_t *sending;       /* the events being delivered; NULL none */
    bool subject_only;
    size_t waiting;                      /* the events that could have been sent, with those of `sending` */
    uint64_t test, sending_test, tested; /* the ID of the test that is asked for, being delivered, last tried */
    enum delivery_outcome test_outcome;
    bool failing;      /* its last attempt failed, and no other node has delivered instead */
    unsigned failures; /* in a row, without refusals */
    uint64_t accepted; /* the number of messages that the receiver has accepted */
    uint64_t retry_ms, next_ms, rate_ms;
    char error[REASON_LEN];   /* of the last failure; it quotes no secret */
    char refusal[REASON_LEN]; /* the last refusal since a test succeeded; "" none */
    uint64_t error_us;
};

/* Closes the channel, and opens it for this secret unless `id` is "". */
void channel_reset(struct channel *c, enum channel_kind kind, unsigned receiver, const char *id, const json_t *changes);
/* Call after each alarms_advance(). True: deliver c->sending, and then call channel_done(). An event has "event"
 * ("began", "ended", "partly_ended", "failover", "maintenance" or "test") and the fields of finding_json(). A heartbeat
 * has none. The caller removes the last events from c->sending if they do not fit into one message, and gets them again
 * with the next. */
bool channel_advance(struct channel *c, const struct notify_view *v);
/* Makes c->sending the message of c->test. Only a channel that is not advanced needs this. */
void channel_begin_test(struct channel *c);
/* `error` is NULL exactly if the message was accepted. */
void channel_done(struct channel *c, uint64_t now_ms, uint64_t wall_us, enum delivery_outcome outcome,
                  const char *error);
/* The part of member_status.notify for the receivers of one kind; NULL if there is none. */
json_t *channel_report(const struct channel *receivers, unsigned nr, const struct notify_view *v);
/* Why that report raises notify_failing; "" if it does not. */
const char *channel_problem(const json_t *report);

#endif
