#include "state_private.h"

#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/released.h"

#include <assert.h>
#include <endian.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Applying: each command is decoded, looked up among the remembered ones of its proposer, judged by
 * the rule of its type (state_lock.c, state_records.c) and remembered. */

#define FNV_START 0xcbf29ce484222325u

static uint64_t fnv(uint64_t hash, const void *bytes, size_t len)
{
    const uint8_t *at = bytes;

    for (size_t i = 0; i < len; i++)
        hash = (hash ^ at[i]) * 0x100000001b3u;
    return hash;
}

static uint64_t fnv_u64(uint64_t hash, uint64_t v)
{
    v = htole64(v);
    return fnv(hash, &v, sizeof v);
}

unsigned state_reject(struct state_result *ret, const char *fmt, ...)
{
    ret->err = ERR_REJECTED;
    FORMAT_ARGUMENTS(ret->reason, sizeof ret->reason, fmt);
    return 0;
}

/* ---- applying ---- */

static const struct {
    state_rule *apply;
    enum order order;
} rules[] = {
    [COMMAND_NOOP] = {state_rule_noop, ORDER_NONE},
    [COMMAND_CLUSTER] = {state_rule_cluster, ORDER_NONE},
    [COMMAND_SYSTEM_ID] = {state_rule_system_id, ORDER_NONE},
    [COMMAND_CONFIG] = {state_rule_config, ORDER_NONE},
    [COMMAND_GRANT] = {state_rule_grant, ORDER_NONE},
    [COMMAND_SEAL] = {state_rule_seal, ORDER_NONE},
    [COMMAND_FREE] = {state_rule_free, ORDER_NONE},
    [COMMAND_RELEASE] = {state_rule_release, ORDER_NONE},
    [COMMAND_GRANT_PRIMARY] = {state_rule_grant, ORDER_NONE},
    [COMMAND_RELEASE_UNUSED] = {state_rule_release, ORDER_NONE},
    [COMMAND_TTL] = {state_rule_ttl, ORDER_NONE},
    [COMMAND_TTL_LOWER] = {state_rule_ttl_lower, ORDER_NONE},
    [COMMAND_UNENFORCED] = {state_rule_mark, ORDER_MARK},
    [COMMAND_ENFORCED] = {state_rule_mark, ORDER_MARK},
    [COMMAND_ABANDONED] = {state_rule_mark, ORDER_MARK},
    [COMMAND_STATUS] = {state_rule_status, ORDER_STATUS},
    [COMMAND_SYNC] = {state_rule_sync, ORDER_SYNC},
    [COMMAND_MEMBER] = {state_rule_member, ORDER_MEMBER},
    [COMMAND_MEMBER_REMOVE] = {state_rule_member_remove, ORDER_NONE},
    [COMMAND_REQUEST] = {state_rule_request, ORDER_REQUEST},
    [COMMAND_REQUEST_CLEAR] = {state_rule_request_clear, ORDER_NONE},
    [COMMAND_HISTORY] = {state_rule_history, ORDER_NONE},
    [COMMAND_FAILSAFE] = {state_rule_failsafe, ORDER_FAILSAFE},
    [COMMAND_ADMIT] = {state_rule_admit, ORDER_NONE},
    [COMMAND_ROLE] = {state_rule_role, ORDER_MEMBER},
    [COMMAND_TURN] = {state_rule_turn, ORDER_NONE},
    [COMMAND_TIMELINE] = {state_rule_timeline, ORDER_NONE},
    [COMMAND_ORIGIN] = {state_rule_origin, ORDER_NONE},
    [COMMAND_SLOT] = {state_rule_slot, ORDER_NONE},
    [COMMAND_REPLACE] = {state_rule_replace, ORDER_NONE},
    [COMMAND_REPLACED] = {state_rule_replaced, ORDER_NONE},
    [COMMAND_TOKEN] = {state_rule_token, ORDER_NONE},
    [COMMAND_TOKEN_REVOKE] = {state_rule_token_revoke, ORDER_NONE},
    [COMMAND_TOKEN_USE] = {state_rule_token_use, ORDER_NONE},
    [COMMAND_PROCEDURE] = {state_rule_procedure, ORDER_NONE},
    [COMMAND_CAUGHT_UP] = {state_rule_caught_up, ORDER_NONE},
    [COMMAND_CONFIG_FRACTIONAL] = {state_rule_config, ORDER_NONE},
    [COMMAND_SLOT_AUTOMATIC] = {state_rule_slot_automatic, ORDER_NONE},
    [COMMAND_SAFE_DEFAULTS] = {state_rule_safe_defaults, ORDER_NONE},
    [COMMAND_COUNTS] = {state_rule_counts, ORDER_NONE},
    [COMMAND_ONE_DISK] = {state_rule_one_disk, ORDER_NONE},
    [COMMAND_SITE_ALONE] = {state_rule_site_alone, ORDER_NONE},
    [COMMAND_SYNC_OUTSIDER] = {state_rule_sync, ORDER_SYNC},
};

static struct state_proposer *proposer_find(const struct state *s, uint64_t proposer)
{
    return proposer != 0 ? FIND_BY(s->proposers, s->proposers_nr, proposer, proposer) : NULL;
}

static const struct state_outcome *outcome_find(const struct state_proposer *p, uint64_t sequence)
{
    return p != NULL ? FIND_BY(p->outcomes, p->outcomes_nr, sequence, sequence) : NULL;
}

/* A new proposer's place: a further one, or that of the one unused for longest. Its outcomes begin
 * empty. NULL: out of memory, nothing changed. */
static struct state_proposer *proposer_add(struct state *s, uint64_t proposer)
{
    struct state_proposer *p;

    if (s->proposers_nr < PROPOSERS_MAX) {
        p = realloc(s->proposers, (s->proposers_nr + 1) * sizeof *p);
        if (p == NULL)
            return NULL;
        s->proposers = p;
        p += s->proposers_nr++;
    } else {
        p = s->proposers;
        for (unsigned i = 1; i < s->proposers_nr; i++) {
            if (s->proposers[i].used_index < p->used_index)
                p = &s->proposers[i];
        }
        free(p->outcomes);
    }
    *p = (struct state_proposer){.proposer = proposer};
    return p;
}

/* Whether the pair is one that may still be judged. A sequence at or below a forgotten one may have
 * been accepted long ago; one that a newer command of the same node to the same record overtook
 * would undo that one. Both have no effect any more. */
static bool in_order(const struct state_proposer *p, const struct command *c,
                     struct state_result *ret)
{
    enum order order = rules[c->type].order;

    if (c->sequence <= p->forgotten && p->forgotten != 0)
        state_reject(ret,
                     "too late: the outcome of this proposal is no longer known; check the state before repeating it");
    else if (order != ORDER_NONE && c->sequence < p->newest[order])
        state_reject(ret, "superseded by a newer %s of the same node", command_type_name(c->type));
    else
        return true;
    return false;
}

static void remember(struct state_proposer *p, const struct command *c, uint64_t index,
                     const struct state_result *result)
{
    enum order order = rules[c->type].order;
    struct state_outcome *outcome;

    if (p->outcomes_nr == PROPOSALS_KEPT) {
        if (p->outcomes[0].sequence > p->forgotten)
            p->forgotten = p->outcomes[0].sequence;
        p->outcomes_nr--;
        memmove(p->outcomes, p->outcomes + 1, p->outcomes_nr * sizeof p->outcomes[0]);
    }
    outcome = &p->outcomes[p->outcomes_nr++];
    *outcome = (struct state_outcome){.sequence = c->sequence, .index = index, .err = result->err};
    memcpy(outcome->reason, result->reason, sizeof outcome->reason);
    if (order != ORDER_NONE && c->sequence > p->newest[order])
        p->newest[order] = c->sequence;
}

/* All memory that applying may need, so that nothing fails midway. */
static int reserve(struct state *s, const struct command *c, struct state_proposer **ret)
{
    struct state_proposer *p = proposer_find(s, c->proposer);
    struct state_outcome *outcomes = NULL;

    if ((c->type == COMMAND_HISTORY && state_history_reserve(s) != 0) ||
        ((c->type == COMMAND_SLOT || c->type == COMMAND_SLOT_AUTOMATIC) && state_slots_reserve(s) != 0))
        return ERR_NOMEM;
    *ret = NULL;
    if (c->proposer == 0)
        return 0;
    if (p == NULL || p->outcomes_nr < PROPOSALS_KEPT) {
        outcomes = realloc(p == NULL ? NULL : p->outcomes,
                           ((p == NULL ? 0 : p->outcomes_nr) + 1) * sizeof *outcomes);
        if (outcomes == NULL)
            return ERR_NOMEM;
        if (p != NULL)
            p->outcomes = outcomes;
    }
    if (p == NULL) {
        p = proposer_add(s, c->proposer);
        if (p == NULL) {
            free(outcomes);
            return ERR_NOMEM;
        }
        p->outcomes = outcomes;
    }
    *ret = p;
    return 0;
}

static void apply_new(struct state *s, uint64_t index, struct command *c, struct state_result *ret)
{
    struct state_proposer *p;

    ret->err = reserve(s, c, &p);
    if (ret->err != 0)
        return;
    ret->index = index;
    /* Also if the rule rejects the command: its bytes stay in the log. */
    if (command_format(c->type) > 1 && command_format(c->type) > s->cluster.format)
        s->cluster.format = command_format(c->type);
    if (p == NULL || in_order(p, c, ret))
        ret->changed = rules[c->type].apply(s, c, ret);
    if (s->sync.standbys_nr > 0)
        s->one_disk_accepted = false;
    released_read(s, ret->changed);
    if (p != NULL)
        remember(p, c, index, ret);
}

void state_apply(struct state *s, uint64_t index, const void *bytes, size_t len,
                 struct state_result *ret)
{
    struct state_result result = {0};
    struct state_proposer *p;
    const struct state_outcome *first;
    struct command c;

    assert(index > s->index);
    result.err = command_decode(bytes, len, &c);
    if (result.err != 0)
        goto out;
    assert(c.type < sizeof rules / sizeof rules[0]);
    p = proposer_find(s, c.proposer);
    first = outcome_find(p, c.sequence);
    if (first != NULL) {
        result.repeated = true;
        result.err = first->err;
        result.index = first->index;
        memcpy(result.reason, first->reason, sizeof result.reason);
    } else {
        apply_new(s, index, &c, &result);
    }
    command_close(&c);
    if (result.err != 0 && result.err != ERR_REJECTED)
        goto out;
    p = proposer_find(s, c.proposer);
    if (p != NULL)
        p->used_index = index;
    s->index = index;
    s->digest = fnv(fnv_u64(s->digest, index), bytes, len);
out:
    if (result.err != 0 && result.err != ERR_REJECTED)
        snprintf(result.reason, sizeof result.reason, "%s", err_text(result.err));
    *ret = result;
}

void state_skip(struct state *s, uint64_t index)
{
    assert(index > s->index);
    s->index = index;
}

void state_init(struct state *s)
{
    *s = (struct state){.digest = FNV_START};
}

void state_close(struct state *s)
{
    fields_close(state_fields, s);
    fields_close(state_fields_12, s);
    state_init(s);
}

uint64_t state_digest(const struct state *s)
{
    buf_auto b = {.max = SIZE_MAX / 2};

    state_snapshot(s, &b);
    return b.failed ? 0 : fnv(FNV_START, b.bytes, b.len);
}

/* ---- looking ---- */

uint64_t state_newest_sequence(const struct state *s, uint64_t proposer)
{
    const struct state_proposer *p = proposer_find(s, proposer);
    uint64_t newest = p == NULL ? 0 : p->forgotten;

    for (unsigned i = 0; p != NULL && i < p->outcomes_nr; i++) {
        if (p->outcomes[i].sequence > newest)
            newest = p->outcomes[i].sequence;
    }
    return newest;
}

uint64_t state_last_proposal(const struct state *s, uint64_t *ret_index)
{
    uint64_t proposer = 0;

    *ret_index = 0;
    for (unsigned i = 0; i < s->proposers_nr; i++) {
        if (s->proposers[i].used_index > *ret_index) {
            *ret_index = s->proposers[i].used_index;
            proposer = s->proposers[i].proposer;
        }
    }
    return proposer;
}

bool state_lacks_proposal(const struct state *s, uint64_t proposer, uint64_t index)
{
    const struct state_proposer *p = proposer_find(s, proposer);

    if (proposer == 0 || index > s->index)
        return false;
    if (p != NULL)
        return p->used_index < index;
    /* proposer_add() would have dropped an older one first. */
    return s->proposers_nr < PROPOSERS_MAX || ANY_OF(s->proposers, s->proposers_nr, other, other->used_index < index);
}

bool state_failsafe_has(const struct state *s, uint64_t node_id)
{
    return ids_contain(s->failsafe.ids, s->failsafe.ids_nr, node_id);
}

bool state_unfenced(const struct state *s)
{
    return s->request.id != 0 && s->lock.holder[0] != 0 && strcmp(s->request.unfenced, s->lock.holder) == 0;
}

bool state_failsafe_allows(const struct state *s, uint64_t node_id)
{
    const struct state_member *ordered;

    if (s->failsafe.ids_nr == 0 || state_failsafe_has(s, node_id))
        return true;
    ordered = state_unfenced(s) ? state_find_member(s, s->request.candidate) : NULL;
    return ordered != NULL && ordered->node_id == node_id;
}

bool state_sync_has(const struct state *s, const char *name)
{
    if (!s->sync.active)
        return false;
    return strcmp(s->sync.primary, name) == 0 || names_contain(s->sync.standbys, s->sync.standbys_nr, name);
}

const char *lock_phase_name(enum lock_phase phase)
{
    static const char *const names[] = {[LOCK_FREE] = "free", [LOCK_HELD] = "held", [LOCK_SEALED] = "sealed"};

    return (unsigned)phase <= LOCK_SEALED ? names[phase] : "unknown";
}
