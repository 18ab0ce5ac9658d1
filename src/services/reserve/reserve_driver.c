#include "reserve_driver.h"

#include "os/fs.h"
#include "os/job.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/reserve.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/log.h"
#include "pgquorum/raft/dcs.h"

#include <assert.h>
#include <stdio.h>

enum {
    CLOSING_MS = 200,
    INCOMPLETE_MS = 2000,
    COMPLETE_MS = 60000,
};

struct files_task {
    struct job job;
    struct reserve_driver *driver;
    struct reserve_machine machine; /* when it began */
    char data_dir[PG_PATH_LEN], raft_dir[PG_PATH_LEN];
    enum reserve_action action;
    uint64_t setting, loan, began_ms;
    struct reserve_status result;
};

static void handle_files(struct job *job)
{
    struct files_task *f = (struct files_task *)job;
    bool released = f->machine.phase == RESERVE_CLOSING || f->machine.phase == RESERVE_RELEASED;

    /* Apart from a loan, the reserve shrinks only after the operator has released it (S125). */
    assert(released || (f->action != RESERVE_TRICKLE && f->action != RESERVE_FREE));
    if (f->action == RESERVE_LEND)
        reserve_files_lend(f->data_dir, f->raft_dir, f->loan, f->setting, &f->result);
    else
        reserve_files_run(f->data_dir, f->raft_dir, f->action, f->setting, &f->result);
    reserve_mark(f->raft_dir, released, &f->result);
}

static uint64_t interval_ms(const struct reserve_status *status)
{
    if (status->phase == RESERVE_CLOSING)
        return CLOSING_MS;
    return status->phase == RESERVE_KEPT && status->fits ? COMPLETE_MS : INCOMPLETE_MS;
}

/* Publishes a phase only once its files are resized, so that "released" means that the space is free. */
static void files_handled(struct job *job)
{
    struct files_task *f = (struct files_task *)job;
    struct reserve_driver *d = f->driver;

    if (f->machine.phase == d->machine.phase && f->machine.since_ms == d->machine.since_ms) {
        d->machine.files_done = true;
        f->result.phase = d->machine.phase;
        f->result.unguarded = d->machine.phase == RESERVE_RELEASED && d->gate == GATE_UNKNOWN;
        d->due_ms = f->began_ms + interval_ms(&f->result);
        agent_publish_reserve(d->gatekeeper.agent, &f->result);
    }
    job_free(job);
}

static enum reserve_action wanted_action(const struct reserve_driver *d)
{
    struct agent *agent = d->gatekeeper.agent;

    if (d->machine.phase == RESERVE_CLOSING)
        return RESERVE_TRICKLE;
    if (agent_facts(agent)->order == PG_ORDER_CLONE && agent_facts(agent)->disk_full && d->machine.files_done)
        return RESERVE_SPEND;
    if (d->machine.phase == RESERVE_RELEASED)
        return RESERVE_FREE;
    if (agent_facts(agent)->reserve_loan != 0 && agent_dynconf(agent)->disk_reserve != 0) /* Raft may be full too */
        return RESERVE_LEND;
    /* A base backup or a recovery needs the room first. Until the Raft log is read, the setting may seem to be 0. */
    if (agent_facts(agent)->run != PG_RUN_UP || !dcs_caught_up(agent_dcs(agent)))
        return RESERVE_MEASURE;
    return RESERVE_FILL;
}

static void run_files(struct reserve_driver *d, uint64_t now_ms)
{
    const struct config *config = agent_config(d->gatekeeper.agent);
    uint64_t setting = agent_dynconf(d->gatekeeper.agent)->disk_reserve;
    enum reserve_action action = wanted_action(d);
    bool changed = !d->machine.files_done || action != d->action || setting != d->setting;
    struct files_task *f;

    if (d->tasks > 0 || (!changed && now_ms < d->due_ms))
        return;
    f = job_new(sizeof(*f), handle_files);
    if (f == NULL)
        return;
    f->driver = d;
    f->machine = d->machine;
    f->action = d->action = action;
    f->setting = d->setting = setting;
    f->loan = agent_facts(d->gatekeeper.agent)->reserve_loan;
    f->began_ms = now_ms;
    snprintf(f->data_dir, sizeof(f->data_dir), "%s", config->postgresql.data_dir);
    snprintf(f->raft_dir, sizeof(f->raft_dir), "%s", config->raft.data_dir);
    job_start(&f->job, d->gatekeeper.loop, &d->tasks, NULL, files_handled);
}

static const struct member_status *other_leader(const struct agent *agent)
{
    struct agent_member members[MEMBERS_MAX];
    unsigned n = agent_members(agent, members, MEMBERS_MAX);
    const struct agent_member *leader = FIRST_OF(members, n, m, m->leader && !m->self && !m->absent);

    return leader != NULL ? leader->status : NULL;
}

static void run_gate(struct reserve_driver *d, uint64_t now_ms)
{
    const struct member_status *leader = other_leader(d->gatekeeper.agent);
    enum reserve_phase before = d->machine.phase;

    reserve_follow(&d->machine, leader, now_ms);
    d->gatekeeper.has_primary = leader != NULL && leader->state == PG_RUNNING;
    gatekeeper_want(&d->gatekeeper, reserve_keeps_out(&d->machine));
    d->gate = gatekeeper_run(&d->gatekeeper, now_ms);
    reserve_advance(&d->machine, d->gate, now_ms);
    if (d->machine.phase == RESERVE_RELEASED && before != RESERVE_RELEASED)
        log_warning(d->log, "releasing the disks' reserve; applications are kept out until `pgquorum reserve admit`");
    if (d->machine.phase == RESERVE_KEPT) {
        log_info(d->log, "applications are admitted again");
        gatekeeper_disconnect(&d->gatekeeper);
    }
}

void reserve_driver_run(struct reserve_driver *d, uint64_t now_ms)
{
    if (d->gatekeeper.pg == NULL)
        return;
    if (d->machine.phase != RESERVE_KEPT)
        run_gate(d, now_ms);
    run_files(d, now_ms);
}

void reserve_driver_open(struct reserve_driver *d, uint64_t now_ms)
{
    if (d->gatekeeper.pg != NULL && reserve_is_marked(agent_config(d->gatekeeper.agent)->raft.data_dir))
        reserve_request(&d->machine, true, now_ms);
}
