/* Logs the start and end of each finding, and sends notifications. notify.h decides what each channel sends and when;
 * this module looks up the destinations and starts the deliveries. */
#ifndef PGQUORUM_NOTIFIER_H
#define PGQUORUM_NOTIFIER_H

#include "delivery.h"
#include "services/secrets/secret_store.h"

/* The receivers of one secret. They take turns, because mail servers limit a client's connections. */
struct destination {
    struct delivery delivery; /* must be the first field */
    json_t *secret;           /* its content; NULL while this member lacks it */
    struct channel *receivers;
    unsigned nr, turn; /* nr 0: off */
};

struct notifier {
    uv_loop_t *loop;
    const struct port_clock *clock;
    const struct secret_store *secrets; /* also for its agent and log */
    struct alarms alarms;
    struct destination configured[CHANNELS];
    struct destination candidates[CHANNELS]; /* these get only a test, before they replace the configured ones */
    json_t *section;                         /* `notify` of the dynamic configuration */
    uint64_t config_version;
    uint64_t noticed_version; /* of the configuration, at the last notifier_has_news() */
    bool test_ended;          /* since the last run; the next publishes the outcome for `pgquorum notify` */
};

/* Whether the next run must not wait for the regular judgement. A channel reports only the changes of primary that
 * follow its opening, so a new one must open at once. */
bool notifier_has_news(struct notifier *n);
/* Set the first three fields. Call with each regular judgement, and for each channel its new test, if any. */
void notifier_run(struct notifier *n, const struct judge_input *in, const struct judgement *j,
                  const struct notify_test *tests);
/* Kills what is being delivered. The struct must outlive the loop. */
void notifier_close(struct notifier *n);

#endif
