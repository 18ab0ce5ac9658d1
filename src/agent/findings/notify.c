#include "pgquorum/notify.h"

#include "rules.h"

#include <assert.h>
#include <stdio.h>

enum {
    EVENTS_MAX = 8, /* in one message */
    BURST = 10,     /* messages at once, and then one in each interval */
    INTERVAL_MS = 120000,
    RETRY_FIRST_MS = 5000,
    RETRY_MAX_MS = 60000,
    HEARTBEAT_MS = 60000,
    UNTOLD_MS = INTERVAL_MS + RETRY_MAX_MS, /* the sender may have missed a failover, while it was cut off */
};

enum channel_kind channel_named(const char *name)
{
    enum channel_kind kind = 0;

    while (kind < CHANNELS && strcmp(channel_names[kind], name) != 0)
        kind++;
    return kind;
}

void channel_reset(struct channel *c, enum channel_kind kind, const char *id, const json_t *changes)
{
    json_decref(c->told);
    json_decref(c->told_alone);
    json_decref(c->owed);
    json_decref(c->sending);
    *c = (struct channel){.kind = kind};
    if (id[0] == 0)
        return;
    snprintf(c->id, sizeof(c->id), "%s", id);
    c->told = json_object();
    c->told_alone = json_object();
    c->owed = json_object();
    c->start_epoch = member_count(json_array_get(changes, json_array_size(changes) - 1), "epoch");
}

/* ---- who sends ---- */

/* Adopts the newest record. Returns whether this node is the sender. */
static bool compare_with_others(struct channel *c, const struct notify_view *v)
{
    bool first = v->alarms->informed;

    EACH_PAIR(v->reports, name, report) {
        const json_t *theirs = json_object_get(report, channel_names[c->kind]);
        bool ahead = member_flag(theirs, "raft_leader") != v->raft_leader ? !v->raft_leader : strcmp(name, v->name) < 0;

        if (strcmp(member_text(theirs, "id"), c->id) != 0)
            continue;
        if (ahead && member_flag(theirs, "informed") && !member_flag(theirs, "failing"))
            first = false;
        if (member_count(theirs, "told_epoch") > c->told_epoch)
            c->told_epoch = member_count(theirs, "told_epoch");
        if (member_count(theirs, "version") > c->version) {
            c->version = member_count(theirs, "version");
            json_object_clear(c->owed);
            json_object_clear(c->told);
            json_object_update(c->told, json_object_get(theirs, "told"));
        }
    }
    return first;
}

/* ---- what is sent ---- */

static void add_event(json_t *events, const char *kind, json_t *event)
{
    json_add_text(event, "event", kind);
    if (json_array_size(events) < EVENTS_MAX)
        json_array_append(events, event);
    json_decref(event);
}

static bool is_own_isolation(const struct notify_view *v, const char *code, const char *member)
{
    return strcmp(member, v->name) == 0 &&
           (strcmp(code, "no_majority") == 0 || strcmp(code, "no_cluster") == 0 || strcmp(code, "member_refused") == 0);
}

static void add_alarms(json_t *events, struct channel *c, const struct notify_view *v, bool alone)
{
    const struct judgement *j = v->judgement;
    char key[2 * NAME_LEN], code[NAME_LEN];
    json_t *told = alone ? c->told_alone : c->told;

    EACH_OF(j->list, j->nr, f) {
        const struct alarm *a = alarms_find(v->alarms, f->code, f->member);
        json_t *event;

        snprintf(key, sizeof(key), "%s %s", f->code, f->member);
        if (a == NULL || a->level <= member_count(told, key) || is_own_isolation(v, f->code, f->member) != alone)
            continue;
        event = finding_json(f);
        json_add_text(event, "level", finding_level_name(a->level));
        json_object_set_new(c->owed, key, event);
    }
    EACH_PAIR(c->owed, known, event) {
        if (is_own_isolation(v, member_text(event, "code"), member_text(event, "member")) == alone)
            add_event(events, "began", json_incref(event));
    }
    if (v->alarms->informed_ms < ALARM_FORGOTTEN_MS) /* it may not have seen every finding yet */
        return;
    EACH_KEY(told, known) {
        size_t len = strcspn(known, " ");
        const char *member = known + len + (known[len] != 0);

        snprintf(code, sizeof(code), "%.*s", (int)len, known);
        if (alarms_find(v->alarms, code, member) == NULL && !alarms_member_unknown(j, member))
            add_event(events, "ended",
                      json_pack("{s:s, s:s?}", "code", code, "member", member[0] != 0 ? member : NULL));
    }
}

static void add_failovers(json_t *events, const struct channel *c, const json_t *changes)
{
    EACH_ITEM(changes, change) {
        const char *cause = member_text(change, "cause"), *to = member_text(change, "to");
        uint64_t epoch = member_count(change, "epoch");

        if (epoch > c->told_epoch && epoch > c->start_epoch && judge_is_failover(cause))
            add_event(events, "failover",
                      json_pack("{s:s, s:s, s:I, s:o, s:s, s:s}", "code", "recent_failover", "member", to, "epoch",
                                (json_int_t)epoch, "what",
                                json_sprintf("%s has taken over from %s at %s (%s)", to, member_text(change, "from"),
                                             member_text(change, "time"), cause),
                                "advice", "see pgquorum history --phases",
                                "runbook", "docs/runbooks/leader-changed.md"));
    }
}

/* Returns whether there is a message. */
static bool find_news(json_t *events, struct channel *c, const struct notify_view *v, bool sender)
{
    uint64_t now_ms = v->alarms->now_ms;

    if (c->kind == CHANNEL_HEARTBEAT) /* at first, the grace of a finding hides it */
        return sender && v->alarms->informed_ms >= ALARM_FORGOTTEN_MS && judgement_level(v->judgement) < FINDING_WRONG;
    if (!v->removed)
        add_alarms(events, c, v, true);
    c->sending_alone = json_array_size(events) > 0;
    if (c->sending_alone || !v->alarms->informed)
        return c->sending_alone;
    add_failovers(events, c, v->changes);
    if (json_array_size(events) == 0 || c->untold_ms == 0)
        c->untold_ms = json_array_size(events) > 0 ? now_ms : 0;
    if (sender)
        add_alarms(events, c, v, false);
    else if (now_ms < c->untold_ms + UNTOLD_MS)
        json_array_clear(events);
    return json_array_size(events) > 0;
}

/* A test is sent at once, and a failed test message is repeated like any other. */
bool channel_advance(struct channel *c, const struct notify_view *v)
{
    uint64_t now_ms = v->alarms->now_ms;
    bool heartbeat = c->kind == CHANNEL_HEARTBEAT, new_test = c->test != c->tested;
    bool testing = new_test || (c->test_failed && !heartbeat);
    json_auto_t *events = NULL;

    if (c->id[0] == 0 || c->sending != NULL || (events = json_array()) == NULL)
        return false;
    if (!find_news(events, c, v, compare_with_others(c, v)) && !testing) {
        c->failing = false;
        return false;
    }
    if (!new_test && (now_ms < c->next_ms || c->rate_ms > now_ms + (uint64_t)(BURST - 1) * INTERVAL_MS))
        return false;
    if (testing && !heartbeat)
        json_array_append_new(events, json_pack("{s:s, s:s}", "event", "test", "what", "this is a test message"));
    c->sending_test = testing ? c->test : 0;
    c->sending = json_incref(events);
    return true;
}

static void record_told(struct channel *c, const json_t *event)
{
    json_t *told = c->sending_alone ? c->told_alone : c->told;
    const char *kind = member_text(event, "event");
    bool wrong = strcmp(member_text(event, "level"), finding_level_name(FINDING_WRONG)) == 0;
    char key[2 * NAME_LEN];

    snprintf(key, sizeof(key), "%s %s", member_text(event, "code"), member_text(event, "member"));
    json_object_del(c->owed, key);
    if (strcmp(kind, "began") == 0)
        json_object_set_new(told, key, json_integer(wrong ? FINDING_WRONG : FINDING_RISK));
    else if (strcmp(kind, "ended") == 0)
        json_object_del(told, key);
    else if (member_count(event, "epoch") > c->told_epoch)
        c->told_epoch = member_count(event, "epoch");
    c->version += !c->sending_alone && strcmp(kind, "test") != 0;
}

void channel_done(struct channel *c, uint64_t now_ms, uint64_t wall_us, const char *error)
{
    assert(c->sending != NULL);
    if (c->sending_test != 0) {
        c->tested = c->sending_test;
        c->test_failed = error != NULL;
    }
    if (error != NULL) {
        c->retry_ms = !c->failing ? RETRY_FIRST_MS : 2 * c->retry_ms;
        c->retry_ms = c->retry_ms < RETRY_MAX_MS ? c->retry_ms : RETRY_MAX_MS;
        c->next_ms = now_ms + c->retry_ms;
        c->error_us = wall_us;
        snprintf(c->error, sizeof(c->error), "%s", error);
    } else if (c->kind == CHANNEL_HEARTBEAT) {
        c->next_ms = now_ms + HEARTBEAT_MS;
    } else {
        c->next_ms = 0;
        c->rate_ms = (c->rate_ms > now_ms ? c->rate_ms : now_ms) + (c->sending_test == 0 ? INTERVAL_MS : 0);
        for (size_t i = 0; i < json_array_size(c->sending); i++)
            record_told(c, json_array_get(c->sending, i));
    }
    c->failing = error != NULL;
    json_replace(&c->sending, NULL);
}

json_t *channel_report(const struct channel *c, const struct notify_view *v)
{
    if (c->id[0] == 0)
        return NULL;
    return json_pack("{s:s, s:b, s:b, s:o, s:I, s:I, s:I, s:b, s:b, s:s, s:I}", "id", c->id, "informed",
                     v->alarms->informed, "raft_leader", v->raft_leader, "told", json_copy(c->told), "told_epoch",
                     (json_int_t)c->told_epoch, "version", (json_int_t)c->version, "tested", (json_int_t)c->tested,
                     "test_failed", c->test_failed, "failing", c->failing, "error", c->error, "error_us",
                     (json_int_t)c->error_us);
}

/* ---- findings ---- */

/* A failed heartbeat is never `wrong`: that would end the attempts to call it. */
static void judge_channel(struct judgement *j, const struct judge_input *in, enum channel_kind kind, const char *id)
{
    bool works = false, has_secret = false;
    struct finding *f = NULL;

    EACH_MEMBER(in, m)
    {
        json_auto_t *report = judge_present(m) ? json_from_text(m->shown.status->notify) : NULL;
        const json_t *channel = json_object_get(report, channel_names[kind]);

        has_secret = has_secret || member_status_has_secret(m->shown.status, id);
        works = works || (channel != NULL && !member_flag(channel, "failing"));
        if (f == NULL && member_flag(channel, "failing"))
            f = FINDING_ADD(j, notify_failing, NULL, m->shown.name, channel_names[kind], member_text(channel, "error"));
    }
    if (f == NULL && !has_secret)
        f = FINDING_ADD(j, notify_failing, NULL, "the cluster", channel_names[kind], "no member has its secret");
    if (f == NULL)
        return;
    f->level = (works && has_secret) || kind == CHANNEL_HEARTBEAT ? FINDING_RISK : FINDING_WRONG;
    f->grace_ms = GRACE_OPERATION_MS;
}

void judge_notifications(struct judgement *j, const struct judge_input *in)
{
    const json_t *section = json_object_get(in->forecast->view.dynconf->document, "notify");

    for (enum channel_kind kind = 0; kind < CHANNELS; kind++) {
        if (json_given(section, channel_names[kind]) != NULL)
            judge_channel(j, in, kind, member_text(section, channel_names[kind]));
    }
    if (json_object_size(section) == 0 && in->state->config.json != NULL)
        FINDING_ADD(j, no_notifications, NULL);
}
