/* Moves the primary to another site without loss (S83).
 *
 *   "" ──► synchronize ──► switch ──► votes ──► succeeded
 *
 * The first step only checks. During the others, the members of all sites may lead and commits wait for two sites
 * (synchronous.c), also with synchronous_mode off, so a lost host or link leads to a failover without loss. Nothing is
 * stored, so an end needs no clean-up. */

#include "kind.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/json_struct.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/sites.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_procedures.h"

#include <stdio.h>
#include <string.h>

enum { RECONNECT_MS = 3000 }; /* a standby may just be changing its relay */

static bool in_site(const struct procedure_call *c, const char *member)
{
    return same_text(site_of(c->view->state, member), c->given.site.site);
}

const char *site_switchover_refusal(const struct state *s, json_t *arguments)
{
    struct site_arguments given = site_arguments_of(arguments);
    bool known = false;

    if (!json_struct_fit(site_arguments_keys(), 1, arguments))
        return "expected {\"site\": NAME}, and optionally \"candidate\": NAME";
    for (const struct state_member *m = s->members; m < s->members + s->members_nr; m++)
        known = known || (m->role != MEMBER_WITNESS && m->site[0] != '\0' && same_text(m->site, given.site));
    if (!known)
        return "no database host is in that site; see `pgquorum list`";
    if (same_text(sites_home(s), given.site))
        return "the primary is already in that site";
    if (given.candidate[0] != '\0' && !same_text(site_of(s, given.candidate), given.site))
        return "the candidate is not a member in that site";
    return NULL;
}

void site_switchover_destination(const struct state *s, char ret_site[NAME_LEN], char ret_candidate[NAME_LEN])
{
    const struct state_procedure *p = state_running_procedure(&s->procedures);
    bool moving = p != NULL && same_text(p->kind, PROCEDURE_SITE_SWITCHOVER) && p->step[0] != '\0';
    json_auto_t *arguments = moving ? json_from_text(p->arguments) : NULL;
    struct site_arguments given = site_arguments_of(arguments);

    snprintf(ret_site, NAME_LEN, "%s", given.site);
    snprintf(ret_candidate, NAME_LEN, "%s", given.candidate);
}

/* Whether the primary's agent has no connection to this member. The agents notice a lost link at once, but a WAL
 * receiver only after wal_receiver_timeout. */
static bool lacks_link(const struct procedure_member *primary, const char *member)
{
    char unlinked[sizeof(primary->status->unlinked) + 3], item[NAME_LEN + 3];

    snprintf(unlinked, sizeof(unlinked), ", %s,", primary->status->unlinked);
    snprintf(item, sizeof(item), ", %.*s,", NAME_LEN - 1, member);
    return strstr(unlinked, item) != NULL;
}

static bool has_candidate(const struct procedure_call *c, const struct procedure_member *primary)
{
    const char *named = c->given.site.candidate;

    EACH_MEMBER(c, m)
    {
        if (in_site(c, m->name) && (named[0] == '\0' || same_text(m->name, named)) && m->status != NULL &&
            m->may_lead && m->status->streaming && !m->status->nosync && !lacks_link(primary, m->name))
            return true;
    }
    return false;
}

static bool fail(struct procedure_call *c, const char *why)
{
    procedure_say(c, "Failed: %s. The primary is %s", why, c->view->state->lock.holder);
    return procedure_end(c, PROCEDURE_FAILED, "");
}

static void prepare(struct procedure_call *c, const struct procedure_member *primary)
{
    bool own_names = primary->status->own_sync_names; /* the next step would replace them */
    const char *lack = own_names ? "synchronous_standby_names is set by hand; use synchronous_mode instead"
                                 : "the site is unreachable, or no standby there streams and may become the primary";

    c->failing = own_names || !has_candidate(c, primary);
    if (c->failing && c->at == FIRST_STEP && c->waited_ms > RECONNECT_MS) {
        fail(c, lack);
    } else if (c->failing) {
        procedure_wait(c, NULL, lack);
    } else if (c->at == FIRST_STEP) {
        procedure_say(c, "Waiting for a standby in site %s to catch up", c->given.site.site);
        procedure_go(c, SITE_SYNCHRONIZE, primary->name);
    } else if (c->view->site_successor == NULL || !c->view->state->sync.active) {
        procedure_wait(c, NULL, "no standby in the site can take over yet; see `pgquorum explain`");
    } else if (procedure_settled(c)) {
        procedure_say(c, "Switching over to %s", c->view->site_successor);
        procedure_go(c, SITE_SWITCH, primary->name);
    }
}

static void await_votes(struct procedure_call *c, const struct procedure_member *primary)
{
    if (c->at != SITE_VOTES) {
        procedure_say(c, "Member %s in site %s is the primary", primary->name, c->given.site.site);
        procedure_go(c, SITE_VOTES, primary->name);
    } else if (c->view->votes_moving) {
        procedure_wait(c, NULL, "the votes have not followed the primary");
    } else {
        procedure_say(c, "Successfully switched over to site %s", c->given.site.site);
        procedure_end(c, PROCEDURE_SUCCEEDED, "");
    }
}

void site_switchover_next(struct procedure_call *c)
{
    const struct procedure_member *primary = procedure_primary(c->view);

    if (!c->view->request_due && procedure_canceled(c))
        return;
    if (primary == NULL || c->view->request_due) {
        c->failing = c->at == FIRST_STEP;
        procedure_wait(c, NULL, "it has no primary, or is changing it");
    } else if (in_site(c, primary->name)) {
        await_votes(c, primary);
    } else if (c->at == SITE_VOTES || (c->at != FIRST_STEP && !c->turn.leader)) {
        fail(c, "a member of another site has taken over");
    } else if (c->at == SITE_SWITCH) {
        c->failing = c->view->site_successor == NULL;
        procedure_hand_over(c, c->view->site_successor, "no standby in the site takes over from it");
    } else {
        prepare(c, primary);
    }
    /* Only the leader is asked to hand over, and only to a member of the chosen site (S83). */
    INVARIANT(c, c->step->task == TASK_NONE || (c->turn.leader && in_site(c, c->step->candidate)));
}
