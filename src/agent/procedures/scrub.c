/* The scrub procedure has one member at a time verify the checksums of its pages. It then heals a damaged member: a
 * primary hands over to a clean standby, and a standby is recreated from a clean primary. A primary with unlogged
 * tables stays, since only the operator may give up their rows (S337).
 *
 *   "" (choose) ──► read ──────────────────► ""
 *               ├─► hand_over ─────────────► ""   a damaged primary, once
 *               └─► recreate ──► catch_up ──► ""   a damaged standby, which is then read again
 *
 * What a member's scrub has found is in its status (damage.h). The record only says whose scrub is fresh. */

#include "kind.h"

#include "pgquorum/agent/policy/comparison.h"
#include "pgquorum/agent/policy/eligibility.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/json_struct.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/second_copy.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/status.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum {
    MEMBER_MS = 60000, /* for a member that reboots, and for a successor */
    CLONE_IDLE_MS = 3600000,
    /* A scheduled scrub waits this long after any procedure, whose command may still be reading an error from a
     * member's last job. */
    LINGER_S = 5,
    REST_S = 600, /* between the runs that nobody has asked for, so that other work gets its turn */
    RETRY_S = 6 * 3600
}; /* before a healing that was not possible is tried again */

const char *scrub_refusal(const struct state *s, json_t *arguments)
{
    (void)s;
    return json_struct_fit(scrub_arguments_keys(), 0, arguments) ? NULL : "expected {\"fast\": BOOLEAN}";
}

/* ---- what is known ---- */

static bool confirmed(const struct procedure_member *m)
{
    return m->status != NULL &&
           (m->status->damage.state == DAMAGE_CONFIRMED || m->status->damage.state == DAMAGE_RETURNED);
}

static bool awaits_verdict(const struct procedure_member *m)
{
    return m->status->damage.state == DAMAGE_SUSPECTED || m->status->damage.state == DAMAGE_REPLACED;
}

static bool lacks_pages(const struct procedure_member *m)
{
    return member_status_completeness(m->status) == DATA_INCOMPLETE;
}

/* Whether the scrub with this result could not compare its member with `other`. */
static bool left_out(const json_t *result, const struct procedure_member *other)
{
    struct comparison comparison = comparison_of(scrub_result_of(result).comparison);

    return comparison_left_out(&comparison, other->name);
}

/* Returns the member's result in this procedure: JSON false if the member was given up, JSON null if its job has
 * failed, and NULL before its turn. */
static const json_t *outcome(const struct procedure_call *c, const struct procedure_member *m)
{
    return json_object_get(c->scrub.read, m->name);
}

/* A member that loses its Raft directory, or whose host is replaced, shows no damage because it knows of none. Its
 * result then no longer counts. A record that a release before 0.5.0 has stored has no time. */
static bool remembers_its_scrub(const struct procedure_call *c, const struct procedure_member *m)
{
    uint64_t ended_us = scrub_result_of(outcome(c, m)).ended_us;

    return ended_us == 0 || ended_us == m->status->damage.scrubbed_us;
}

/* Whether this procedure has scrubbed the member and found it intact, and no damage has appeared since. */
static bool just_clean(const struct procedure_call *c, const struct procedure_member *m)
{
    if (m == NULL || m->status == NULL || lacks_pages(m) || !remembers_its_scrub(c, m))
        return false;
    return json_is_object(outcome(c, m)) && member_runs(m) && m->status->damage.state == DAMAGE_NONE;
}

static bool just_damaged(const struct procedure_call *c, const struct procedure_member *m)
{
    return scrub_result_of(outcome(c, m)).pages != 0;
}

/* Whether the primary has every commit of this standby, so that recreating the standby loses none (S75). */
static bool follows(const struct procedure_member *m, const struct procedure_member *primary)
{
    uint32_t apart = OBSTACLE_BIT(OBSTACLE_DIVERGED) | OBSTACLE_BIT(OBSTACLE_UNCOMPARED);

    return member_runs(m) && m->status->role == ROLE_REPLICA && m->status->timeline == primary->status->timeline &&
           (m->status->obstacles & apart) == 0 && m->status->known_lsn == 0 &&
           (m->status->streaming || member_status_lsn(m->status) <= primary->status->flush_lsn);
}

static bool commits_would_wait(const struct procedure_view *v, const struct procedure_member *primary,
                               const struct procedure_member *without)
{
    EACH_OF(v->members, v->members_nr, m) {
        if (m != without && member_runs(m) && m->status->streaming && !m->status->nosync &&
            m->status->sync_priority > 0)
            return primary->status->own_sync_names; /* which may name any number of standbys */
    }
    if (primary->status->own_sync_names)
        return true;
    if (commits_may_go_alone(v->state, v->dynconf, primary->name, ""))
        return false;
    return v->dynconf->sync_strict || without->status->streaming; /* or they wait already */
}

/* Why nothing may be healed now; NULL if it may (S74). */
static const char *barred(const struct procedure_view *v)
{
    if (!v->dynconf->auto_heal)
        return "auto_heal is off";
    return v->pause ? "maintenance mode is on" : procedure_conflict(v->state, HEALING, NO_REQUEST, false);
}

/* Why this damaged standby cannot be recreated, whatever a scrub of the others finds; NULL if it may be. */
static const char *standby_obstacle(const struct procedure_view *v, const struct procedure_member *primary,
                                    const struct procedure_member *m)
{
    if (m->status->damage.state == DAMAGE_RETURNED)
        return "its damage has returned, so its disk is probably failing";
    if (v->dynconf->auto_reinit_per_day == 0 ||
        (m->status->reinits_spent && v->dynconf->sync_mode != SYNC_OFF)) /* it would leave the set for nothing */
        return "auto_reinit_per_day allows it no base backup now";
    if (m->status->replay_delayed || m->status->replay_paused)
        return "its replay is delayed or paused";
    if (commits_would_wait(v, primary, m))
        return "commits would wait for it meanwhile";
    return NULL;
}

/* Why this damaged member cannot be healed, even if another one is clean; NULL if it may be. `read` has the results of
 * the members' scrubs. */
static const char *lasting_obstacle(const struct procedure_view *v, const json_t *read,
                                    const struct procedure_member *m)
{
    const struct procedure_member *primary = procedure_primary(v);
    const char *why = barred(v);

    if (why != NULL || primary == NULL)
        return why != NULL ? why : "there is no primary";
    if (m == primary && m->status->unlogged == UNLOGGED_SOME)
        return "a switchover would empty its unlogged tables; save their rows, and run `pgquorum switchover`";
    if (m == primary || m->status == NULL)
        return NULL;
    why = standby_obstacle(v, primary, m);
    if (why == NULL)
        why = scrub_result_of(json_object_get(read, m->name)).obstacle;
    return why[0] != '\0' ? why : NULL;
}

/* Why this damaged member is not healed; NULL if it is. */
static const char *obstacle(const struct procedure_call *c, const struct procedure_member *m)
{
    const struct procedure_member *primary = procedure_primary(c->view);
    const char *why = lasting_obstacle(c->view, c->scrub.read, m);
    bool clean_copy = false, all_read = true;

    EACH_MEMBER(c, other)
    {
        clean_copy = clean_copy || just_clean(c, other);
        all_read = all_read && outcome(c, other) != NULL;
    }
    if (!clean_copy && (all_read || why == NULL))
        return "no member is clean";
    if (why != NULL)
        return why;
    if (!confirmed(m))
        return "it does not answer, or its data has been replaced meanwhile";
    if (m == primary)
        return c->scrub.handed_over ? "no clean member has taken over from it" : NULL;
    if (!just_clean(c, primary))
        return "the primary is not clean";
    if (left_out(outcome(c, primary), m)) /* the standby may have the only copy of some pages (S96) */
        return "the primary could not be compared with it, and may lack some of its pages";
    return NULL;
}

/* ---- when it is due ---- */

/* Whether another scrub could heal this member. It reads all members. So after an obstacle that only a scrub can see,
 * the next attempt is the regular one. */
static bool may_be_healed(const struct procedure_view *v, const struct state_procedure *last,
                          const struct procedure_member *m)
{
    const struct procedure_member *source = m->leader ? procedure_find(v, v->clean_successor) : procedure_primary(v);
    json_auto_t *data = last != NULL ? json_from_text(last->data) : NULL;
    const json_t *read = scrub_data_of(data).read;

    return source != NULL && !confirmed(source) && !lacks_pages(source) && lasting_obstacle(v, read, m) == NULL &&
           !(json_is_object(json_object_get(read, m->name)) && left_out(json_object_get(read, source->name), m));
}

/* Whether a clean scrub would free the old data that an automatic base backup has left. A scrub that could not compare
 * the new copy well enough has not freed it, and is repeated after a while. */
static bool frees_old_data(const struct procedure_view *v, const struct procedure_member *m)
{
    const struct member_status *s = m->status;
    bool scrubbed = s->damage.scrubbed_us > s->postmaster_start_us &&
                    clock_recent(s->damage.scrubbed_us, RETRY_S * UINT64_C(1000000), v->wall_us) &&
                    procedure_newest(v->procedures, PROCEDURE_SCRUB, false) != NULL;

    return s->keeps_old_data && s->damage.state == DAMAGE_NONE && !lacks_pages(m) && !scrubbed;
}

static bool member_due(const struct procedure_view *v, const struct procedure_member *m)
{
    const struct state_procedure *last = procedure_newest(v->procedures, PROCEDURE_SCRUB, false);
    uint64_t every_us = v->dynconf->scrub_every_ms * UINT64_C(1000), last_us;

    if (!member_runs(m) || m->barred || m->status->damage.scrubbed_us == 0)
        return false;
    if (!same_text(m->status->traits.of[TRAIT_CHECKSUMS], "on") && !awaits_verdict(m)) /* as after a read error */
        return false;
    if (frees_old_data(v, m))
        return true;
    if (every_us == 0 && !v->dynconf->auto_heal)
        return false;
    last_us = m->status->damage.scrubbed_us;
    if (awaits_verdict(m))
        return true;
    if (confirmed(m) &&
        (last == NULL || last->state != PROCEDURE_FAILED || v->wall_us >= last_us + RETRY_S * UINT64_C(1000000)) &&
        may_be_healed(v, last, m))
        return true;
    return every_us != 0 && (v->wall_us >= last_us + every_us || clock_in_future(last_us / 1000000, v->wall_us));
}

/* Chooses the member to scrub next, or NULL if none is due. A damaged member comes first, then the one with the oldest
 * scrub, and last the one whose job has just failed. */
static const struct procedure_member *most_due(const struct procedure_view *v, const char *failed)
{
    const struct procedure_member *best = NULL;
    uint64_t best_us = UINT64_MAX;

    for (const struct procedure_member *m = v->members; m < v->members + v->members_nr; m++) {
        uint64_t us = m->status != NULL && m->status->damage.state == DAMAGE_NONE ? m->status->damage.scrubbed_us : 0;

        us = same_text(m->name, failed) ? UINT64_MAX : us;
        if (member_due(v, m) && (best == NULL || us < best_us)) {
            best = m;
            best_us = us;
        }
    }
    return best;
}

bool scrub_due(const struct procedure_view *v, struct state_procedure *ret)
{
    const struct state_procedure *last = procedure_newest(v->procedures, PROCEDURE_SCRUB, false);
    uint64_t every_s = v->dynconf->scrub_every_ms / 1000, rest_s = every_s != 0 && every_s < REST_S ? every_s : REST_S;
    const struct procedure_member *m = most_due(v, last != NULL && last->state == PROCEDURE_FAILED ? last->member : "");

    if (m == NULL || v->pause || v->request_due || !clocks_trusted(v) ||
        procedure_conflict(v->state, PROCEDURE_SCRUB, NO_REQUEST, true) != NULL)
        return false;
    if (last != NULL && (last->state != PROCEDURE_SUCCEEDED || same_text(last->author, "schedule")) &&
        v->wall_us < procedure_changed_us(last, v->wall_us) + rest_s * 1000000)
        return false;
    for (const struct state_procedure *p = v->procedures->list; p < v->procedures->list + v->procedures->nr; p++) {
        if (v->wall_us < procedure_changed_us(p, v->wall_us) + LINGER_S * UINT64_C(1000000))
            return false;
    }
    *ret = (struct state_procedure){
        .kind = PROCEDURE_SCRUB, .author = "schedule", .arguments = strdup("{\"scheduled\":true}")};
    snprintf(ret->member, NAME_LEN, "%s", m->name);
    return ret->arguments != NULL;
}

/* A retry is not urgent, or a member that cannot be scrubbed or healed would end every proof. */
bool scrub_is_urgent(const struct procedure_view *v)
{
    const struct state_procedure *last = procedure_newest(v->procedures, PROCEDURE_SCRUB, false);
    struct state_procedure due = {0};
    const struct procedure_member *m = scrub_due(v, &due) ? procedure_find(v, due.member) : NULL;

    state_procedure_close(&due);
    if (m == NULL || m->status->damage.state == DAMAGE_NONE)
        return false;
    return last == NULL || last->state != PROCEDURE_FAILED || !(confirmed(m) || same_text(last->member, m->name));
}

/* ---- the steps ---- */

static void finish(struct procedure_call *c)
{
    bool all_well = !c->scrub.incomplete;
    const struct procedure_member *failed = NULL;

    EACH_MEMBER(c, m)
    {
        if (just_damaged(c, m))
            procedure_say(c, "Failed: member %s was not healed: %s; see `pgquorum doctor`", m->name, obstacle(c, m));
        if (just_damaged(c, m) || (outcome(c, m) != NULL && lacks_pages(m)))
            all_well = false;
        if (json_is_null(outcome(c, m)))
            failed = m;
    }
    if (failed != NULL) /* only the last line can show a job's error */
        procedure_job_failed(c, failed, "the scrub");
    else
        procedure_end(c, all_well ? PROCEDURE_SUCCEEDED : PROCEDURE_FAILED, "");
}

/* A scheduled scrub reads one member. If that one needs healing, it reads the others too, to find a clean source. */
static void choose(struct procedure_call *c)
{
    const struct procedure_member *next = NULL, *away = NULL;
    bool heals = false, damage = false;

    EACH_MEMBER(c, m)
    {
        damage = damage || just_damaged(c, m);
        heals = heals || (just_damaged(c, m) && lasting_obstacle(c->view, c->scrub.read, m) == NULL);
        if (json_is_object(outcome(c, m)) && !(member_runs(m) && (m->leader || m->status->streaming)))
            away = m;
        if (just_damaged(c, m) && obstacle(c, m) == NULL && (next == NULL || m->leader))
            next = m;
    }
    EACH_MEMBER(c, m)
    {
        bool wanted = !c->given.backup.scheduled || heals || same_text(c->turn.name, m->name);

        if (outcome(c, m) == NULL && wanted && !m->set_aside) {
            procedure_say(c, "Scrubbing member %s", m->name);
            procedure_go(c, SCRUB_READ, m->name);
            return;
        }
    }
    if (next == NULL && damage && barred(c->view) == NULL && away != NULL && c->waited_ms < MEMBER_MS) {
        procedure_wait(c, away, "it does not stream"); /* as after the handover */
    } else if (next == NULL) {
        finish(c);
    } else if (next->leader) {
        procedure_say(c, "Switching over from %s to a clean member", next->name);
        c->scrub.handed_over = true;
        procedure_go(c, SCRUB_HAND_OVER, next->name);
    } else {
        procedure_say(c, "Recreating member %s from the primary", next->name);
        c->scrub.reinit_us = next->status->reinit_us;
        procedure_go(c, SCRUB_RECREATE, next->name);
    }
}

/* Gives up the member whose turn it is. The other members are still scrubbed. */
void scrub_give_up(struct procedure_call *c, const char *member)
{
    (void)member;
    c->scrub.incomplete = true;
    if (c->step->breach != NULL || c->at == FIRST_STEP) {
        procedure_end(c, PROCEDURE_FAILED, c->turn.name);
        return;
    }
    json_object_set_new(c->scrub.read, c->turn.name, json_false());
    procedure_go(c, FIRST_STEP, "");
}

static bool leaves_doubt(struct scrub_result found)
{
    return comparison_of(found.comparison).error[0] != '\0';
}

static void say_result(struct procedure_call *c, const struct procedure_member *m, const json_t *result)
{
    struct scrub_result found = scrub_result_of(result);
    char uncompared[REASON_LEN] = "";

    EACH_MEMBER(c, other)
    {
        if (!same_text(other->name, m->name) && left_out(result, other))
            text_append_item(uncompared, sizeof(uncompared), ", ", other->name);
    }
    if (found.resumed_from_us != 0) {
        procedure_say(c, "The scrub of member %s was interrupted, and has gone on from there; it began at %s", m->name,
                      json_string_value(procedure_own(c, json_time(found.resumed_from_us / 1000000 * 1000000, 'T'))));
    }
    if (found.reset != 0) {
        procedure_say(c, "Member %s had damaged pages in free-space maps, which hold no data: %" PRIu64 " reset",
                      m->name, found.reset);
    }
    if (found.pages != 0)
        procedure_say(c, "Member %s has damaged pages: %s", m->name, found.what);
    if (lacks_pages(m) && member_status_disagrees(m->status)) {
        procedure_say(c, "Failed: the members disagree: %s; see `pgquorum doctor`", m->status->damage.lacks);
    } else if (lacks_pages(m)) {
        procedure_say(c, "Failed: member %s lacks part of the data: %s; see `pgquorum doctor`", m->name,
                      m->status->damage.lacks);
    } else if (leaves_doubt(found)) {
        procedure_say(c, "Failed: member %s may lack part of the data; it could not be compared with %s; see its log",
                      m->name, uncompared);
    } else if (found.pages == 0) {
        procedure_say(c, "Member %s is clean (%" PRIu64 " MB)%s%s", m->name, found.bytes >> 20,
                      uncompared[0] != '\0' ? ", but could not be compared with " : "", uncompared);
    }
}

/* The record keeps only what a healing depends on. */
static json_t *result_to_record(struct scrub_result found)
{
    struct comparison all = comparison_of(found.comparison);
    json_auto_t *kept = comparison_json((struct comparison){.failed = all.failed, .uncompared = all.uncompared});

    return scrub_result_json((struct scrub_result){.ended_us = found.ended_us,
                                                   .pages = found.pages,
                                                   .obstacle = found.obstacle,
                                                   .comparison = json_object_size(kept) > 0 ? kept : NULL});
}

/* Readable pages may still be wrong, so no healing relies on this member (S74). A scheduled scrub only had to settle a
 * read error, and has not failed. */
static void pass_without_checksums(struct procedure_call *c, const struct procedure_member *m)
{
    bool failed = !c->given.backup.scheduled;

    procedure_say(c,
                  "%s %s has no data checksums, so a scrub cannot tell whether it is damaged. "
                  "`pg_checksums --enable` turns them on; see docs/operate/scrub.md#data-checksums",
                  failed ? "Failed: member" : "Member", m->name);
    c->scrub.incomplete = c->scrub.incomplete || failed;
    json_object_set_new(c->scrub.read, m->name, json_false());
    procedure_go(c, FIRST_STEP, "");
}

/* finish() gives the cause. */
static void pass_failed(struct procedure_call *c, const struct procedure_member *m, const char *why)
{
    procedure_say(c, "Member %s could not be scrubbed%s", m->name, why);
    json_object_set_new(c->scrub.read, m->name, json_null());
    c->scrub.incomplete = true;
    procedure_go(c, FIRST_STEP, "");
}

/* A server that keeps failing to start would look busy for the whole wait. */
static void await_start(struct procedure_call *c, const struct procedure_member *m)
{
    if (m->status != NULL && m->status->procedure_error[0] != '\0') {
        pass_failed(c, m, ": its PostgreSQL fails to start");
        return;
    }
    c->failing = m->status == NULL || m->status->task[0] == '\0';
    procedure_wait(c, m, m->status == NULL ? "it does not answer" : "its PostgreSQL does not run");
}

static void read_member(struct procedure_call *c)
{
    const struct procedure_member *m = &c->turn, *primary = procedure_primary(c->view);
    json_int_t rate = c->given.scrub.fast ? 0 : (json_int_t)c->view->dynconf->scrub_rate;
    json_int_t request = c->given.backup.scheduled ? 0 : (json_int_t)c->record->id; /* jobs/scrub/place.h */
    struct scrub_result found;
    struct job_report report;

    if (!member_runs(m)) {
        await_start(c, m);
        return;
    }
    report = procedure_job(
        c, m, "scrub",
        json_pack("{s:I, s:b, s:I}", "rate", rate, "may_repair", barred(c->view) == NULL, "request", request));
    found = scrub_result_of(report.result);
    if (primary != NULL && !m->leader && report.code == CODE_AWAITS_CHECKPOINT) {
        (void)procedure_job(c, primary, "checkpoint", NULL);
    } else if (report.error != NULL) {
        pass_failed(c, m, "");
    } else if (found.ended_us != 0 && m->status->damage.scrubbed_us != found.ended_us) {
        procedure_wait(c, m, "it has not noted the result");
    } else if (found.no_checksums && found.pages == 0) {
        pass_without_checksums(c, m);
    } else if (report.result != NULL) {
        say_result(c, m, report.result);
        c->scrub.incomplete = c->scrub.incomplete || leaves_doubt(found);
        json_object_set_new(c->scrub.read, m->name, result_to_record(found));
        procedure_go(c, FIRST_STEP, "");
    }
}

static void hand_over(struct procedure_call *c)
{
    const struct procedure_member *primary = procedure_primary(c->view);
    const struct procedure_member *to = procedure_find(c->view, c->view->clean_successor);

    assert(primary != NULL);
    if (!c->turn.leader) {
        procedure_say(c, "Member %s is the primary now", primary->name);
        procedure_go(c, FIRST_STEP, "");
    } else if (lasting_obstacle(c->view, c->scrub.read, primary) != NULL || !confirmed(primary) ||
               c->waited_ms > MEMBER_MS || (procedure_settled(c) && primary->status->procedure_error[0] != '\0')) {
        procedure_go(c, FIRST_STEP, "");
    } else if (primary->status->unlogged == UNLOGGED_UNKNOWN) {
        procedure_wait(c, primary, "it has not reported whether it has unlogged tables");
    } else {
        procedure_hand_over(c, just_clean(c, to) ? to->name : NULL, "no clean standby takes over from it");
    }
}

/* The member's own policy takes the base backup (auto_reinit.h), once it has left the synchronous set. */
static void recreate(struct procedure_call *c)
{
    const struct procedure_member *m = procedure_find(c->view, c->turn.name), *primary = procedure_primary(c->view);

    assert(primary != NULL);
    if (m == NULL || m->status == NULL) {
        procedure_wait(c, &c->turn, "it does not answer");
    } else if (m->status->reinit_us != c->scrub.reinit_us) {
        procedure_go(c, SCRUB_CATCH_UP, m->name);
    } else if (m->status->state == PG_CREATING_REPLICA) {
        procedure_wait(c, m, "it is stopping");
    } else if (m == primary || obstacle(c, m) != NULL) {
        procedure_go(c, FIRST_STEP, "");
    } else if (!follows(m, primary)) {
        procedure_wait(c, m, "it does not follow the primary");
    } else if (procedure_settled(c)) {
        c->step->task = TASK_RECREATE;
        c->failing = !m->status->needs_backup || !(m->status->asks_reinit || state_sync_has(c->view->state, m->name));
        procedure_wait(c, m, "it does not begin a base backup, perhaps because of auto_reinit_per_day");
    }
}

static void catch_up(struct procedure_call *c)
{
    const struct member_status *s = c->turn.status;

    if (member_runs(&c->turn) && (s->streaming || c->turn.leader)) {
        json_object_del(c->scrub.read, c->turn.name);
        procedure_go(c, FIRST_STEP, c->turn.name);
        return;
    }
    c->working =
        s != NULL && (s->state == PG_CREATING_REPLICA || s->state == PG_STARTING) && s->task_idle_ms < CLONE_IDLE_MS;
    procedure_wait(c, &c->turn, s != NULL && s->data_empty ? "it takes a base backup" : "it does not stream");
}

void scrub_next(struct procedure_call *c)
{
    static procedure_handler *const steps[UNKNOWN_STEP] = {
        [FIRST_STEP] = choose,       [SCRUB_READ] = read_member,  [SCRUB_HAND_OVER] = hand_over,
        [SCRUB_RECREATE] = recreate, [SCRUB_CATCH_UP] = catch_up,
    };
    const struct procedure_member *primary = procedure_primary(c->view);
    struct state_procedure urgent;

    if (c->scrub.read == NULL)
        c->scrub.read = procedure_own(c, json_object());
    if (c->request != NO_REQUEST || session_switchover_due(c->view, &urgent)) {
        procedure_say(c, c->request != NO_REQUEST ? "Canceled on request" : "Canceled: the primary must be replaced");
        procedure_end(c, PROCEDURE_CANCELED, "");
        return;
    }
    /* A job ends when no step asks for it. So waiting here stops the scrub, and frees the disks for a change of
     * primary. */
    if (c->view->request_due || (primary == NULL && (c->view->dynconf->standby_cluster == NULL || c->at > SCRUB_READ)))
        procedure_wait(c, NULL, "it has no primary, or is changing it");
    else
        (void)procedure_dispatch(c, steps);
    if (c->step->task == TASK_NONE)
        return;
    assert(primary != NULL);
    /* Only a damaged member is healed, and only with a member that has just scrubbed clean (S74). A standby is
     * recreated only if the primary has all its commits (S75). */
    INVARIANT(c, barred(c->view) == NULL && just_damaged(c, &c->turn));
    INVARIANT(c, just_clean(c, c->turn.leader ? procedure_find(c->view, c->step->candidate) : primary));
    INVARIANT(c, c->turn.leader ? c->step->task == TASK_SWITCHOVER : follows(&c->turn, primary));
    INVARIANT(c, !c->turn.leader || primary->status->unlogged == UNLOGGED_NONE);
}
