#include "own_reboot.h"

#include "os/job.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "reboot_unit.h"

/* For how long an answer holds. A host that is said to reboot holds up all procedures, so that must end too. */
static const uint64_t valid_ms[] = {[HOST_UNKNOWN] = 0,       [HOST_CURRENT] = 300000,      [HOST_OUTDATED] = 300000,
                                    [HOST_INSTALLING] = 5000, [HOST_REBOOTING] = REBOOT_MS, [HOST_FAILED] = 300000};

struct question {
    struct job job;
    struct own_reboot *owner;
    bool reboots;
    struct host_status answer;
};

static void publish(struct own_reboot *r, struct host_status host)
{
    r->host = host;
    if (r->agent != NULL)
        agent_publish_host_status(r->agent, &host);
}

static void ask_in_thread(struct job *job)
{
    struct question *q = (struct question *)job;

    q->answer = reboot_unit_ask(q->reboots);
}

static void answered(struct job *job)
{
    const struct question *q = (struct question *)job;

    q->owner->asking = false;
    publish(q->owner, q->answer);
    job_free(job);
}

/* The others must learn of a reboot before it can begin, or they might give another host its turn. */
static void ask(struct own_reboot *r, bool reboots, uint64_t now_ms)
{
    struct question *q = job_new(sizeof(*q), ask_in_thread);

    if (q == NULL)
        return;
    q->owner = r;
    q->reboots = reboots;
    r->asking = true;
    r->asked_ms = now_ms;
    if (reboots) {
        log_info(r->log, "rebooting this host in the maintenance window");
        publish(r, (struct host_status){.state = HOST_REBOOTING});
    }
    job_start(&q->job, r->loop, &r->open_handles, NULL, answered);
}

void own_reboot_run(struct own_reboot *r, struct agent *agent, uint64_t now_ms)
{
    bool has_expired = now_ms >= r->asked_ms + valid_ms[r->host.state];

    r->agent = agent;
    if (r->asking || (r->host.state == HOST_REBOOTING && !has_expired))
        return;
    if (!agent_host_status_wanted(agent)) {
        if (r->host.state != HOST_UNKNOWN)
            publish(r, (struct host_status){0});
    } else if (r->host.state == HOST_OUTDATED && agent_has_turn_to_reboot(agent)) {
        ask(r, true, now_ms);
    } else if (has_expired) {
        ask(r, false, now_ms);
    }
}

void own_reboot_close(struct own_reboot *r)
{
    r->agent = NULL;
}
