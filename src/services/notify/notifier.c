#include "notifier.h"

#include "message.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/findings/alarms.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/findings/notify.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/engine.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SECRET_ARRIVES_MS = 3000 }; /* after the configuration that names it */

static void log_findings(const struct notifier *n, const struct judgement *j)
{
    struct log *log = n->secrets->log;

    EACH_OF(n->alarms.list, n->alarms.nr, a) {
        const struct finding *f = judgement_find_about(j, a->code, a->member, a->subject);
        const char *on = a->member[0] != 0 ? " on " : "", *colon = a->subject[0] != 0 ? ": " : "";

        if (a->change == ALARM_BEGAN) {
            log_info(log, "finding %s%s%s began (%s): %s", a->code, on, a->member, finding_level_name(f->level),
                     f->what);
        } else if (a->change == ALARM_RAISED) {
            log_warning(log, "finding %s%s%s lasts (%s)%s%s", a->code, on, a->member, finding_level_name(a->level),
                        colon, a->subject);
        } else if (a->change == ALARM_ENDED) {
            log_info(log, "finding %s%s%s ended%s%s", a->code, on, a->member, colon, a->subject);
        }
    }
}

static void deliver_next(struct destination *to)
{
    const struct notifier *n = to->delivery.ctx;

    for (unsigned i = 0; i < to->nr && to->delivery.child == NULL; i++) {
        struct channel *c = &to->receivers[to->turn];

        to->turn = (to->turn + 1) % to->nr;
        if (c->sending != NULL) {
            const struct config *config = agent_config(n->secrets->agent);
            json_auto_t *message = message_new(c, config->scope, config->name, n->clock->wall_us(n->clock->ctx));

            delivery_start(&to->delivery, c, to->secret, message);
        }
    }
}

static void delivered(struct delivery *d, enum delivery_outcome outcome, const char *error)
{
    struct destination *to = (struct destination *)d;
    struct notifier *n = d->ctx;
    struct channel *c = d->channel;
    char numbered[REASON_LEN];

    if (error != NULL && to->nr > 1) { /* anybody may read the error, so it has no address */
        snprintf(numbered, sizeof(numbered), "recipient %u of %u: %.200s", c->receiver + 1, to->nr, error);
        error = numbered;
    }
    if (error != NULL && (!c->failing || strcmp(error, c->error) != 0))
        log_warning(n->secrets->log, "notify %s: %s", channel_names[c->kind], error);
    else if (error == NULL && (c->failing || c->kind != CHANNEL_HEARTBEAT))
        log_info(n->secrets->log, "notify %s: delivered", channel_names[c->kind]);
    if (c->sending_test != 0)
        n->test_ended = true;
    channel_done(c, n->clock->now_ms(n->clock->ctx), n->clock->wall_us(n->clock->ctx), outcome, error);
    deliver_next(to);
}

/* Returns the content of a channel's secret. The secret must be named after this kind of channel, or an edit of the
 * configuration could have any other secret used as a destination. */
static json_t *secret_of(const struct notifier *n, enum channel_kind kind, const char *id)
{
    const json_t *secret = json_object_get(n->secrets->saved, id);

    secret = secret != NULL ? secret : json_object_get(n->secrets->unsaved, id);
    return channel_named(member_text(secret, "name")) == kind ? json_from_text(member_text(secret, "text")) : NULL;
}

static void destination_close(struct destination *to)
{
    delivery_stop(&to->delivery);
    for (unsigned i = 0; i < to->nr; i++)
        channel_reset(&to->receivers[i], CHANNELS, i, "", NULL);
    free(to->receivers);
    to->receivers = NULL;
    to->nr = 0;
    to->turn = 0;
    json_replace(&to->secret, NULL);
}

/* Sets the destination up from the secret `id`. An empty ID turns the destination off. */
static void destination_open(struct notifier *n, struct destination *to, enum channel_kind kind, const char *id,
                             const struct notify_view *v)
{
    destination_close(to);
    if (id[0] == 0)
        return;
    to->delivery.loop = n->loop;
    to->delivery.done = delivered;
    to->delivery.ctx = n;
    to->secret = secret_of(n, kind, id);
    to->receivers = calloc(delivery_receivers(to->secret), sizeof(*to->receivers));
    to->nr = to->receivers != NULL ? delivery_receivers(to->secret) : 0;
    for (unsigned i = 0; i < to->nr; i++) {
        channel_reset(&to->receivers[i], kind, i, id, v->changes);
        to->receivers[i].next_ms = v->alarms->now_ms + SECRET_ARRIVES_MS;
    }
}

/* Reads the `notify` section from the newest known state rather than the applied one. A node that starts without a
 * majority applies little of its Raft log, and must still know whom to notify. */
static void read_section(struct notifier *n)
{
    const struct state_config *stored = &dcs_known_state(agent_dcs(n->secrets->agent))->config;
    json_auto_t *config = NULL;

    if (stored->version == n->config_version)
        return;
    config = json_from_text(stored->json);
    if (config == NULL)
        return;
    n->config_version = stored->version;
    json_replace(&n->section, json_incref(json_object_get(config, "notify")));
}

static void run_configured(struct notifier *n, enum channel_kind kind, const struct notify_view *v, uint64_t test)
{
    const char *id = member_text(n->section, channel_names[kind]);
    struct destination *to = &n->configured[kind];

    if (to->secret == NULL) /* only the secret tells how many receivers there are */
        to->secret = secret_of(n, kind, id);
    if (to->nr == 0 || strncmp(id, to->receivers->id, SECRET_ID_LEN - 1) != 0) {
        destination_open(n, to, kind, id, v);
    } else if (to->nr != delivery_receivers(to->secret)) {
        uint64_t start_epoch = to->receivers->start_epoch; /* a change of primary since then is still to be told */

        destination_open(n, to, kind, id, v);
        for (unsigned i = 0; i < to->nr; i++)
            to->receivers[i].start_epoch = start_epoch;
    }
    for (unsigned i = 0; i < to->nr; i++) {
        if (test != 0)
            to->receivers[i].test = test;
        (void)channel_advance(&to->receivers[i], v);
    }
    deliver_next(to);
}

static void test_candidate(struct notifier *n, enum channel_kind kind, const struct notify_view *v,
                           const struct notify_test *test)
{
    struct destination *to = &n->candidates[kind];

    destination_open(n, to, kind, test->candidate, v);
    for (unsigned i = 0; i < to->nr; i++) {
        to->receivers[i].test = test->id;
        channel_begin_test(&to->receivers[i]);
    }
    deliver_next(to);
}

/* Advances one kind of channel. Returns its status report, or NULL if the channel is off. */
static json_t *run_channel(struct notifier *n, enum channel_kind kind, const struct notify_view *v,
                           const struct notify_test *test)
{
    bool of_candidate = test->candidate[0] != 0;
    json_t *report;

    if (of_candidate)
        test_candidate(n, kind, v, test);
    run_configured(n, kind, v, of_candidate ? 0 : test->id);
    report = channel_report(n->configured[kind].receivers, n->configured[kind].nr, v);
    if (report != NULL)
        json_add(report, "candidate", channel_report(n->candidates[kind].receivers, n->candidates[kind].nr, v));
    return report;
}

bool notifier_has_news(struct notifier *n)
{
    uint64_t version = dcs_known_state(agent_dcs(n->secrets->agent))->config.version;
    bool has_news = n->test_ended || version != n->noticed_version;

    n->noticed_version = version;
    return has_news;
}

void notifier_run(struct notifier *n, const struct judge_input *in, const struct judgement *j,
                  const struct notify_test *tests)
{
    struct agent *agent = n->secrets->agent;
    const struct engine *engine = dcs_engine(agent_dcs(agent));
    const struct forecast *f = in->forecast;
    json_auto_t *reports = json_object(), *report = json_object();
    const struct notify_view v = {.name = agent_config(agent)->name,
                                  .raft_leader = engine != NULL && engine_state(engine) == ENGINE_LEADER,
                                  .removed = in->removed,
                                  .alarms = &n->alarms,
                                  .judgement = j,
                                  .changes = in->local->changes,
                                  .window = window_newest(&in->state->procedures),
                                  .wall_us = f->view.wall_us,
                                  .reports = reports};

    n->test_ended = false;
    alarms_advance(&n->alarms, in, j);
    log_findings(n, j);
    read_section(n);
    for (const struct forecast_member *m = f->members; m < f->members + f->members_nr; m++) {
        if (!m->shown.self && !m->shown.absent && m->shown.status != NULL)
            json_add(reports, m->shown.name, json_from_text(m->shown.status->notify));
    }
    for (enum channel_kind kind = 0; kind < CHANNELS; kind++)
        json_add(report, channel_names[kind], run_channel(n, kind, &v, &tests[kind]));
    agent_publish_notify(agent, report);
}

void notifier_close(struct notifier *n)
{
    for (enum channel_kind kind = 0; kind < CHANNELS; kind++) {
        destination_close(&n->configured[kind]);
        destination_close(&n->candidates[kind]);
    }
    json_decref(n->section);
    free(n->alarms.list);
}
