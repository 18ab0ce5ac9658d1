/* Rules about the contact between the nodes: refusals, the majority, absent members and the voters. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/other_side.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/release.h"
#include "pgquorum/raft/peer.h"
#include "pgquorum/raft/votes.h"

#include <stdio.h>
#include <string.h>

static struct finding *add_refusal(struct judgement *j, const char *name, const char *cause, enum text_code code,
                                   bool stale)
{
    const char *advice = "the network is not the cause: follow the message, on that host";

    if (stale) {
        advice = "stop pgquorum on that host. If another member is the primary, run `pgquorum raft reseed` on the "
                 "stopped host; if the others have no majority, run `pgquorum takeover` on one of them. Then start it";
    } else if (code == CODE_SECRET_REFUSED) {
        advice = "run `pgquorum list` there: if it is a primary after a takeover, stop this side. Otherwise give it "
                 "the same raft.password and scope as the other members, and reload it";
    }
    return FINDING_ADD(j, member_refused, name, name, cause, advice);
}

/* Returns why the cluster refuses this node. Returns NULL if there is no refusal, or if the fault is more likely the
 * refusing peer's. A peer's refusal also sets `code`. */
static const char *own_refusal(const struct judge_input *in, enum text_code *code)
{
    static const char others_too_old[] =
        "other members run a pgquorum older than " PREVIOUS_RELEASE ". " RELEASE_WAYS_UP;
    const struct forecast *f = in->forecast;
    const char *cause = NULL;
    unsigned refusing = 0;

    if (f->view.raft.superseded)
        return f->waiting;
    if (f->view.raft.dispute.standing == STANDING_SELF_STALE)
        return f->view.raft.dispute.text;
    if (f->view.other_side.phase == OTHER_SIDE_GAVE_WAY)
        return f->view.other_side.cause;
    if (judge_informed(in))
        return NULL;
    for (unsigned i = 0; i < in->peers_nr; i++) {
        if (peer_is_refused(in->peers[i].info) && in->peers[i].info->dispute.standing != STANDING_PEER_STALE) {
            cause = in->peers[i].info->too_old ? others_too_old : in->peers[i].info->refusal;
            *code = in->peers[i].info->refusal_code;
            refusing++;
        }
    }
    return in->removed || refusing >= f->voters_needed || refusing == in->peers_nr ? cause : NULL;
}

static void add_no_majority(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    bool elects = forecast_awaits_raft_leader(in->forecast);
    const char *advice = elects ? "wait a few seconds for its election. If this lasts, check the network between "
                                  "all of them, and their logs"
                                : "start the missing voters, or repair the network between them: they may have newer "
                                  "commits. Only if they are lost, run `pgquorum takeover`";

    FINDING_ADD(j, no_majority, v->name, in->leader_text, advice)->grace_ms =
        elects || v->raft.unmet ? GRACE_MOMENT_MS : 0;
}

void judge_contact(struct judgement *j, const struct judge_input *in)
{
    const struct forecast *f = in->forecast;
    enum text_code code = CODE_NONE;
    const char *name = f->view.name, *refusal = own_refusal(in, &code);
    bool stale = f->view.raft.dispute.standing == STANDING_SELF_STALE;

    if (f->view.other_side.phase == OTHER_SIDE_REFUSED && !stale) {
        FINDING_ADD(j, start_refused, name, name, f->view.other_side.cause, name);
    } else if (refusal != NULL) {
        add_refusal(j, name, refusal, code, stale);
    } else if (f->waiting[0] != 0) {
        FINDING_ADD(j, no_cluster, name, name, f->waiting)->grace_ms = GRACE_MOMENT_MS;
    } else if (!f->view.raft.quorum) {
        add_no_majority(j, in);
    } else if (!judge_informed(in)) {
        FINDING_ADD(j, catching_up, name, name);
    }
}

/* Whether the owner has probably replaced the absent member, because two other hosts run as a pair without it. */
static bool seems_replaced(const struct judge_input *in, const struct forecast_member *absent)
{
    unsigned present = 0;

    EACH_MEMBER(in, m)
    {
        present += judge_present(m) && !m->candidate.away;
    }
    return in->forecast->pair && present >= 2 && !absent->candidate.away;
}

/* `dsn` lists the hosts in the order of their names, and a driver tries each until it has found the primary. */
static bool delays_logins(const struct judge_input *in, const struct forecast_member *absent)
{
    EACH_MEMBER(in, m)
    {
        if (m->shown.leader)
            return absent->shown.host[0] != 0 && strcmp(absent->shown.name, m->shown.name) < 0;
    }
    return false;
}

static bool primary_holds_vip(const struct judge_input *in)
{
    EACH_MEMBER(in, m)
    {
        if (m->shown.leader)
            return m->shown.status != NULL && m->shown.status->vip.held;
    }
    return false;
}

#define PUT_IT_LAST "; until then, put it last in the clients' lists of hosts, or connect "

static void add_unreachable(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    const char *name = m->shown.name;
    bool stopped = s != NULL && (s->obstacles & OBSTACLE_BIT(OBSTACLE_STOPPING)) != 0;
    bool replaced = seems_replaced(in, m);
    const char *cost = "", *way_out = "";
    struct finding *f;

    if (delays_logins(in, m)) {
        cost = "; while its host is off, a client that lists it first waits 2 s at each login";
        way_out = primary_holds_vip(in) ? PUT_IT_LAST "to the virtual IP"
                                        : PUT_IT_LAST "through HAProxy (`pgquorum dsn -f haproxy`)";
    }
    f = FINDING_ADD(j, member_unreachable, name, name, stopped ? ": its agent was stopped" : "", cost, way_out,
                    replaced ? "; if it is lost for good: pgquorum remove " : "", replaced ? name : "");
    f->grace_ms = GRACE_MOMENT_MS;
}

/* Whether the primary's check of the managed backups finds no WAL missing. It archives what it has received. */
static bool archive_is_whole(const struct judge_input *in)
{
    const struct forecast_member *holder = forecast_holder(in->forecast);
    bool reports = holder != NULL && judge_present(holder);
    json_auto_t *report = reports ? json_from_text(holder->shown.status->repository) : NULL;
    struct repository_report seen = repository_report_of(report);

    return seen.gaps != NULL && json_array_size(seen.gaps) == 0 && seen.unprotected[0] == '\0' && seen.error[0] == '\0';
}

/* Whether the member is refused for its release, or is absent and would be refused if it returned unchanged. */
static bool is_too_old(const struct judge_input *in, const struct forecast_member *m)
{
    if (m->shown.refusal != NULL)
        return m->shown.too_old;
    return !judge_present(m) && judge_informed(in) && m->shown.record != NULL &&
           release_is_too_old(m->shown.record->version);
}

void judge_releases(struct judgement *j, const struct judge_input *in)
{
    EACH_MEMBER(in, m)
    {
        char what[2 * NAME_LEN] = "runs a pgquorum older than " PREVIOUS_RELEASE;

        if (!is_too_old(in, m))
            continue;
        if (!m->shown.too_old)
            snprintf(what, sizeof(what), "is unreachable, and last ran pgquorum %s", m->shown.record->version);
        FINDING_ADD(j, member_too_old, m->shown.name, m->shown.name, what, RELEASE_WAYS_UP)->grace_ms = GRACE_MOMENT_MS;
    }
}

/* A node without a majority cannot tell whether a member is down or only out of its own reach. */
void judge_absent_members(struct judgement *j, const struct judge_input *in)
{
    if (own_refusal(in, &(enum text_code){0}) != NULL || other_side_objects(&in->forecast->view.other_side))
        return;
    EACH_MEMBER(in, m)
    {
        const struct member_status *s = m->shown.status;
        const char *name = m->shown.name;
        bool stale = m->candidate.standing == STANDING_PEER_STALE;

        if (judge_present(m))
            continue;
        if (m->shown.refusal != NULL && !is_too_old(in, m))
            add_refusal(j, name, m->shown.refusal, m->shown.refusal_code, stale)->grace_ms = GRACE_MOMENT_MS;
        else if (judge_informed(in) && !is_too_old(in, m))
            add_unreachable(j, in, m);
        if (s != NULL && s->archive.pending_files + s->archive.kept_files > 0 && !archive_is_whole(in))
            FINDING_ADD(j, archive_gap, name, name, s->archive.pending_files + s->archive.kept_files);
    }
}

static const char *two_hosts_advice(const struct forecast *f)
{
    if (f->members_nr != 2 || f->members[0].candidate.witness || f->members[1].candidate.witness)
        return "";
    if (f->view.dynconf->vote_follows_primary)
        return ". " TEXT_TWO_HOSTS;
    return ". " TEXT_TWO_HOSTS ". To let either host stop as a standby, run `pgquorum edit-config -s "
           "vote_follows_primary=true`";
}

void judge_voters(struct judgement *j, const struct judge_input *in)
{
    const struct forecast *f = in->forecast;
    bool moving = f->votes_moving || f->view.cluster.destination[0] != 0;

    if (f->voters < 3) {
        FINDING_ADD(j, too_few_voters, NULL, f->voters,
                    f->view.cluster.site_mode == SITES_STANDBY ? " in the primary's site or in a third place" : "",
                    two_hosts_advice(f));
    } else if (f->voters_reachable <= f->voters_needed) {
        FINDING_ADD(j, no_spare_voter, NULL, f->voters_reachable, f->voters, f->missing);
    } else {
        judgement_pass(j, NULL, "%u of %u voters answer, %u are needed", f->voters_reachable, f->voters,
                       f->voters_needed);
    }
    if (f->voters > 3 && f->voters % 2 == 0 && !moving)
        FINDING_ADD(j, even_voters, NULL, f->voters, f->voters - 1);
    EACH_MEMBER(in, m)
    {
        if (judge_present(m) && m->shown.status->raft_full)
            FINDING_ADD(j, raft_disk_full, m->shown.name, m->shown.name);
    }
}

/* Reports a host that connects with outdated credentials, and so cannot prove its name. A member with a wrong secret
 * has its own finding. Without a takeover or recovery this is only a risk, because a removed host has no majority
 * unless it was also reverted to a snapshot. */
static void judge_outdated_caller(struct judgement *j, const struct judge_input *in)
{
    const char *host = in->local->outdated_caller;

    if (host == NULL || host[0] == 0 || ANY_OF(in->peers, in->peers_nr, peer, peer_is_refused(peer->info)))
        return;
    if (in->state->cluster.generation > 1)
        FINDING_ADD(j, outdated_caller, NULL, host);
    else if (in->state->removed_nr > 0)
        FINDING_ADD(j, outdated_caller, NULL, host)->level = FINDING_RISK;
}

void judge_own_stranger(struct judgement *j, const struct judge_input *in)
{
    const struct peer_info *stranger = in->stranger;

    if (!judge_informed(in))
        return;
    judge_outdated_caller(j, in);
    if (stranger != NULL)
        FINDING_ADD(j, stranger_refused, stranger->name, stranger->name, stranger->address, stranger->refusal);
}
