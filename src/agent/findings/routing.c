/* Rules about the clients' way to the primary: the virtual IP, a load balancer and PgBouncer. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <string.h>

enum { POOLER_START_MS = 30000 };

/* The leader's address is the reference, or else the first one that any member of the site has. */
static const char *site_vip(const struct judge_input *in, const char *site)
{
    const char *address = "";

    EACH_MEMBER(in, m)
    {
        if (judge_has_postgres(m) && strcmp(m->candidate.site, site) == 0 && m->shown.status->vip.address[0] != 0 &&
            (address[0] == 0 || m->shown.leader))
            address = m->shown.status->vip.address;
    }
    return address;
}

void judge_vip(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct vip_status *vip = &m->shown.status->vip;
    const char *name = m->shown.name, *address = site_vip(in, m->candidate.site);
    bool leader = m->shown.leader, configured = vip->address[0] != 0;

    if (!judge_informed(in))
        return;
    if (strcmp(vip->address, address) != 0) {
        FINDING_ADD(j, vip_differs, name, name, configured ? "the virtual IP " : "no virtual IP", vip->address, address)
            ->level = leader ? FINDING_WRONG : FINDING_RISK;
    }
    if (vip->error[0] != 0) {
        FINDING_ADD(j, vip_failing, name, vip->address, name, vip->error)->level =
            leader || vip->held ? FINDING_WRONG : FINDING_RISK;
    } else if (configured && leader != vip->held && (vip->held || in->leader_ready)) {
        FINDING_ADD(j, vip_misplaced, name, vip->address, vip->held ? "on" : "not on", name,
                    leader ? "leads" : "does not lead")
            ->grace_ms = GRACE_MOMENT_MS;
    } else if (vip->held) {
        judgement_pass(j, NULL, "the virtual IP %s is on %s (%s)", vip->address, name, vip->interface);
    }
    if (vip->conflict[0] != 0)
        FINDING_ADD(j, vip_conflict, name, vip->conflict, vip->address);
}

/* A load balancer drops a member whose REST port does not answer, although its PostgreSQL runs. */
void judge_own_api_ports(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    uint32_t limit_ms = v->dynconf->alarm_api_after_ms;

    EACH_MEMBER(in, m)
    {
        const struct api_port *port = FIND_NAMED(in->local->api_ports, MEMBERS_MAX, m->shown.name);
        bool fails = port != NULL && limit_ms != 0 && port->failing_ms >= limit_ms;

        if (fails && judge_present(m) && m->shown.record != NULL)
            FINDING_ADD(j, api_unreachable, port->name, port->name, m->shown.record->api_url, v->name);
    }
}

static void judge_member_poolers(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    uint32_t limit_s = in->forecast->view.dynconf->alarm_full_after_ms / 1000;
    const char *name = m->shown.name;
    json_auto_t *report = json_from_text(m->shown.status->pgbouncer);
    const json_t *poolers = json_object_get(report, "poolers");

    EACH_ITEM(poolers, pooler) {
        const char *address = member_text(pooler, "address"), *state = member_text(pooler, "state");
        /* A managed PgBouncer can start only after its agent has written its files. */
        uint32_t grace_ms = member_flag(pooler, "awaited") ? POOLER_START_MS : 0;
        unsigned first = j->nr;

        if (member_count(pooler, "inexact_rule") != 0)
            FINDING_ADD(j, pgbouncer_rule_inexact, name, name, (unsigned)member_count(pooler, "inexact_rule"));
        if (member_flag(pooler, "shares_state"))
            FINDING_ADD(j, pgbouncer_shares_state, name, name, address);
        if (member_text(pooler, "error")[0] != 0)
            FINDING_ADD(j, pgbouncer_failing, name, name, address, member_text(pooler, "error"))->grace_ms = grace_ms;
        else if (strcmp(state, "paused_by_operator") == 0)
            FINDING_ADD(j, pgbouncer_paused_by_operator, name, name, address);
        else if (strcmp(state, "active") != 0)
            FINDING_ADD(j, pgbouncer_paused, name, name, address)->grace_ms = GRACE_MOMENT_MS;
        else if (limit_s != 0 && member_count(pooler, "waiting_seconds") >= limit_s)
            FINDING_ADD(j, pgbouncer_pool_full, name, name, address, (unsigned)member_count(pooler, "waiting_seconds"));
        else
            judgement_pass(j, name, "%s: PgBouncer at %s is active", name, address);
        for (unsigned i = first; i < j->nr; i++)
            finding_about(&j->list[i], "%s", address);
    }
}

/* A witness may drive a pooler too. */
void judge_pgbouncer(struct judgement *j, const struct judge_input *in)
{
    EACH_MEMBER(in, m)
    {
        if (judge_present(m))
            judge_member_poolers(j, in, m);
    }
}
