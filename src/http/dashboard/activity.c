/* GET /activity: recent changes of the members' states and of what is wrong, and samples of lag, as this node has seen
 * them. They are kept in memory, so that a dashboard opened after an incident shows what led to it.
 *
 * An event has the time at which it happened, which is earlier than its report if it had to be confirmed. A change
 * that this node has missed has no known time, so it is no event here. The page gets it from the other members. */
#include "http/internal.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/findings/alarms.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/policy/reason.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf_value.h"
#include "pgquorum/raft/state.h"

#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum {
    SAMPLE_MS = 10000,
    SAMPLES_MAX = 180,
    EVENTS_MAX = 100,
    OUTDATED_MS = 20000, /* what was last known so long ago may have changed at any time */
    WELL_MS = 5000,      /* between two stages of an outage, a moment can be without a finding */
    ORDINARY_MS = 10000, /* a failover, or the restart of an agent, takes less */
};

static json_t *time_json(const struct http *h, uint64_t ago_ms)
{
    uint64_t wall_ms = h->clock->wall_us(h->clock->ctx) / 1000;

    return json_time((wall_ms - MIN(ago_ms, wall_ms)) / 1000 * 1000000, 'T');
}

static bool is_later(const json_t *row, const json_t *other)
{
    return strcmp(member_text(row, "time"), member_text(other, "time")) > 0;
}

/* Takes `row`, which is `ago_ms` old, and adds its time. Drops the oldest rows beyond `max`. */
static void insert(const struct http *h, json_t **list, json_t *row, uint64_t ago_ms, size_t max)
{
    size_t at = json_array_size(*list);

    if (*list == NULL)
        *list = json_array();
    json_add(row, "time", time_json(h, ago_ms));
    while (ago_ms > 0 && at > 0 && is_later(json_array_get(*list, at - 1), row))
        at--;
    json_array_insert_new(*list, at, row);
    while (json_array_size(*list) > max)
        json_array_remove(*list, 0);
}

/* Takes `event`. The activity history keeps it too. */
static void add_event(struct http *h, json_t *event, uint64_t ago_ms)
{
    json_auto_t *kept = json_incref(event);

    insert(h, &h->activity.events, event, ago_ms, EVENTS_MAX);
    recorder_event(h, kept);
}

static bool is_current(const struct http *h, uint64_t known_ms)
{
    return known_ms != 0 && http_now(h) - known_ms <= OUTDATED_MS;
}

static bool is_recent(const struct http *h, uint64_t wall_us)
{
    return clock_recent(wall_us, OUTDATED_MS * UINT64_C(1000), h->clock->wall_us(h->clock->ctx));
}

static bool is_informed(const struct http *h, const struct judgement *j)
{
    return agent_quorum(h->agent) && judgement_find(j, "catching_up", h->config->name) == NULL;
}

/* ---- members and the pause ---- */

static const struct seen_member *find_seen(const struct activity *a, const char *name)
{
    return FIRST_OF(a->members, a->members_nr, seen, same_text(seen->name, name));
}

/* Silence may be this node's own isolation, until the judgement has confirmed that the member is lost. */
static bool state_is_known(const struct judgement *j, const struct agent_member *m)
{
    const struct finding *lost = alarms_contact_lost(j, m->name);

    return m->state != API_UNREACHABLE || (lost != NULL && !lost->in_grace);
}

static void add_state(struct http *h, const struct seen_member *seen, enum api_state to, uint64_t ago_ms)
{
    add_event(h,
              json_pack("{s:s, s:s, s:s}", "member", seen->name, "from", api_state_text(seen->state), "to",
                        api_state_text(to)),
              ago_ms);
}

static void note_state(struct http *h, struct seen_member *seen, const struct agent_member *m)
{
    bool lost = m->state == API_UNREACHABLE;
    uint64_t ago_ms = lost && m->status != NULL ? MIN(m->age_ms, http_now(h)) : 0;

    if (!lost)
        seen->lost_ms = 0;
    if (seen->state == API_OTHER_STATE || seen->state == m->state)
        return;
    add_state(h, seen, m->state, ago_ms);
    if (lost)
        seen->lost_ms = http_now(h) - ago_ms;
}

/* A restart or a base backup is done when another server runs. While members differ in their files (`differ`), a
 * reinitialization may give up and start the old data again, so only the restart is certain. */
static void note_server(struct http *h, struct seen_member *seen, const struct agent_member *m, bool differ)
{
    const struct member_status *s = m->status;

    if (s == NULL || m->absent) {
        seen->postmaster_us = 0;
        seen->copied = false;
    } else if (s->state == PG_CREATING_REPLICA || (s->data_empty && s->state == PG_STOPPED)) {
        seen->copied = true;
    } else if (same_text(s->reason_code, reason_name(REASON_clone_failed))) {
        seen->copied = false;
    } else if (s->state == PG_RUNNING && s->postmaster_start_us != 0) {
        bool copied = seen->copied && !differ && s->role == ROLE_REPLICA;

        if (s->postmaster_start_us != seen->postmaster_us && (copied || seen->postmaster_us != 0))
            add_event(h, json_pack("{s:s, s:s}", "member", m->name, "done", copied ? "base_backup" : "restart"), 0);
        seen->postmaster_us = s->postmaster_start_us;
        seen->copied = false;
    }
}

static void note_status(struct http *h, struct seen_member *seen, const struct agent_member *m)
{
    const struct member_status *s = m->status;

    if (s == NULL || m->absent)
        return;
    if (seen->heard_ms != 0 && s->reinits_dropped > seen->reinits_dropped && s->reinit_dropped_because[0] != '\0')
        add_event(h, json_pack("{s:s, s:s}", "member", m->name, "reinit_dropped", s->reinit_dropped_because), 0);
    seen->reinits_dropped = s->reinits_dropped;
    seen->agent_us = s->agent_started_us;
    seen->heard_ms = http_now(h) - MIN(m->age_ms, http_now(h));
}

static void note_members(struct http *h, const struct agent_member *members, unsigned n, const struct judgement *j)
{
    struct activity *a = &h->activity;
    struct seen_member next[MEMBERS_MAX] = {0};
    bool differ = ANY_OF(members, n, m, member_status_completeness(m->status) == DATA_INCOMPLETE);

    for (unsigned i = 0; i < n; i++) {
        const struct agent_member *m = &members[i];
        const struct seen_member *before = find_seen(a, m->name);
        struct seen_member *seen = &next[i];
        bool known = state_is_known(j, m);

        if (before != NULL && (!known || is_current(h, before->known_ms)))
            *seen = *before;
        memcpy(seen->name, m->name, sizeof(seen->name));
        seen->silent = !known;
        if (!known)
            continue;
        note_state(h, seen, m);
        note_server(h, seen, m, differ);
        note_status(h, seen, m);
        seen->state = m->state;
        seen->known_ms = http_now(h);
    }
    memcpy(a->members, next, sizeof(next));
    a->members_nr = n;
}

static bool pauses(const struct state_config *config)
{
    json_auto_t *document = json_from_text(config->json);

    return dynconf_flag(document, "pause");
}

/* A pause or resume is a stored version of the configuration, and has its time. When this node reads that version says
 * nothing: it may be catching up. */
static void note_pause(struct http *h, const struct judgement *j)
{
    struct activity *a = &h->activity;
    const struct state *s = agent_state(h->agent);
    uint64_t wall_us = h->clock->wall_us(h->clock->ctx);

    if (!is_informed(h, j))
        return;
    for (unsigned i = s->config_old_nr; i > 0 && a->config_version != 0; i--) {
        const struct state_config *before = &s->config_old[i - 1], *after = i > 1 ? &s->config_old[i - 2] : &s->config;

        if (after->version > a->config_version && is_recent(h, after->wall_us) && pauses(after) != pauses(before)) {
            add_event(h, json_pack("{s:s}", "done", pauses(after) ? "pause" : "resume"),
                      (wall_us - MIN(wall_us, after->wall_us)) / 1000);
        }
    }
    a->config_version = s->config.version;
}

/* ---- alarms ----
 *
 * Each entry of activity.wrong has the "finding" as it began, and "well_ms" from when its subject has been well. */

/* `known` is the finding of the open alarm, or NULL. Readers skip a planned one, so it begins again as a failure. */
static bool begins(const json_t *known, const struct finding *f)
{
    return known == NULL || (member_flag(known, "planned") && !f->planned);
}

static uint64_t age_ms(const struct http *h, const struct finding *f)
{
    const struct seen_member *seen = find_seen(&h->activity, f->member);

    if (same_text(f->code, "member_unreachable") && seen != NULL && seen->lost_ms != 0)
        return http_now(h) - seen->lost_ms;
    if (same_text(f->code, "no_primary"))
        return http_now(h) - h->activity.no_primary_ms;
    return f->lasted_ms;
}

static void open_alarm(struct http *h, const struct finding *f)
{
    char key[2 * NAME_LEN + FINDING_SUBJECT_LEN];
    json_t *finding;

    snprintf(key, sizeof(key), "%s %s %s", f->code, f->member, f->subject);
    if (!begins(json_object_get(json_object_get(h->activity.wrong, key), "finding"), f))
        return;
    finding = finding_json(f);
    add_event(h, json_pack("{s:O}", "began", finding), age_ms(h, f));
    json_add(h->activity.wrong, key, json_pack("{s:o}", "finding", finding));
}

static bool subject_is_well(const struct http *h, const struct judgement *j, const json_t *finding)
{
    const char *code = member_text(finding, "code"), *member = member_text(finding, "member");
    const struct finding *f = judgement_find_about(j, code, member, member_text(finding, "subject"));

    if (f != NULL && (f->level > FINDING_NOTE || f->in_grace))
        return false;
    return is_informed(h, j) && alarms_may_end(j, code, member);
}

/* Returns whether the alarm stays open. */
static bool follow_alarm(struct http *h, const struct judgement *j, json_t *alarm)
{
    json_t *finding = json_object_get(alarm, "finding");
    uint64_t well_for_ms;

    if (!subject_is_well(h, j, finding)) {
        json_object_del(alarm, "well_ms");
        return true;
    }
    if (json_given(alarm, "well_ms") == NULL)
        json_add(alarm, "well_ms", json_integer((json_int_t)http_now(h)));
    well_for_ms = http_now(h) - member_count(alarm, "well_ms");
    if (well_for_ms < WELL_MS)
        return true;
    add_event(h, json_pack("{s:O}", "resolved", finding), well_for_ms);
    return false;
}

/* The status that ends a task still has that task as its reason. The next one says how it has ended. */
static bool reason_is_late(const struct agent_member *m)
{
    return m->status != NULL && !m->absent && m->status->task[0] == '\0' &&
           same_text(m->status->reason_code, reason_name(REASON_in_progress));
}

/* A short time without a primary is no alarm, because the failover or the restart that ends it is an event itself. */
static bool is_alarm(const struct http *h, const struct finding *f)
{
    return f->level == FINDING_WRONG && (!same_text(f->code, "no_primary") || age_ms(h, f) >= ORDINARY_MS);
}

static void note_findings(struct http *h, const struct agent_member *members, unsigned n, const struct judgement *j)
{
    struct activity *a = &h->activity;
    json_t *open;

    if (a->wrong == NULL && !agent_quorum(h->agent))
        return; /* every agent starts without a majority */
    if (a->wrong == NULL)
        a->wrong = json_object();
    if (judgement_find(j, "no_primary", NULL) == NULL)
        a->no_primary_ms = 0;
    else if (a->no_primary_ms == 0)
        a->no_primary_ms = http_now(h);
    EACH_OF(j->list, j->nr, f) {
        if (is_alarm(h, f) && !ANY_OF(members, n, m, same_text(m->name, f->member) && reason_is_late(m)))
            open_alarm(h, f);
    }
    open = json_object();
    EACH_PAIR(a->wrong, key, alarm) {
        if (follow_alarm(h, j, alarm))
            json_object_set(open, key, alarm);
    }
    json_replace(&a->wrong, open);
}

/* ---- members that were lost while this node had no majority ---- */

static bool is_long_silent(const struct http *h, const struct seen_member *seen)
{
    return seen != NULL && seen->silent && seen->heard_ms != 0 && seen->state != API_UNREACHABLE &&
           http_now(h) >= seen->heard_ms + ORDINARY_MS;
}

static bool returns_from_boot(const struct http *h, const struct agent_member *m)
{
    const struct seen_member *seen = find_seen(&h->activity, m->name);

    return is_long_silent(h, seen) && m->status != NULL && !m->absent &&
           m->status->agent_started_us != seen->agent_us && is_recent(h, m->status->agent_started_us);
}

/* If a silence ends with the start of that member's agent, this node was not the one that was cut off. So that member
 * was lost since its last status, and so are the others that are still silent. */
static void note_late_losses(struct http *h, const struct agent_member *members, unsigned n)
{
    struct activity *a = &h->activity;
    judgement_auto losses = {0};

    if (a->wrong == NULL || !ANY_OF(members, n, m, returns_from_boot(h, m)))
        return;
    for (unsigned i = 0; i < a->members_nr; i++) {
        struct seen_member *seen = &a->members[i];
        const struct agent_member *m = FIND_NAMED(members, n, seen->name);

        if (m == NULL || !is_long_silent(h, seen) || (m->state != API_UNREACHABLE && !returns_from_boot(h, m)))
            continue;
        add_state(h, seen, API_UNREACHABLE, http_now(h) - seen->heard_ms);
        seen->state = API_UNREACHABLE;
        seen->known_ms = http_now(h);
        seen->lost_ms = seen->heard_ms;
        seen->postmaster_us = 0;
        open_alarm(h, FINDING_ADD(&losses, member_unreachable, seen->name, seen->name, "", "", "", "", ""));
    }
}

/* ---- samples ---- */

static json_t *sample_of(const struct http *h, const struct agent_member *members, unsigned n)
{
    json_t *lags = json_object(), *sample = json_pack("{s:o}", "replay_lag", lags);

    if (sample == NULL || !agent_quorum(h->agent) || agent_cluster_unlocked(h->agent))
        return sample; /* there is no position to measure from */
    for (unsigned i = 0; i < n; i++)
        json_add(lags, members[i].name, member_replay_lag(h, &members[i]));
    json_add_nonzero(sample, "wal_position", agent_leader_lsn(h->agent));
    return sample;
}

void activity_note(struct http *h, const struct judgement *j)
{
    struct activity *a = &h->activity;
    struct agent_member members[MEMBERS_MAX];
    unsigned n = agent_members(h->agent, members, MEMBERS_MAX);

    recorder_run(h, members, n, j);
    note_late_losses(h, members, n);
    note_members(h, members, n, j);
    note_pause(h, j);
    note_findings(h, members, n, j);
    if (http_now(h) >= a->sample_ms) {
        insert(h, &a->samples, sample_of(h, members, n), 0, SAMPLES_MAX);
        a->sample_ms = http_now(h) + SAMPLE_MS;
    }
}

void activity_close(struct activity *a)
{
    json_decref(a->wrong);
    json_decref(a->events);
    json_decref(a->samples);
}

void api_activity(struct http_request *r)
{
    const struct activity *a = &r->http->activity;

    reply_json(r, 200, NULL,
               json_pack("{s:o, s:o*, s:o, s:o}", "time", time_json(r->http, 0), "disk", disk_outlook(r->http),
                         "events", a->events != NULL ? json_incref(a->events) : json_array(), "samples",
                         a->samples != NULL ? json_incref(a->samples) : json_array()));
}
