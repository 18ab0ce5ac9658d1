#include "notifier.h"

#include "pgquorum/engine.h"
#include "pgquorum/json.h"

#include <stdlib.h>
#include <string.h>

enum { SECRET_ARRIVES_MS = 3000 }; /* after the configuration that names it */

static void log_findings(const struct notifier *n, const struct judgement *j)
{
    struct log *log = n->secrets->log;

    EACH_OF(n->alarms.list, n->alarms.nr, a) {
        const struct finding *f = judgement_find(j, a->code, a->member);
        const char *on = a->member[0] != 0 ? " on " : "";

        if (a->change == ALARM_BEGAN)
            log_info(log, "finding %s%s%s began (%s): %s", a->code, on, a->member, finding_level_name(f->level),
                     f->what);
        else if (a->change == ALARM_RAISED)
            log_warning(log, "finding %s%s%s lasts (%s)", a->code, on, a->member, finding_level_name(a->level));
        else if (a->change == ALARM_ENDED)
            log_info(log, "finding %s%s%s ended", a->code, on, a->member);
    }
}

static void delivered(struct delivery *d, const char *error)
{
    const struct notifier *n = d->ctx;
    struct channel *c = &d->channel;

    if (error != NULL && (!c->failing || strcmp(error, c->error) != 0))
        log_warning(n->secrets->log, "notify %s: %s", channel_names[c->kind], error);
    else if (error == NULL && (c->failing || c->kind != CHANNEL_HEARTBEAT))
        log_info(n->secrets->log, "notify %s: delivered", channel_names[c->kind]);
    channel_done(c, n->clock->now_ms(n->clock->ctx), n->clock->wall_us(n->clock->ctx), error);
}

/* The name keeps the configuration from putting another secret to this use. */
static json_t *secret_of(const struct notifier *n, const struct channel *c)
{
    const json_t *secret = json_object_get(n->secrets->saved, c->id);

    secret = secret != NULL ? secret : json_object_get(n->secrets->unsaved, c->id);
    return channel_named(member_text(secret, "name")) == c->kind ? json_from_text(member_text(secret, "text")) : NULL;
}

/* A node that starts without a majority applies little of its Raft log, and must still know whom to tell. */
static void read_section(struct notifier *n)
{
    const struct state_config *stored = &dcs_known_state(agent_dcs(n->secrets->agent))->config;
    json_auto_t *config = NULL;

    if (stored->version == n->config_version || (config = json_from_text(stored->json)) == NULL)
        return;
    n->config_version = stored->version;
    json_replace(&n->section, json_incref(json_object_get(config, "notify")));
}

static void run_channel(struct notifier *n, enum channel_kind kind, const struct notify_view *v, uint64_t test)
{
    const char *id = member_text(n->section, channel_names[kind]);
    struct delivery *d = &n->deliveries[kind];
    struct channel *c = &d->channel;

    if (strncmp(id, c->id, sizeof(c->id) - 1) != 0) {
        delivery_stop(d);
        channel_reset(c, kind, id, v->changes);
        d->loop = n->loop;
        d->done = delivered;
        d->ctx = n;
        c->next_ms = v->alarms->now_ms + SECRET_ARRIVES_MS;
    }
    c->test = test != 0 ? test : c->test;
    if (channel_advance(c, v)) {
        json_auto_t *secret = secret_of(n, c);

        delivery_start(d, secret, agent_config(n->secrets->agent)->scope, v->name, n->clock->wall_us(n->clock->ctx));
    }
}

void notifier_run(struct notifier *n, const struct judge_input *in, const struct judgement *j,
                  const uint64_t *tests)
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
                                  .reports = reports};

    alarms_advance(&n->alarms, in, j);
    log_findings(n, j);
    read_section(n);
    for (const struct forecast_member *m = f->members; m < f->members + f->members_nr; m++) {
        if (!m->shown.self && !m->shown.absent && m->shown.status != NULL)
            json_add(reports, m->shown.name, json_from_text(m->shown.status->notify));
    }
    for (enum channel_kind kind = 0; kind < CHANNELS; kind++) {
        run_channel(n, kind, &v, tests[kind]);
        json_add(report, channel_names[kind], channel_report(&n->deliveries[kind].channel, &v));
    }
    agent_publish_notify(agent, report);
}

void notifier_close(struct notifier *n)
{
    for (enum channel_kind kind = 0; kind < CHANNELS; kind++) {
        delivery_stop(&n->deliveries[kind]);
        channel_reset(&n->deliveries[kind].channel, kind, "", NULL);
    }
    json_decref(n->section);
    free(n->alarms.list);
}
