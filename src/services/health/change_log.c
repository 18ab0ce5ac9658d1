#include "change_log.h"

#include "agent/pooler/report.h"
#include "http/internal.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/state.h"
#include "raft/storage/storage_file.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#define FILE_NAME "changes.json"

enum { CHANGES_MAX = 50, TEXT_MAX = 1 << 18 };

void change_log_open(struct change_log *c)
{
    uint8_t *bytes = NULL;
    size_t len = 0;

    if (fs_read_file(c->fs, FILE_NAME, &bytes, &len, NULL) == 0 && bytes != NULL)
        c->changes = json_loadb((const char *)bytes, len, 0, NULL);
    free(bytes);
    if (!json_is_array(c->changes))
        json_replace(&c->changes, json_array());
    buf_init(&c->text, TEXT_MAX);
}

void change_log_close(struct change_log *c)
{
    json_decref(c->changes);
    buf_close(&c->text);
}

static void write_file(struct work *work)
{
    struct change_log *c = (struct change_log *)work;

    (void)fs_replace(c->fs, FILE_NAME, "changes.tmp", &c->text, 0, NULL, NULL); /* the log has the change too */
}

static void written(struct work *work)
{
    ((struct change_log *)work)->writing = false;
}

static void save(struct change_log *c)
{
    text_auto *text = json_dumps(c->changes, JSON_COMPACT);

    c->unsaved = false;
    if (text == NULL)
        return;
    buf_clear(&c->text);
    buf_append(&c->text, text, strlen(text));
    c->writing = true;
    c->work = (struct work){.run = write_file, .done = written};
    c->port->submit(c->port->ctx, &c->work);
}

static void record(struct change_log *c, const struct primary_change *change)
{
    json_t *row = json_object(), *phases = json_object();
    uint64_t total_ms = 0;
    buf_auto text = {.max = REASON_LEN};
    enum change_phase end = change->routed ? CHANGE_PHASES : CHANGE_ROUTE;

    for (enum change_phase phase = 0; phase < end; phase++) {
        json_add(phases, change_phase_name(phase), json_integer((json_int_t)change->phase_ms[phase]));
        buf_printf(&text, "%s%s %" PRIu64, phase == 0 ? "" : ", ", change_phase_name(phase), change->phase_ms[phase]);
        total_ms += change->phase_ms[phase];
    }
    log_info(c->log, "the primary changed from %s to %s (%s) in %" PRIu64 " ms: %s", change->from, change->to,
             change_cause_name(change->cause), total_ms, buf_cstr(&text));
    json_add(row, "time", json_time(c->clock->wall_us(c->clock->ctx) / 1000000 * 1000000, 'T'));
    json_add(row, "epoch", json_integer((json_int_t)change->epoch));
    json_add_text(row, "from", change->from);
    json_add_text(row, "to", change->to);
    json_add(row, "from_timeline", json_integer(change->from_timeline));
    json_add(row, "timeline", json_integer(change->timeline));
    json_add_text(row, "cause", change_cause_name(change->cause));
    if (change->fault != NULL)
        json_add_text(row, "fault", change->fault);
    if (change->released_lsn != 0)
        json_add(row, "released_lsn", json_lsn(change->released_lsn));
    json_add_text(row, "detail", change->detail);
    json_add(row, "phases_ms", phases);
    json_add(row, "total_ms", json_integer((json_int_t)total_ms));
    json_array_append_new(c->changes, row);
    while (json_array_size(c->changes) > CHANGES_MAX)
        json_array_remove(c->changes, 0);
    c->unsaved = true;
}

static void read_statuses(struct agent *a, struct change_input *in)
{
    struct dcs_peer peers[MEMBERS_MAX];
    unsigned peers_nr = dcs_peers(agent_dcs(a), peers, MEMBERS_MAX);

    if (strcmp(in->lock->holder, agent_config(a)->name) == 0) {
        in->holder = agent_self(a);
        in->heard_ms = in->now_ms;
        in->holds = true;
    }
    for (unsigned i = 0; i < peers_nr; i++) {
        if (peers[i].status != NULL) {
            in->newest_epoch = MAX(in->newest_epoch, peers[i].status->seen_epoch);
            in->newest_ms = MAX(in->newest_ms, peers[i].status_ms);
        }
    }
    for (unsigned i = 0; i < peers_nr && in->holder == NULL; i++) {
        if (peers[i].status != NULL && strcmp(peers[i].status->name, in->lock->holder) == 0) {
            in->holder = peers[i].status;
            in->heard_ms = peers[i].status_ms;
        }
    }
}

static const char *fault_of(const struct state_procedure *p)
{
    if (p != NULL && strcmp(p->kind, PROCEDURE_SESSION_SWITCHOVER) == 0)
        return "it refused every session";
    if (p != NULL && strcmp(p->kind, PROCEDURE_SCRUB) == 0 && strcmp(p->step, "hand_over") == 0)
        return "it had damaged pages";
    return NULL;
}

static enum change_route route_to(const struct member_status *holder)
{
    if (holder == NULL || (holder->vip.address[0] == 0 && holder->pgbouncer == NULL))
        return ROUTE_NONE;
    if ((holder->vip.address[0] != 0 && !holder->vip.held) || !report_all_active(holder->pgbouncer))
        return ROUTE_PENDING;
    return ROUTE_DONE;
}

void change_log_run(struct change_log *c, struct agent *a)
{
    const struct state *s = agent_state(a);
    struct change_input in = {.now_ms = c->clock->now_ms(c->clock->ctx), .lock = &s->lock};
    struct primary_change change;

    if (s->request.id != 0 && s->request.scheduled_at_us <= c->clock->wall_us(c->clock->ctx))
        in.request = s->request.kind;
    if (s->request.last_grant_epoch != 0)
        in.granted_request = s->request.last_id;
    in.restore = s->transition.heir[0] != '\0';
    in.fault = fault_of(state_running_procedure(&s->procedures));
    in.quorum = agent_quorum(a);
    read_statuses(a, &in);
    if (c->watch.state == WATCH_PROMOTE || c->watch.state == WATCH_ROUTE)
        in.route = route_to(in.holder);
    if (change_watch_step(&c->watch, &in, &change))
        record(c, &change);
    if (c->unsaved && !c->writing)
        save(c);
}
