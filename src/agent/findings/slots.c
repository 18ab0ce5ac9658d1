/* Rules about the replication slots of consumers. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/slots.h"
#include "pgquorum/agent/slots_automatic.h"
#include "pgquorum/agent/slots_members.h"
#include "pgquorum/agent/slots_stopped.h"
#include "pgquorum/agent/slots_undeclared.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/dynconf_entries.h"
#include "pgquorum/pgdata/pgconf.h"
#include "pgquorum/pgdata/pgparse.h"

#include <stdio.h>
#include <string.h>

enum {
    GAP_SHOWN_US = 600 * 1000 * 1000,
    STALLED_S = 10,
    PLUGIN_LIST_SINCE = 140000
}; /* earlier versions had no more updates */

static const char default_plugins[] = "pgoutput, test_decoding";

/* A standby restarts for its copy by itself within seconds. These conditions last longer. */
static void judge_automatic_copy(struct judgement *j, const struct forecast_member *m, const struct slot_status *slot)
{
    char advice[FINDING_TEXT_LEN];

    if (slot->condition == SLOT_NO_SPARE) {
        snprintf(advice, sizeof(advice),
                 "the copy needs a restart, during which commits wait or are on one disk only. When that suits you: "
                 "pgquorum restart %s",
                 m->shown.name);
    } else if (slot->condition == SLOT_DEFERRED) {
        snprintf(advice, sizeof(advice),
                 "it restarts for the copy within ten minutes; to have it now: pgquorum restart %s", m->shown.name);
    } else if (slot->condition == SLOT_WAL_MISSING) {
        snprintf(advice, sizeof(advice), "let the slot's consumer catch up, or drop the slot");
    } else {
        return;
    }
    finding_about(FINDING_ADD(j, slot_unprotected, m->shown.name, slot->name, m->shown.name, advice), "%s", slot->name)
        ->grace_ms = GRACE_OPERATION_MS;
}

void judge_slots(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const struct state *state = in->state;

    EACH_OF(state->slots, state->slots_nr, slot) {
        if (state_slot_lost(slot))
            finding_about(FINDING_ADD(j, slot_lost, NULL, slot->name, slot->reason), "%s", slot->name);
        else if (slot->previous != 0 && clock_recent(slot->wall_us, GAP_SHOWN_US, v->wall_us))
            finding_about(FINDING_ADD(j, slot_gap, NULL, slot->name), "%s", slot->name);
    }
    EACH_MEMBER(in, m)
    {
        if (!judge_has_postgres(m))
            continue;
        EACH_OF(m->shown.status->slots, m->shown.status->slots_nr, slot) {
            if (json_object_get(v->dynconf->slots, slot->name) == NULL)
                continue;
            if (member_flag(json_object_get(v->dynconf->slots, slot->name), "automatic"))
                judge_automatic_copy(j, m, slot);
            if (slot->condition == SLOT_LAGGING) {
                finding_about(FINDING_ADD(j, slot_copy_lags, m->shown.name, slot->name, m->shown.name), "%s",
                              slot->name);
            }
            if (m->shown.leader && slots_owner(state, v->dynconf->slots, slot->name) == NULL &&
                slots_consumer_missing(state, m->shown.status, slot))
                finding_about(FINDING_ADD(j, slot_consumer_missing, m->shown.name, slot->name), "%s", slot->name);
        }
    }
}

const struct forecast_member *judge_member_of_slot(const struct judge_input *in, const char *slot)
{
    EACH_MEMBER(in, m)
    {
        char own[NAME_LEN];

        slot_name(m->shown.name, own);
        if (same_text(own, slot))
            return m;
    }
    return NULL;
}

/* One finding stands for all consumers, since they wait for the same standby. The agent takes a standby that does not
 * stream off its own list, and gets the time for that. */
void judge_own_stalled_consumers(struct judgement *j, const struct judge_input *in)
{
    const struct forecast *f = in->forecast;
    const struct pg_facts *pg = f->view.pg;
    const struct pg_slot *stalled = FIRST_OF(pg->slots, pg->slots_nr, slot, slot->failover && slot->active);
    const struct forecast_member *owner = judge_member_of_slot(in, f->laggard.slot);
    const char *member = owner != NULL ? owner->shown.name : NULL;
    char stranger[REASON_LEN], state[NAME_LEN] = "does not stream";
    struct finding *finding;

    if (stalled == NULL || f->laggard_s < STALLED_S)
        return;
    snprintf(stranger, sizeof(stranger), "the standby of slot %s", f->laggard.slot);
    if (f->laggard.streams)
        snprintf(state, sizeof(state), "is %u s behind", f->laggard_s);
    finding = FINDING_ADD(j, slot_consumer_stalled, member != NULL ? member : f->view.name, stalled->name,
                          member != NULL ? member : stranger, state);
    finding->grace_ms = f->laggard.streams ? GRACE_MOMENT_MS : AWAITED_MS + GRACE_MOMENT_MS;
}

/* 0: never. */
static uint64_t alarm_after_ms(const struct dynconf *d, const struct pg_slot *slot)
{
    uint64_t ms;

    if (dynconf_slot_alarm_after(json_object_get(d->slots, slot->name), &ms))
        return ms;
    return slot_ignored(d->ignore_slots, slot) ? 0 : ms;
}

void judge_own_stopped_consumers(struct judgement *j, const struct judge_input *in)
{
    const struct forecast *f = in->forecast;
    const struct pg_facts *pg = f->view.pg;
    unsigned count = 0;

    if (f->stopped == NULL || !f->view.lock.ours || !pg_is_open(pg))
        return;
    EACH_OF(pg->slots, pg->slots_nr, slot) {
        uint64_t ms = stopped_for_ms(f->stopped, slot->name), limit_ms = alarm_after_ms(f->view.dynconf, slot);

        if (limit_ms == 0 || ms < limit_ms || ++count > FINDINGS_OF_ONE_CAUSE)
            continue;
        finding_about(FINDING_ADD(j, slot_consumer_stopped, f->view.name, slot->name, ms / 60000), "%s", slot->name);
    }
}

void judge_lost_slots(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    json_auto_t *lost = json_from_text(m->shown.status->lost_slots);
    char reason[REASON_LEN];

    (void)in;
    snprintf(reason, sizeof(reason), "it was not permanent when %s became the primary", m->shown.name);
    EACH_KEY(lost, name) {
        finding_about(FINDING_ADD(j, slot_lost, NULL, name, reason), "%s", name);
    }
}

/* A name as a value in YAML, which reads JSON's strings too. To be freed; NULL if it is no UTF-8. */
static char *yaml_string(const char *name)
{
    json_auto_t *string = json_string(name);

    return json_dumps(string, JSON_ENCODE_ANY);
}

static void declaring_command(const struct pg_slot *slot, bool use_slots, struct buf *ret)
{
    text_auto *database = yaml_string(slot->database);
    text_auto *plugin = yaml_string(slot->plugin);
    buf_auto setting = {.max = FINDING_TEXT_LEN};

    if (slot->logical) {
        buf_printf(&setting, "slots.%s={type: logical, database: %s, plugin: %s}", slot->name,
                   database != NULL ? database : "DATABASE", plugin != NULL ? plugin : "PLUGIN");
    } else {
        buf_printf(&setting, "slots.%s={type: physical}", slot->name);
    }
    buf_printf(ret, "pgquorum edit-config %s-s", use_slots ? "" : "-s postgresql.use_slots=true ");
    buf_shell_word(ret, buf_cstr(&setting));
}

/* Whether the primary would declare this slot, given slots_automatic and the present commit module. */
static bool could_be_automatic(const struct judge_input *in, const struct pg_slot *slot)
{
    const struct ha_view *v = &in->forecast->view;

    return automatic_possible(v->dynconf) && automatic_suits(slot, v->dynconf->ignore_slots) &&
           json_object_size(v->dynconf->slots) < SLOTS_MAX;
}

void judge_own_undeclared_slots(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const struct forecast_member *self = forecast_holder(in->forecast);
    bool has_successor = ANY_OF(v->peers, v->peers_nr, peer, !peer->witness);
    json_auto_t *ignored = NULL;
    struct finding *last = NULL;
    unsigned count = 0;

    if (!v->lock.ours || self == NULL || !judge_has_postgres(self) || v->pg->recovery || !has_successor)
        return;
    ignored = json_from_text(self->shown.status->ignored_slots);
    EACH_OF(v->pg->slots, v->pg->slots_nr, slot) {
        const struct slot_status *shown = member_status_slot(self->shown.status, slot->name);
        const char *detail = slot->failover ? ", despite its failover option" : "";
        bool automatic = could_be_automatic(in, slot);
        buf_auto command = {.max = FINDING_TEXT_LEN};

        if (shown == NULL || shown->condition == SLOT_NEW || !undeclared_at_risk(ignored, shown))
            continue;
        if (++count > FINDINGS_OF_ONE_CAUSE)
            continue;
        if (automatic && !v->dynconf->slots_automatic && v->pg->holds_all) {
            buf_printf(&command, "pgquorum edit-config -s slots_automatic=true");
        } else {
            declaring_command(slot, v->dynconf->use_slots, &command);
        }
        last = FINDING_ADD(j, slot_undeclared, v->name, slot->name, detail, buf_cstr(&command));
        finding_about(last, "%s", slot->name);
    }
    if (count > FINDINGS_OF_ONE_CAUSE)
        text_append(last->what, sizeof(last->what), "; `pgquorum slots` lists %u more", count - FINDINGS_OF_ONE_CAUSE);
}

static bool lists_plugin(const char *list, const char *plugin)
{
    static const char separators[] = ", \t\"";

    while (*list != '\0') {
        size_t len = strcspn(list, separators);

        if (len == strlen(plugin) && strncmp(list, plugin, len) == 0)
            return true;
        list += len;
        list += strspn(list, separators);
    }
    return false;
}

/* The plugins that this member's server allows, or will allow after its minor update. */
static const char *allowed_plugins(const struct ha_view *v)
{
    const json_t *parameters = json_object_get(v->dynconf->postgresql, "parameters");
    const char *configured = json_string_value(json_object_get(parameters, PGCONF_PLUGIN_LIST));

    if (v->pg->has_plugin_list)
        return v->pg->plugin_list;
    return configured != NULL ? configured : default_plugins;
}

/* Reports a declared slot whose plugin PostgreSQL refuses, while there is still time: before the update that brings the
 * list, and on the standbys. The advice adds all missing plugins at once. */
void judge_own_plugins(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    const char *allowed = allowed_plugins(v), *first = NULL, *first_plugin = NULL;
    bool may_be_cut = strlen(allowed) >= sizeof(v->pg->plugin_list) - 1;
    char wanted[2 * REASON_LEN];
    struct finding *f;

    if (v->pg->run != PG_RUN_UP || v->pg->query_ms == 0 || !v->dynconf->use_slots || may_be_cut)
        return;
    if (!v->pg->has_plugin_list && v->pg->server_version < PLUGIN_LIST_SINCE)
        return;
    snprintf(wanted, sizeof(wanted), "%s", allowed);
    EACH_PAIR(v->dynconf->slots, name, slot) {
        const char *plugin = member_text(slot, "plugin");

        if (!member_is(slot, "type", "logical") || lists_plugin(wanted, plugin))
            continue;
        text_append_item(wanted, sizeof(wanted), ", ", plugin);
        if (first == NULL) {
            first = name;
            first_plugin = plugin;
        }
    }
    if (first == NULL)
        return;
    f = FINDING_ADD(j, slot_plugin_unlisted, v->name, first, v->name,
                    v->pg->has_plugin_list ? "" : " after PostgreSQL's next minor update", first_plugin, wanted);
    f->level = v->pg->has_plugin_list && !v->pg->recovery ? FINDING_WRONG : FINDING_RISK;
}
