#include "http/internal.h"

#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/agent/slots_members.h"
#include "pgquorum/agent/slots_undeclared.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/secret_settings.h"

#include <string.h>

/* GET /slots: every declared replication slot on every member, and whether a failover now would be safe for its
 * consumer (docs/logical/slots.md). */

static bool may_lead(const struct ha_view *view, const struct agent_member *m)
{
    struct ha_peer candidate;

    candidate_named(view, m->name, &candidate);
    return eligible_for(view, &candidate, LEAD_EVER);
}

static bool reachable(const struct agent_member *m)
{
    return m->status != NULL && m->age_ms <= HTTP_FRESH_MS && m->status->state == PG_RUNNING;
}

/* With slots_strict, it does not take over by itself. */
static bool strictly_excluded(const struct ha_view *view, const struct agent_member *m)
{
    struct ha_peer candidate;

    candidate_named(view, m->name, &candidate);
    return view->dynconf->slots_strict && candidate.slots_missing;
}

static bool in_standby_site(const struct ha_view *view, const struct agent_member *m)
{
    struct ha_peer candidate;

    candidate_named(view, m->name, &candidate);
    return candidate.standby_site && !candidate.witness;
}

/* A logical slot cannot have the name of a member's own one: what is there serves no consumer. */
static bool name_in_use(const char *name, const json_t *declared, const struct agent_member *members, unsigned n)
{
    char own[NAME_LEN];

    for (unsigned i = 0; i < n && member_is(declared, "type", "logical"); i++) {
        slot_name(members[i].name, own);
        if (members[i].record != NULL && strcmp(own, name) == 0)
            return true;
    }
    return false;
}

/* `missing`: the condition without a slot. */
static json_t *slot_on_member(const struct agent_member *m, const struct slot_status *slot, enum slot_condition missing,
                              bool *ret_ready)
{
    enum slot_condition condition = slot != NULL ? slot->condition : missing;
    json_t *row = json_object();

    *ret_ready = condition == SLOT_READY && reachable(m);
    json_add(row, "condition", json_string(slot_condition_name(condition)));
    if (!reachable(m))
        json_add(row, "reason", json_string("this member does not answer, or its PostgreSQL does not run"));
    else if (condition != SLOT_READY)
        json_add(row, "reason", json_string(slot_condition_text(condition)));
    if (slot == NULL || slot->restart_lsn == 0)
        return row;
    json_add(row, "active", json_boolean(slot->active));
    json_add(row, "generation", json_integer((json_int_t)slot->generation));
    json_add(row, "restart_lsn", json_lsn(slot->restart_lsn));
    if (slot->logical)
        json_add(row, "confirmed_lsn", json_lsn(slot->confirmed_lsn));
    json_add(row, "retained_bytes", json_integer((json_int_t)member_status_retained(m->status, slot)));
    json_add_text(row, "wal_status", slot_wal_text(slot->wal));
    return row;
}

/* It has the slot as it is declared now: not one that the newest configuration has done away with. */
static bool up_to_date(const struct http *h, const struct agent_member *m)
{
    return m->status->slots_version == agent_state(h->agent)->config.version;
}

static const struct state_member *owner_of(const struct http *h, const char *name)
{
    return slots_owner(agent_state(h->agent), agent_dynconf(h->agent)->slots, name);
}

static const struct state_slot *generation_of(const struct state *s, const char *name)
{
    return FIND_NAMED(s->slots, s->slots_nr, name);
}

static void add_generation(json_t *row, const struct state_slot *recorded)
{
    json_add(row, "generation", json_integer((json_int_t)recorded->generation));
    json_add(row, "since", json_time(recorded->wall_us, 'T'));
    json_add(row, "since_lsn", json_lsn(recorded->lsn));
    json_add(row, "gaps", json_integer(recorded->gaps));
    json_add_true(row, "generation_ended", recorded->recovered);
    json_add_true(row, "lost", state_slot_lost(recorded));
    if (recorded->previous == 0)
        return;
    json_add(row, "last_gap",
             json_pack("{s:o, s:o, s:I}", "from", json_lsn(recorded->lost_lsn), "to", json_lsn(recorded->lsn),
                       "previous_generation", (json_int_t)recorded->previous));
    json_add_text(json_object_get(row, "last_gap"), "reason", recorded->reason);
}

/* Clause 12: it keeps more WAL than it may. */
static bool over_budget(struct http *h, const struct slot_status *slot, uint64_t end)
{
    uint64_t max;
    bool drop;

    dynconf_slot_budget(json_object_get(agent_dynconf(h->agent)->slots, slot->name), &max, &drop);
    return max != 0 && slot->restart_lsn != 0 && end > slot->restart_lsn && end - slot->restart_lsn > max;
}

/* Where each earlier timeline ended, oldest first. */
static json_t *forks_json(const struct state *s)
{
    json_t *forks = json_array();

    for (unsigned i = 0; i < s->history_nr; i++)
        json_array_append_new(forks, json_pack("{s:I, s:o}", "timeline", (json_int_t)s->history[i].timeline, "lsn",
                                               json_lsn(s->history[i].lsn)));
    return forks;
}

/* Safe: the primary serves the consumer, whoever takes over does, and there is somebody. */
static json_t *slot_row(struct http *h, const char *name, const json_t *declared, const struct agent_member *members,
                        unsigned n, const struct ha_view *view, bool *ret_safe)
{
    const struct state_member *owner = owner_of(h, name); /* a member's own slot has no generation */
    const struct state_slot *recorded = owner == NULL ? generation_of(agent_state(h->agent), name) : NULL;
    json_t *row = json_object(), *on = json_object();
    bool clash = name_in_use(name, declared, members, n);
    unsigned successors = 0;
    bool safe = true, all = true, over = false, unread = false;
    enum slot_wal wal = SLOT_WAL_UNKNOWN;

    json_object_update(row, (json_t *)(uintptr_t)declared);
    for (unsigned i = 0; i < n; i++) {
        const struct slot_status *slot =
            members[i].status != NULL && !clash ? member_status_slot(members[i].status, name) : NULL;
        enum slot_condition missing = !may_lead(view, &members[i]) ? SLOT_NOT_HERE : clash ? SLOT_CLASH : SLOT_ABSENT;
        bool ready;

        if (members[i].record == NULL || members[i].record->role == MEMBER_WITNESS)
            continue;
        if (owner != NULL && strcmp(owner->name, members[i].name) == 0) { /* it needs no slot for itself */
            successors += !members[i].leader && may_lead(view, &members[i]) && reachable(&members[i]);
            continue;
        }
        json_add(on, members[i].name, slot_on_member(&members[i], slot, missing, &ready));
        json_add_true(json_object_get(on, members[i].name), "standby_site", in_standby_site(view, &members[i]));
        if (owner != NULL)
            json_object_del(json_object_get(on, members[i].name), "generation");
        else
            ready = ready && recorded != NULL && slot->generation == recorded->generation;
        if (members[i].leader && slot != NULL) {
            over = over_budget(h, slot, member_status_lsn(members[i].status));
            wal = slot->wal;
            unread = owner == NULL && slots_consumer_missing(agent_state(h->agent), members[i].status, slot);
            json_add(row, "wal_end", json_lsn(member_status_lsn(members[i].status)));
        }
        if (!members[i].leader && !may_lead(view, &members[i]))
            continue;
        all = all && ready && up_to_date(h, &members[i]);
        if (!members[i].leader && !reachable(&members[i]))
            continue;
        successors += !members[i].leader && !strictly_excluded(view, &members[i]);
        safe = safe && ready;
    }
    *ret_safe = safe && successors > 0;
    if (owner != NULL)
        json_add_text(row, "member", owner->name);
    if (recorded != NULL)
        add_generation(row, recorded);
    json_add(row, "safe_to_fail_over", json_boolean(*ret_safe));
    json_add(row, "ready", json_boolean(all && *ret_safe)); /* also on who does not answer now: clause 9 */
    json_add(row, "over_keep_max", json_boolean(over));
    json_add(row, "consumer_missing", json_boolean(unread));
    json_add_text(row, "wal_status", slot_wal_text(wal));
    json_add(row, "members", on);
    return row;
}

/* What else the leader has: nobody keeps a copy. */
static void add_undeclared(json_t *document, const struct agent_member *leader)
{
    json_auto_t *ignored = leader->status != NULL ? json_from_text(leader->status->ignored_slots) : NULL;
    json_t *slots = json_object();

    for (unsigned i = 0; leader->status != NULL && i < leader->status->slots_nr; i++) {
        const struct slot_status *slot = &leader->status->slots[i];
        bool ready;

        if (slot->condition == SLOT_FOREIGN || slot->condition == SLOT_NEW)
            json_add(slots, slot->name,
                     json_pack("{s:s, s:b, s:{s:o}}", "type", slot->logical ? "logical" : "physical", "at_risk",
                               undeclared_at_risk(ignored, slot), "members", leader->name,
                               slot_on_member(leader, slot, SLOT_ABSENT, &ready)));
    }
    json_add(document, "undeclared", slots);
}

static json_t *lost_json(const struct state *s)
{
    json_t *lost = json_object();

    EACH_OF(s->slots, s->slots_nr, slot) {
        if (state_slot_lost(slot))
            json_add(lost, slot->name, json_pack("{s:o, s:s}", "since", json_time(slot->wall_us, 'T'), "reason", slot->reason));
    }
    return lost;
}

/* Whether the primary's logical senders wait for the synchronous standbys. */
static bool consumers_held(const struct ha_view *view, const struct agent_member *members, unsigned n)
{
    return view->sync.active && ANY_OF(members, n, m, m->leader && m->status != NULL && m->status->holds_all);
}

void api_slots(struct http_request *r)
{
    struct http *h = r->http;
    struct agent_member members[MEMBERS_MAX];
    unsigned n = agent_members(h->agent, members, MEMBERS_MAX);
    json_t *document = json_object(), *slots = json_object();
    /* A row repeats its declaration, in which a key that we do not know may hold anything. */
    json_auto_t *config = json_pack("{s:O*}", "slots", agent_dynconf(h->agent)->slots);
    json_auto_t *shown = secret_settings_hide(config);
    struct ha_view view;
    bool all = true;

    agent_view(h->agent, &view);
    EACH_PAIR(json_object_get(shown, "slots"), name, declared) {
        bool safe;

        json_add(slots, name, slot_row(h, name, declared, members, n, &view, &safe));
        all = all && safe;
    }
    EACH_OF(members, n, m) {
        if (m->leader && m->status != NULL && ANY_OF(m->status->slots, m->status->slots_nr, slot, slot->condition == SLOT_NEW))
            all = false;
    }
    json_add(document, "scope", json_string(h->config->scope));
    json_add(document, "age_ms", json_integer((json_int_t)agent_slots_age_ms(h->agent)));
    json_add(document, "safe_to_fail_over", json_boolean(all));
    if (ANY_OF(members, n, m, in_standby_site(&view, m)))
        json_add_text(document, "needs_takeover", "site");
    else if (dcs_votes(agent_dcs(h->agent)).pair)
        json_add_text(document, "needs_takeover", "host");
    json_add(document, "slots", slots);
    json_add(document, "lost", lost_json(agent_state(h->agent)));
    json_add(document, "consumers_held", json_boolean(consumers_held(&view, members, n)));
    json_add(document, "forks", forks_json(agent_state(h->agent)));
    for (unsigned i = 0; i < n; i++) {
        if (members[i].leader)
            add_undeclared(document, &members[i]);
    }
    reply_json(r, 200, NULL, document);
}

/* The value of the metric with this index in slots_metrics(). */
static unsigned long long metric_value(struct http *h, const char *name, size_t metric)
{
    const struct member_status *self = agent_self(h->agent);
    const struct state_slot *recorded = generation_of(agent_state(h->agent), name);
    const struct state_member *owner = owner_of(h, name);
    const struct slot_status *own = member_status_slot(self, name);
    uint64_t values[] = {own != NULL ? own->condition == SLOT_READY : owner != NULL && strcmp(owner->name, self->name) == 0,
                         recorded != NULL ? recorded->generation : 0, recorded != NULL ? recorded->gaps : 0,
                         own != NULL && over_budget(h, own, member_status_lsn(self)),
                         own != NULL && own->wal > SLOT_WAL_RESERVED ? own->wal - SLOT_WAL_RESERVED : 0,
                         own != NULL && owner == NULL && slots_consumer_missing(agent_state(h->agent), self, own)};

    return values[metric];
}

void slots_metrics(struct http *h, const char *labels, struct buf *out)
{
    static const struct {
        const char *name, *type, *help;
    } metrics[] = {
        {"pgquorum_slot_ready", "gauge", "1 if this member could serve the slot's consumer after a failover."},
        {"pgquorum_slot_generation", "gauge", "Changes when the slot's consumer may have missed changes, or read undone ones."},
        {"pgquorum_slot_gaps_total", "counter", "How often the slot has got a new generation."},
        {"pgquorum_slot_over_keep_max", "gauge", "1 if the slot keeps more WAL on this member than its keep_max."},
        {"pgquorum_slot_wal_alarm", "gauge",
         "The slot's wal_status on this member: 0 reserved, 1 extended, 2 unreserved (about to be lost), 3 lost."},
        {"pgquorum_slot_consumer_missing", "gauge", "1 on the primary if no consumer has used the slot since the promotion."},
    };
    const struct state *s = agent_state(h->agent);
    int len = (int)strlen(labels) - 1; /* without the brace */

    for (size_t i = 0; i < sizeof metrics / sizeof metrics[0]; i++) {
        metric_head(out, metrics[i].name, metrics[i].type, metrics[i].help);
        for (unsigned k = 0; k < s->slots_nr; k++)
            buf_printf(out, "%s%.*s,slot=\"%s\"} %llu\n", metrics[i].name, len, labels, s->slots[k].name,
                       metric_value(h, s->slots[k].name, i));
        EACH_KEY(agent_dynconf(h->agent)->slots, name) {
            if (generation_of(s, name) != NULL)
                continue;
            if (owner_of(h, name) != NULL)
                buf_printf(out, "%s%.*s,slot=\"%s\"} %llu\n", metrics[i].name, len, labels, name, metric_value(h, name, i));
            else if (i == 0) /* never made: an alarm has to see that, too */
                buf_printf(out, "%s%.*s,slot=\"%s\"} 0\n", metrics[i].name, len, labels, name);
        }
    }
}
