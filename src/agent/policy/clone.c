/* When and from where this node gets a new data directory. */

#include "agent/policy/plan.h"
#include "decide_private.h"
#include "pgquorum/agent/policy/upstream.h"
#include "pgquorum/agent/policy/view.h"

bool clone_needs_operator(const struct ha_view *v)
{
    return v->last.old_data_kept && v->last.clone_failed_ms >= v->reinit.lsn_ms &&
           replace_gate(v, NULL).keep.until_copied && !v->asked.heal;
}

void decide_restore(const struct ha_view *v, struct ha_plan *plan)
{
    if (ha_clone_backs_off(v)) {
        say(plan, REASON_restore_failed);
        return;
    }
    plan->role = HA_CLONE;
    plan->may_replace = true;
    plan->keep = replace_gate(v, NULL).keep;
    plan->upstream.remote = v->dynconf->standby_cluster != NULL; /* a standby cluster has its own replica methods */
    plan->from_leader = v->asked.from_leader;                    /* the attempt then fails, and restores no backup */
    say(plan, REASON_restoring);
}

void decide_clone(const struct ha_view *v, struct ha_plan *plan, const struct ha_peer *leader, bool may_replace)
{
    const struct ha_peer *from;

    if (leader == NULL || !(leader->primary || leader->standby_leader) || !leader->fresh ||
        leader->address.host[0] == 0) {
        say(plan, REASON_waiting_for_leader);
        return;
    }
    if (clone_needs_operator(v)) {
        say(plan, REASON_old_data_kept, v->name, v->last.clone_error);
        return;
    }
    if (ha_clone_backs_off(v)) {
        say(plan, REASON_clone_failed, v->last.clone_error[0] != 0 ? v->last.clone_error : DETAIL_see_log,
            leader->name);
        return;
    }
    if (ha_members_unread(v)) {
        wake_at(plan, v->now_ms + 100);
        say(plan, REASON_waiting_for_member_list);
        return;
    }
    if (v->local.lacks_roots) {
        wake_at(plan, v->now_ms + 100);
        say(plan, REASON_waiting_for_roots);
        return;
    }
    if (ha_clone_awaited(v) != NULL) {
        wake_at(plan, v->now_ms + 100);
        say(plan, REASON_waiting_for_clone_source, ha_clone_awaited(v)->name);
        return;
    }
    from = ha_clone_source(v, leader);
    if (from == NULL) {
        say(plan, REASON_leaving_synchronous_set, leader->name);
        return;
    }
    if (!decide_replace(v, plan, HA_CLONE, from))
        return;
    plan->upstream.remote = leader == &v->remote;
    /* Another method may restore an older backup, with which a standby of the synchronous set would vote or be promoted
     * although it lacks commits (S13). */
    plan->from_leader = v->asked.from_leader || (ha_must_prove_writes(v) && !plan->upstream.remote);
    plan->may_replace = may_replace;
    say(plan, REASON_cloning, from == leader ? "leader" : "replica", from->name);
}
