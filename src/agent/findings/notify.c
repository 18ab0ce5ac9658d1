#include "pgquorum/agent/findings/notify.h"

#include "pgquorum/agent/findings/alarms.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/status.h"
#include "rules.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum {
    BURST = 10, /* messages at once, and then one in each interval */
    INTERVAL_MS = 120000,
    RETRY_FIRST_MS = 5000,
    RETRY_MAX_MS = 60000,
    ASIDE_FIRST_MS = 60000, /* a proxy refuses for a short time while the service behind it is down */
    ASIDE_MAX_MS = 3600000,
    FAILURES_TOGETHER = 3, /* then events are sent one by one, since one of them may be the cause */
    EVENT_KEY_LEN = 3 * NAME_LEN + FINDING_SUBJECT_LEN,
    SUBJECTS_LEN_MAX = 2000, /* of that part of the record, which must fit into a status for each channel */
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

bool channel_secret_obsolete(const char *id, const json_t *secret, const json_t *in_use)
{
    return channel_named(member_text(secret, "name")) != CHANNELS && json_object_get(in_use, id) == NULL;
}

void channel_reset(struct channel *c, enum channel_kind kind, unsigned receiver, const char *id, const json_t *changes)
{
    json_decref(c->told);
    json_decref(c->subjects);
    json_decref(c->told_alone);
    json_decref(c->owed);
    json_decref(c->sending);
    json_decref(c->attempts);
    *c = (struct channel){.kind = kind, .receiver = receiver};
    if (id[0] == 0)
        return;
    snprintf(c->id, sizeof(c->id), "%s", id);
    c->told = json_object();
    c->subjects = json_object();
    c->told_alone = json_object();
    c->owed = json_object();
    c->start_epoch = member_count(json_array_get(changes, json_array_size(changes) - 1), "epoch");
}

/* ---- who sends ---- */

/* This receiver's part of another member's channel_report(). A report without a list applies to all receivers. */
static json_t *report_of_receiver(const struct channel *c, json_t *report)
{
    const json_t *differences = json_object_get(report, "receivers");
    json_t *own;

    if (differences != NULL && c->receiver >= json_array_size(differences))
        return NULL;
    own = json_copy(report);
    for (unsigned i = 0; i <= c->receiver; i++)
        json_object_update(own, json_array_get(differences, i));
    return own;
}

static void adopt_record(struct channel *c, const json_t *theirs)
{
    if (member_count(theirs, "told_epoch") > c->told_epoch)
        c->told_epoch = member_count(theirs, "told_epoch");
    if (member_count(theirs, "told_window") > c->told_window)
        c->told_window = member_count(theirs, "told_window");
    if (member_count(theirs, "version") > c->version) {
        c->version = member_count(theirs, "version");
        json_object_clear(c->owed);
        json_object_clear(c->told);
        json_object_update(c->told, json_object_get(theirs, "told"));
    }
    if (member_count(theirs, "subjects_version") > c->subjects_version) {
        c->subjects_version = member_count(theirs, "subjects_version");
        json_object_clear(c->owed);
        json_object_clear(c->subjects);
        json_object_update_new(c->subjects, json_deep_copy(json_object_get(theirs, "subjects")));
    }
}

static void forget_ended_subjects(struct channel *c)
{
    json_t *kept = json_object();

    EACH_KEY(c->told, key)
        json_add(kept, key, json_incref(json_object_get(c->subjects, key)));
    json_replace(&c->subjects, kept);
}

/* Adopts the newest record. Returns whether this node is the sender. */
static bool compare_with_others(struct channel *c, const struct notify_view *v)
{
    bool sender = v->alarms->informed;

    EACH_PAIR(v->reports, name, report) {
        json_auto_t *theirs = report_of_receiver(c, json_object_get(report, channel_names[c->kind]));
        bool ahead = member_flag(theirs, "raft_leader") != v->raft_leader ? !v->raft_leader : strcmp(name, v->name) < 0;

        if (!member_is(theirs, "id", c->id))
            continue;
        if (ahead && member_flag(theirs, "informed") && !member_flag(theirs, "failing"))
            sender = false;
        adopt_record(c, theirs);
    }
    forget_ended_subjects(c);
    return sender;
}

/* ---- the record's subjects ---- */

static const char *record_key(const char *code, const char *member, char ret[EVENT_KEY_LEN])
{
    snprintf(ret, EVENT_KEY_LEN, "%s %s", code, member);
    return ret;
}

static const char *alarm_key(const json_t *event, char ret[EVENT_KEY_LEN])
{
    snprintf(ret, EVENT_KEY_LEN, "%s %s %s", member_text(event, "code"), member_text(event, "member"),
             member_text(event, "subject"));
    return ret;
}

/* Once it is, further subjects count as told with their code and member. */
static bool subjects_are_full(const struct channel *c)
{
    return json_dumpb(c->subjects, NULL, 0, JSON_COMPACT) > SUBJECTS_LEN_MAX;
}

static void record_subject(struct channel *c, const char *key, const char *subject, uint64_t level)
{
    json_t *subjects;

    if (subjects_are_full(c))
        return;
    if (json_object_get(c->subjects, key) == NULL)
        json_add(c->subjects, key, json_object());
    subjects = json_object_get(c->subjects, key);
    json_add(subjects, subject, json_integer((json_int_t)level));
    json_add(subjects, "", json_integer((json_int_t)member_count(c->told, key)));
    c->subjects_version++;
}

/* An alarm whose subject was not recorded had the text of the first finding with its code and member. */
static void name_told_subjects(struct channel *c, const struct judgement *j)
{
    char key[EVENT_KEY_LEN];

    EACH_OF(j->list, j->nr, f) {
        uint64_t level = member_count(c->told, record_key(f->code, f->member, key));

        if (f->subject[0] != 0 && f->level >= level && level > member_count(json_object_get(c->subjects, key), ""))
            record_subject(c, key, f->subject, level);
    }
}

/* ---- what is sent ---- */

static void add_event(json_t *events, const char *kind, json_t *event)
{
    json_add_text(event, "event", kind);
    json_array_append_new(events, event);
}

static bool is_own_isolation(const struct channel *c, const char *code, const char *member)
{
    return strcmp(member, c->node) == 0 &&
           (strcmp(code, "no_majority") == 0 || strcmp(code, "no_cluster") == 0 || strcmp(code, "member_refused") == 0);
}

static bool is_news(const struct channel *c, const struct alarm *a)
{
    char key[EVENT_KEY_LEN];

    record_key(a->code, a->member, key);
    if (is_own_isolation(c, a->code, a->member))
        return a->level > member_count(c->told_alone, key);
    if (a->level > member_count(c->told, key))
        return true;
    return a->subject[0] != 0 && a->level > member_count(json_object_get(c->subjects, key), a->subject) &&
           !subjects_are_full(c);
}

static void add_beginnings(json_t *events, struct channel *c, const struct notify_view *v, bool alone)
{
    const struct judgement *j = v->judgement;
    char key[EVENT_KEY_LEN];

    EACH_OF(j->list, j->nr, f) {
        const struct alarm *a = alarms_find(v->alarms, f);
        json_t *event;

        if (a == NULL || is_own_isolation(c, f->code, f->member) != alone || !is_news(c, a))
            continue;
        if (f != judgement_find_about(j, f->code, f->member, f->subject)) /* the first is the worst */
            continue;
        event = finding_json(f);
        json_add_text(event, "level", finding_level_name(a->level));
        json_object_set_new(c->owed, alarm_key(event, key), event);
    }
    EACH_PAIR(c->owed, known, event) {
        if (is_own_isolation(c, member_text(event, "code"), member_text(event, "member")) == alone)
            add_event(events, "began", json_incref(event));
    }
}

static enum finding_level told_level(const json_t *told, const char *key)
{
    return member_count(told, key) >= FINDING_WRONG ? FINDING_WRONG : FINDING_RISK;
}

static json_t *end_json(const char *code, const char *member, const char *subject)
{
    json_t *event = json_pack("{s:s, s:s?}", "code", code, "member", member[0] != 0 ? member : NULL);

    json_add_text(event, "subject", subject);
    return event;
}

/* A receiver may know an alarm by its code and member alone. So it gets "ended" only when all subjects have. */
static void add_ends(json_t *events, const struct channel *c, const struct notify_view *v, json_t *told)
{
    if (v->alarms->informed_ms < ALARM_FORGOTTEN_MS) /* this node may not have seen every finding yet */
        return;
    EACH_KEY(told, key) {
        size_t len = strcspn(key, " ");
        const char *member = key + len + (key[len] != 0);
        json_t *subjects = json_object_get(c->subjects, key);
        char code[NAME_LEN];

        snprintf(code, sizeof(code), "%.*s", (int)len, key);
        if (!alarms_may_end(v->judgement, code, member))
            continue;
        if (alarms_are_over(v->alarms, code, member, "", told_level(told, key))) {
            add_event(events, "ended", end_json(code, member, ""));
            continue;
        }
        EACH_KEY(subjects, subject) {
            if (subject[0] != 0 && alarms_are_over(v->alarms, code, member, subject, told_level(subjects, subject)))
                add_event(events, "partly_ended", end_json(code, member, subject));
        }
    }
}

static void add_failovers(json_t *events, const struct channel *c, const json_t *changes)
{
    EACH_ITEM(changes, change) {
        const char *cause = member_text(change, "cause"), *to = member_text(change, "to");
        const char *fault = member_text(change, "fault"); /* of a switchover that nobody has requested */
        uint64_t epoch = member_count(change, "epoch");

        if (epoch > c->told_epoch && epoch > c->start_epoch && (judge_is_failover(cause) || fault[0] != '\0')) {
            add_event(events, "failover",
                      json_pack("{s:s, s:s, s:I, s:o, s:s, s:s}", "code", "recent_failover", "member", to, "epoch",
                                (json_int_t)epoch, "what",
                                json_sprintf("%s has taken over from %s at %s (%s)", to, member_text(change, "from"),
                                             member_text(change, "time"), fault[0] != '\0' ? fault : cause),
                                "advice", "see pgquorum history --phases", "runbook",
                                "docs/runbooks/leader-changed.md"));
        }
    }
}

/* The Raft log of a starting node is applied anew, so only the time tells that a procedure has ended before. */
static void add_maintenance(json_t *events, const struct channel *c, const struct notify_view *v)
{
    const struct state_procedure *p = v->window;
    bool is_new = p != NULL && p->id > c->told_window && procedure_changed_us(p, v->wall_us) >= c->start_us;
    json_t *report = is_new ? window_report(p, v->changes) : NULL;

    if (report != NULL)
        add_event(events, "maintenance", report);
}

/* All that this node should tell the receiver, the failovers first. */
static void find_news(json_t *events, struct channel *c, const struct notify_view *v, bool sender)
{
    uint64_t now_ms = v->alarms->now_ms;

    if (v->alarms->informed) {
        add_failovers(events, c, v->changes);
        c->newest_epoch = member_count(json_array_get(events, json_array_size(events) - 1), "epoch");
        add_maintenance(events, c, v);
        if (json_array_size(events) == 0)
            c->untold_ms = 0;
        else if (c->untold_ms == 0)
            c->untold_ms = now_ms;
        if (!sender && now_ms < c->untold_ms + UNTOLD_MS)
            json_array_clear(events);
    }
    if (!v->removed) {
        add_beginnings(events, c, v, true);
        add_ends(events, c, v, c->told_alone);
    }
    if (sender) {
        name_told_subjects(c, v->judgement);
        add_beginnings(events, c, v, false);
        add_ends(events, c, v, c->told);
    }
}

/* ---- which events make the next message (S118) ----
 *
 *   whole --refused--> subject only --refused--> set aside --refused although another was accepted--> given up
 *
 * Only whole events share a message. An event is set aside, and not given up at once, because the receiver may be
 * refusing everything, or everything from this host. Its entry in c->attempts has its "form", and from its last attempt
 * "tried_ms", the channel's count "accepted", and "aside_ms", the time until the next. */

enum event_form { FORM_WHOLE, FORM_SUBJECT, FORM_SET_ASIDE };

/* Returns the event's key in c->attempts. All waiting failovers share one key, which keeps them in order. That is
 * needed because the shared record stores only the newest failover that was delivered. */
static const char *event_key(const struct channel *c, const json_t *event, char ret[EVENT_KEY_LEN])
{
    if (member_is(event, "event", "failover")) {
        snprintf(ret, EVENT_KEY_LEN, "failover %" PRIu64, c->newest_epoch);
    } else {
        snprintf(ret, EVENT_KEY_LEN, "%s %s %s %s", member_text(event, "event"), member_text(event, "code"),
                 member_text(event, "member"), member_text(event, "subject"));
    }
    return ret;
}

static uint64_t last_attempt(const struct channel *c, const json_t *event, const char *field)
{
    char key[EVENT_KEY_LEN];

    return member_count(json_object_get(c->attempts, event_key(c, event, key)), field);
}

static void forget_other_attempts(struct channel *c, const json_t *events)
{
    json_t *kept = json_object();
    char key[EVENT_KEY_LEN];

    EACH_ITEM(events, event) {
        event_key(c, event, key);
        json_add(kept, key, json_incref(json_object_get(c->attempts, key)));
    }
    json_replace(&c->attempts, kept);
}

static bool stays_aside(const struct channel *c, const json_t *event, uint64_t now_ms)
{
    return last_attempt(c, event, "form") == FORM_SET_ASIDE && last_attempt(c, event, "accepted") == c->accepted &&
           now_ms < last_attempt(c, event, "tried_ms") + last_attempt(c, event, "aside_ms");
}

/* One cause raises its alarms over several seconds, and they should make one message. A failover never waits,
 * nor does a risk whose harm is so near. */
static bool waits_for_more(struct channel *c, const struct alarms *alarms, const json_t *events)
{
    bool expected = alarms->ends_soon;

    EACH_ITEM(events, event) {
        uint64_t after_s = member_count(event, "alarm_after");

        if (member_is(event, "event", "failover") || (after_s != 0 && after_s < ALARM_WRONG_S))
            return false;
        if (member_is(event, "event", "began"))
            expected = alarms->begins_soon;
    }
    if (c->gather_ms == 0)
        c->gather_ms = alarms->now_ms;
    return expected && alarms->informed && alarms->now_ms < c->gather_ms + ALARM_SOON_MS;
}

/* Returns the events of the next message, or NULL. */
static json_t *choose_events(struct channel *c, const struct alarms *alarms, const json_t *events)
{
    json_auto_t *whole = json_array();
    json_t *next = NULL; /* the one that has not been tried for longest */

    c->waiting = 0;
    c->subject_only = false;
    EACH_ITEM(events, event) {
        if (stays_aside(c, event, alarms->now_ms))
            continue;
        c->waiting++;
        if (last_attempt(c, event, "form") == FORM_WHOLE)
            json_array_append(whole, event);
        if (next == NULL || last_attempt(c, event, "tried_ms") < last_attempt(c, next, "tried_ms"))
            next = event;
    }
    if (json_array_size(whole) == 0)
        c->gather_ms = 0;
    else if (c->failures < FAILURES_TOGETHER)
        return waits_for_more(c, alarms, whole) ? NULL : json_incref(whole);
    if (next == NULL)
        return NULL;
    c->subject_only = last_attempt(c, next, "form") != FORM_WHOLE;
    return json_pack("[O]", next);
}

void channel_begin_test(struct channel *c)
{
    assert(c->sending == NULL && c->test != 0);
    c->sending = json_array();
    c->sending_test = c->test;
    c->subject_only = false;
    if (c->kind != CHANNEL_HEARTBEAT)
        add_event(c->sending, "test", json_pack("{s:s}", "what", "this is a test message"));
}

static void stop_failing(struct channel *c)
{
    c->failing = false;
    c->failures = 0;
}

static void advance_heartbeat(struct channel *c, const struct notify_view *v, bool sender)
{
    /* A node that has only just begun to judge sends no heartbeat, because a finding's grace may still hide a fault. */
    bool well = v->alarms->informed_ms >= ALARM_FORGOTTEN_MS && judgement_level(v->judgement) < FINDING_WRONG;

    if (!sender || !well)
        stop_failing(c);
    else if (v->alarms->now_ms >= c->next_ms)
        c->sending = json_array();
}

/* A failed test is repeated while there is nothing else to send. */
static void advance_messages(struct channel *c, const struct notify_view *v, bool sender)
{
    uint64_t now_ms = v->alarms->now_ms;
    json_auto_t *events = json_array(), *chosen = NULL;

    find_news(events, c, v, sender);
    forget_other_attempts(c, events);
    chosen = choose_events(c, v->alarms, events);
    if (json_array_size(events) == 0 && c->test_outcome != DELIVERY_FAILED)
        stop_failing(c);
    if (now_ms < c->next_ms || c->rate_ms > now_ms + (uint64_t)(BURST - 1) * INTERVAL_MS)
        return;
    if (chosen != NULL)
        c->sending = json_incref(chosen);
    else if (c->test_outcome == DELIVERY_FAILED)
        channel_begin_test(c);
}

bool channel_advance(struct channel *c, const struct notify_view *v)
{
    bool sender;

    if (c->id[0] == 0 || c->sending != NULL)
        return false;
    snprintf(c->node, sizeof(c->node), "%s", v->name);
    c->start_us = c->start_us != 0 ? MIN(c->start_us, v->wall_us) : v->wall_us;
    sender = compare_with_others(c, v);
    c->sending_test = 0;
    if (c->test != c->tested)
        channel_begin_test(c);
    else if (c->kind == CHANNEL_HEARTBEAT)
        advance_heartbeat(c, v, sender);
    else
        advance_messages(c, v, sender);
    return c->sending != NULL;
}

/* ---- the outcome ---- */

static void record_beginning(struct channel *c, const json_t *event, const char *key)
{
    bool wrong = member_is(event, "level", finding_level_name(FINDING_WRONG));
    bool alone = is_own_isolation(c, member_text(event, "code"), member_text(event, "member"));
    enum finding_level level = wrong ? FINDING_WRONG : FINDING_RISK;
    char owed[EVENT_KEY_LEN];

    if (alone) {
        json_add(c->told_alone, key, json_integer(level));
    } else if (level > member_count(c->told, key)) {
        json_add(c->told, key, json_integer(level));
        c->version++;
    }
    if (json_given(event, "subject") != NULL)
        record_subject(c, key, member_text(event, "subject"), level);
    json_object_del(c->owed, alarm_key(event, owed));
}

static void record_told(struct channel *c, const json_t *event)
{
    char key[EVENT_KEY_LEN];

    record_key(member_text(event, "code"), member_text(event, "member"), key);
    if (member_is(event, "event", "began")) {
        record_beginning(c, event, key);
    } else if (member_is(event, "event", "partly_ended")) {
        json_object_del(json_object_get(c->subjects, key), member_text(event, "subject"));
        c->subjects_version++;
    } else if (member_is(event, "event", "ended")) {
        json_object_del(c->told_alone, key);
        if (json_object_del(c->told, key) == 0)
            c->version++;
        if (json_object_del(c->subjects, key) == 0)
            c->subjects_version++;
    } else if (member_is(event, "event", "maintenance")) {
        c->told_window = MAX(c->told_window, member_count(event, "procedure"));
    } else {
        if (member_count(event, "epoch") > c->told_epoch)
            c->told_epoch = member_count(event, "epoch");
        c->version++;
    }
}

static void record_event(struct channel *c, const json_t *event, enum delivery_outcome outcome, uint64_t now_ms)
{
    uint64_t form = last_attempt(c, event, "form"), aside_ms = last_attempt(c, event, "aside_ms");
    bool given_up =
        outcome == DELIVERY_REFUSED && form == FORM_SET_ASIDE && c->accepted > last_attempt(c, event, "accepted");
    char key[EVENT_KEY_LEN];

    if (outcome == DELIVERY_ACCEPTED || given_up) {
        record_told(c, event);
        return;
    }
    if (outcome == DELIVERY_REFUSED)
        form = c->subject_only ? FORM_SET_ASIDE : FORM_SUBJECT;
    if (outcome == DELIVERY_REFUSED && form == FORM_SET_ASIDE) {
        aside_ms = aside_ms == 0 ? ASIDE_FIRST_MS : 2 * aside_ms;
        aside_ms = aside_ms < ASIDE_MAX_MS ? aside_ms : ASIDE_MAX_MS;
    }
    json_add(c->attempts, event_key(c, event, key),
             json_pack("{s:I, s:I, s:I, s:I}", "form", (json_int_t)form, "tried_ms", (json_int_t)now_ms, "accepted",
                       (json_int_t)c->accepted, "aside_ms", (json_int_t)aside_ms));
}

static void note_accepted(struct channel *c, uint64_t now_ms)
{
    stop_failing(c);
    c->accepted++;
    c->next_ms = c->kind == CHANNEL_HEARTBEAT ? now_ms + HEARTBEAT_MS : 0;
    if (c->sending_test != 0) {
        c->refusal[0] = 0;
    } else if (json_array_size(c->sending) == c->waiting) { /* the parts of a long message count as one */
        c->rate_ms = (c->rate_ms > now_ms ? c->rate_ms : now_ms) + INTERVAL_MS;
        c->gather_ms = 0;
    }
}

static void note_failed(struct channel *c, uint64_t now_ms)
{
    c->retry_ms = c->failures == 0 ? RETRY_FIRST_MS : 2 * c->retry_ms;
    c->retry_ms = c->retry_ms < RETRY_MAX_MS ? c->retry_ms : RETRY_MAX_MS;
    c->next_ms = now_ms + c->retry_ms;
    c->failures++;
    c->failing = true;
}

/* The channel counts as failing, which makes other members try, only once the bare subject is refused too. Otherwise
 * the receiver would get that subject from each member. */
static void note_refused(struct channel *c, const char *error)
{
    snprintf(c->refusal, sizeof(c->refusal), "a message was refused: %s", error);
    c->failures = 0;
    if (c->subject_only)
        c->failing = true;
}

void channel_done(struct channel *c, uint64_t now_ms, uint64_t wall_us, enum delivery_outcome outcome,
                  const char *error)
{
    assert(c->sending != NULL && (outcome == DELIVERY_ACCEPTED) == (error == NULL));
    assert(!c->subject_only || json_array_size(c->sending) == 1); /* a subject names only one event */
    if (c->sending_test != 0) {
        c->tested = c->sending_test;
        c->test_outcome = outcome;
    } else {
        EACH_ITEM(c->sending, event)
            record_event(c, event, outcome, now_ms);
    }
    if (error != NULL) {
        c->error_us = wall_us;
        snprintf(c->error, sizeof(c->error), "%s", error);
    }
    if (error == NULL)
        note_accepted(c, now_ms);
    else if (outcome == DELIVERY_FAILED || c->kind == CHANNEL_HEARTBEAT)
        note_failed(c, now_ms);
    else
        note_refused(c, error);
    json_replace(&c->sending, NULL);
}

/* ---- the report ---- */

/* What compare_with_others() needs of each receiver. */
static json_t *shared_record(const struct channel *c)
{
    return json_pack("{s:o, s:I, s:I, s:I, s:o, s:I, s:b}", "told", json_copy(c->told), "told_epoch",
                     (json_int_t)c->told_epoch, "told_window", (json_int_t)c->told_window, "version",
                     (json_int_t)c->version, "subjects", json_deep_copy(c->subjects), "subjects_version",
                     (json_int_t)c->subjects_version, "failing", c->failing);
}

/* A status is limited in size, so each receiver lists only how it differs from the one before. */
static json_t *differences_of(const struct channel *receivers, unsigned nr, json_t *report)
{
    json_auto_t *before = json_incref(report);
    json_t *list = json_array();

    EACH_OF(receivers, nr, c) {
        json_t *record = shared_record(c), *difference = json_object();

        EACH_PAIR(record, key, value) {
            if (!json_equal(value, json_object_get(before, key)))
                json_object_set(difference, key, value);
        }
        json_array_append_new(list, difference);
        json_replace(&before, record);
    }
    return list;
}

/* The channel is failing if all its receivers are. "problem" also covers a single receiver, and a refusal. */
json_t *channel_report(const struct channel *receivers, unsigned nr, const struct notify_view *v)
{
    const struct channel *last_error = receivers;
    bool failing = true, test_failed = false;
    uint64_t tested = UINT64_MAX;
    json_t *report;

    if (nr == 0)
        return NULL;
    report = shared_record(receivers);
    EACH_OF(receivers, nr, c) {
        failing &= c->failing;
        test_failed |= c->test_outcome != DELIVERY_ACCEPTED;
        if (c->tested < tested)
            tested = c->tested;
        if (c->error_us > last_error->error_us)
            last_error = c;
        json_add_text(report, "problem", c->failing ? c->error : c->refusal);
    }
    json_object_update_new(report, json_pack("{s:s, s:b, s:b, s:I, s:b, s:b, s:s, s:I}", "id", receivers->id,
                                             "informed", v->alarms->informed, "raft_leader", v->raft_leader, "tested",
                                             (json_int_t)tested, "test_failed", test_failed, "failing", failing,
                                             "error", last_error->error, "error_us", (json_int_t)last_error->error_us));
    if (receivers->kind == CHANNEL_MAIL)
        json_add(report, "receivers", differences_of(receivers, nr, report));
    return report;
}

const char *channel_problem(const json_t *report)
{
    return member_text(report, member_flag(report, "failing") ? "error" : "problem");
}

/* ---- findings ---- */

/* Reports a channel that fails. A failed heartbeat is only a risk, because no heartbeat is sent while any finding is
 * `wrong`, so it could never recover. */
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
        if (f == NULL && channel_problem(channel)[0] != 0)
            f = FINDING_ADD(j, notify_failing, NULL, m->shown.name, channel_names[kind], channel_problem(channel));
    }
    if (f == NULL && !has_secret)
        f = FINDING_ADD(j, notify_failing, NULL, "the cluster", channel_names[kind], "no member has its secret");
    if (f == NULL)
        return;
    finding_about(f, "%s", channel_names[kind]);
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
