/* Passes the agent's view of the lock, the lease and PostgreSQL to the virtual IP (vip.h), so that the address follows
 * the leader. */
#include "vip_agent.h"

#include "agent/agent_private.h"
#include "pgquorum/agent/guard.h"
#include "pgquorum/agent/postgres.h"
#include "pgquorum/config/cluster_vip.h"

#include <stdio.h>

static const json_t *cluster_setting(const struct agent *a)
{
    return json_object_get(a->dynconf.document, CLUSTER_VIP_KEY);
}

struct vip_address agent_vip(const struct agent *a)
{
    return cluster_vip_of_member(cluster_setting(a), a->config);
}

/* The address is removed with the last step of fencing, so that clients can still see their connections close. */
static uint64_t remove_ms(const struct agent *a, uint64_t until_ms)
{
    return guard_times(until_ms, agent_ttl_ms(a)).kill_ms;
}

void agent_run_vip(struct agent *a)
{
    const struct ha_view *v = &a->view;
    const struct pg_facts *pg = v->pg;
    bool up = pg->run == PG_RUN_UP && pg_position_ms(pg) != 0;
    bool standby_leader = up && pg->recovery && v->dynconf->standby_cluster != NULL;
    struct vip_address address;
    struct vip_facts facts;

    if (a->cfg.vip.ctx == NULL)
        return;
    facts = (struct vip_facts){
        .lock_known = v->raft.ready,
        .holds = agent_holds(a),
        .epoch = v->lock.epoch,
        .renewed = v->lease.counted,
        .leased = v->lease.valid,
        .remove_ms = remove_ms(a, v->lease.until_ms),
        .until_ms = v->lease.until_ms,
        /* A standby leader's lock has no pause mark, so it needs its lease for as long as its agent runs. */
        .paused = v->page.unenforced == v->lock.epoch || (standby_leader && v->dynconf->pause && v->lease.valid),
        .server_known = pg->data != PG_DATA_UNKNOWN && pg->order != PG_ORDER_LOOK,
        .serving = v->cluster.initialized && up && (!pg->recovery || standby_leader),
        .postmaster_pid = pg->pid,
        .postmaster_start = pg->start_ticks,
    };
    for (unsigned i = 0; i < v->peers_nr; i++)
        facts.peers_heard += v->peers[i].fresh;
    address = agent_vip(a);
    a->cfg.vip.update(a->cfg.vip.ctx, &address, &facts);
}

void agent_vip_leased(struct agent *a, uint64_t epoch, uint64_t until_ms)
{
    if (a->cfg.vip.ctx != NULL)
        a->cfg.vip.leased(a->cfg.vip.ctx, epoch, remove_ms(a, until_ms), until_ms);
}

bool agent_vip_release(struct agent *a)
{
    return a->cfg.vip.ctx == NULL || a->cfg.vip.release(a->cfg.vip.ctx);
}

void agent_vip_status(const struct agent *a, struct vip_status *ret)
{
    struct vip_address address = agent_vip(a);

    if (a->cfg.vip.ctx == NULL)
        return;
    a->cfg.vip.status(a->cfg.vip.ctx, ret);
    /* An address in the member's own file has been checked with that file, and may be meant for a pooler. */
    if (ret->error[0] == 0 && address.family != 0 && cluster_vip_of_site(cluster_setting(a), a->config->site) != NULL &&
        !config_listens_on_vip(a->config, &address)) {
        snprintf(ret->error, sizeof(ret->error),
                 "PostgreSQL does not listen there; set postgresql.listen to '*:PORT', reload, and restart it");
    }
}
