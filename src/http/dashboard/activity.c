/* GET /activity: recent changes of the members' states and of what is wrong, and samples of lag, as this node has seen
 * them. They are kept in memory, so that a dashboard opened after an incident shows what led to it. */
#include "http/internal.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/findings/alarms.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/base/json.h"

#include <stdio.h>
#include <string.h>

enum { SAMPLE_MS = 10000,
       SAMPLES_MAX = 180,
       EVENTS_MAX = 100 };

static json_t *now_json(const struct http *h)
{
    return json_time(h->clock->wall_us(h->clock->ctx) / 1000000 * 1000000, 'T');
}

/* Takes `row`, adds the time to it, and drops the oldest rows beyond `max`. */
static void append(const struct http *h, json_t **list, json_t *row, size_t max)
{
    if (*list == NULL)
        *list = json_array();
    json_add(row, "time", now_json(h));
    json_array_append_new(*list, row);
    while (json_array_size(*list) > max)
        json_array_remove(*list, 0);
}

/* Takes `event`. The activity history keeps it too. */
static void add_event(struct http *h, json_t *event)
{
    json_auto_t *kept = json_incref(event);

    append(h, &h->activity.events, event, EVENTS_MAX);
    recorder_event(h, kept);
}

/* The first state seen of a member is no event. */
static void note_states(struct http *h, const struct agent_member *members, unsigned n)
{
    struct activity *a = &h->activity;
    json_t *states = json_object();

    for (const struct agent_member *m = members; m < members + n; m++) {
        const char *before = json_string_value(json_object_get(a->states, m->name));

        if (before != NULL && strcmp(before, m->state) != 0)
            add_event(h, json_pack("{s:s, s:s, s:s}", "member", m->name, "from", before, "to", m->state));
        json_add(states, m->name, json_string(m->state));
    }
    json_replace(&a->states, states);
}

/* `known` is the finding as it was last seen, or NULL. Readers skip a planned one, so it begins again as a failure. */
static bool begins(const json_t *known, const struct finding *f)
{
    return known == NULL || (member_flag(known, "planned") && !f->planned);
}

/* The absence of a finding resolves nothing while this node, or the member that it is about, is out of contact. */
static bool can_be_judged(const struct http *h, const struct judgement *j, const json_t *finding)
{
    return agent_quorum(h->agent) && judgement_find(j, "catching_up", h->config->name) == NULL &&
           !alarms_member_unknown(j, member_text(finding, "member"));
}

static void note_findings(struct http *h, const struct judgement *j)
{
    struct activity *a = &h->activity;
    json_t *wrong;
    char key[2 * NAME_LEN + FINDING_SUBJECT_LEN];

    if (a->wrong == NULL && !agent_quorum(h->agent))
        return; /* every agent starts without a majority */
    wrong = json_object();
    for (unsigned i = 0; i < j->nr && j->list[i].level == FINDING_WRONG; i++) {
        json_t *finding = finding_json(&j->list[i]);

        snprintf(key, sizeof(key), "%s %s %s", j->list[i].code, j->list[i].member, j->list[i].subject);
        if (begins(json_object_get(a->wrong, key), &j->list[i]))
            add_event(h, json_pack("{s:O}", "began", finding));
        json_add(wrong, key, finding);
    }
    EACH_PAIR(a->wrong, known, finding) {
        if (json_object_get(wrong, known) != NULL)
            continue;
        if (can_be_judged(h, j, finding))
            add_event(h, json_pack("{s:O}", "resolved", finding));
        else
            json_object_set(wrong, known, finding);
    }
    json_replace(&a->wrong, wrong);
}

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
    note_states(h, members, n);
    note_findings(h, j);
    if (http_now(h) >= a->sample_ms) {
        append(h, &a->samples, sample_of(h, members, n), SAMPLES_MAX);
        a->sample_ms = http_now(h) + SAMPLE_MS;
    }
}

void activity_close(struct activity *a)
{
    json_decref(a->states);
    json_decref(a->wrong);
    json_decref(a->events);
    json_decref(a->samples);
}

void api_activity(struct http_request *r)
{
    const struct activity *a = &r->http->activity;

    reply_json(r, 200, NULL,
               json_pack("{s:o, s:o*, s:o, s:o}", "time", now_json(r->http), "disk", disk_outlook(r->http), "events",
                         a->events != NULL ? json_incref(a->events) : json_array(), "samples",
                         a->samples != NULL ? json_incref(a->samples) : json_array()));
}
