/* Logs the start and end of each finding, and drives the channels of notify.h. */
#ifndef PGQUORUM_NOTIFIER_H
#define PGQUORUM_NOTIFIER_H

#include "delivery.h"
#include "secret_store.h"

struct notifier {
    uv_loop_t *loop;
    const struct port_clock *clock;
    const struct secret_store *secrets; /* also for its agent and log */
    struct alarms alarms;
    struct delivery deliveries[CHANNELS];
    json_t *section; /* `notify` of the dynamic configuration */
    uint64_t config_version;
};

/* Set the first three fields. Call with each regular judgement, and for each channel the ID of a new test, or 0. */
void notifier_run(struct notifier *n, const struct judge_input *in, const struct judgement *j,
                  const uint64_t *tests);
/* Kills what is being delivered. The struct must outlive the loop. */
void notifier_close(struct notifier *n);

#endif
