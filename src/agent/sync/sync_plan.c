#include "pgquorum/agent/sync.h"

#include "pgquorum/agent/arrival.h"

#include <assert.h>
#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/param.h>

#define say(step, ...) snprintf((step)->reason, REASON_LEN, __VA_ARGS__)

/* ---- sets of names ---- */

/* PostgreSQL compares names without case. */
static bool has(char names[][NAME_LEN], unsigned n, const char *name)
{
    return ANY_OF(names, n, entry, strcasecmp(*entry, name) == 0);
}

static bool rule_has(const struct sync_rule *rule, const char *name)
{
    return has((char(*)[NAME_LEN])(uintptr_t)rule->names, rule->names_nr, name);
}

bool sync_lists(const struct state_sync *record, const char *name)
{
    return record->active && has((char(*)[NAME_LEN])(uintptr_t)record->standbys, record->standbys_nr, name);
}

/* Insert in order, once. */
static void add(char names[][NAME_LEN], unsigned *n, const char *name)
{
    unsigned at = 0;

    if (*n == MEMBERS_MAX || has(names, *n, name))
        return;
    while (at < *n && strcmp(names[at], name) < 0)
        at++;
    memmove(names + at + 1, names + at, (*n - at) * sizeof(names[0]));
    snprintf(names[at], NAME_LEN, "%s", name);
    (*n)++;
}

/* ---- synchronous_standby_names ---- */

static bool plain_identifier(const char *name)
{
    if (strcasecmp(name, "any") == 0 || strcasecmp(name, "first") == 0)
        return false;
    if (!isalpha((unsigned char)name[0]) && name[0] != '_')
        return false;
    for (; *name != 0; name++) {
        if (!isalnum((unsigned char)*name) && *name != '_' && *name != '$')
            return false;
    }
    return true;
}

static void append(char *out, size_t *len, const char *text, size_t n)
{
    if (*len + n >= SYNC_NAMES_LEN)
        n = SYNC_NAMES_LEN - 1 - *len;
    memcpy(out + *len, text, n);
    *len += n;
    out[*len] = 0;
}

static void append_name(char *out, size_t *len, const char *name)
{
    if (plain_identifier(name)) {
        append(out, len, name, strlen(name));
        return;
    }
    append(out, len, "\"", 1);
    for (; *name != 0; name++) {
        if (*name == '"')
            append(out, len, "\"", 1);
        append(out, len, name, 1);
    }
    append(out, len, "\"", 1);
}

void sync_rule_text(const struct sync_rule *rule, bool any, char ret[SYNC_NAMES_LEN])
{
    char number[32];
    size_t len = 0;
    int n;

    ret[0] = 0;
    if (rule->n == 0)
        return;
    assert(rule->n <= rule->names_nr);
    if (rule->names_nr == 1 && !any) {
        append_name(ret, &len, rule->names[0]);
        return;
    }
    n = snprintf(number, sizeof(number), "%s%u (", any || rule->n < rule->names_nr ? "ANY " : "", rule->n);
    append(ret, &len, number, (size_t)n);
    for (unsigned i = 0; i < rule->names_nr; i++) {
        if (i > 0)
            append(ret, &len, ",", 1);
        append_name(ret, &len, rule->names[i]);
    }
    append(ret, &len, ")", 1);
}

static const char *spaces(const char *at)
{
    return at + strspn(at, " \t\r\n\f\v");
}

/* A name, quoted or not; NULL when there is none that is understood. */
static const char *parse_name(const char *at, char ret[NAME_LEN], bool *ret_quoted)
{
    size_t n = 0;

    *ret_quoted = *at == '"';
    if (*ret_quoted) {
        for (at++; *at != '"' || at[1] == '"'; at++) {
            at += *at == '"';
            if (*at == 0 || n == NAME_LEN - 1)
                return NULL;
            ret[n++] = *at;
        }
        at++;
    } else if (*at == '*') {
        ret[n++] = *at++;
    } else {
        while (isalnum((unsigned char)*at) || *at == '_' || *at == '$') {
            if (n == NAME_LEN - 1)
                return NULL;
            ret[n++] = *at++;
        }
    }
    ret[n] = 0;
    return n == 0 ? NULL : spaces(at);
}

static bool parse_list(const char *at, char end, struct sync_rule *rule)
{
    char name[NAME_LEN];
    unsigned before;
    bool quoted;

    for (;;) {
        at = parse_name(spaces(at), name, &quoted);
        before = rule->names_nr;
        if (at == NULL)
            return false;
        add(rule->names, &rule->names_nr, name);
        if (rule->names_nr == before) /* too many, or one that counts twice */
            return false;
        if (*at == end)
            return end == 0 || *spaces(at + 1) == 0;
        if (*at++ != ',')
            return false;
    }
}

static bool parse_rule(const char *text, struct sync_rule *rule)
{
    const char *at = spaces(text), *open;
    char word[NAME_LEN];
    bool quoted;
    char *end;

    if (*at == 0)
        return true;
    open = parse_name(at, word, &quoted);
    if (open != NULL && !quoted && (strcasecmp(word, "any") == 0 || strcasecmp(word, "first") == 0) &&
        isdigit((unsigned char)*open))
        at = open;
    if (!isdigit((unsigned char)*at)) { /* a plain list waits for its first connected one */
        rule->n = 1;
        return parse_list(at, 0, rule);
    }
    rule->n = (unsigned)strtoul(at, &end, 10);
    at = spaces(end);
    return *at == '(' && parse_list(at + 1, ')', rule);
}

void sync_rule_parse(const char *text, struct sync_rule *ret)
{
    memset(ret, 0, sizeof(*ret));
    if (!parse_rule(text, ret) || ret->n > ret->names_nr || rule_has(ret, "*"))
        memset(ret, 0, sizeof(*ret));
}

/* How many standbys a commit waits for, also if the value does not say which. */
static unsigned copies_awaited(const char *text)
{
    struct sync_rule rule = {0};

    return parse_rule(text, &rule) ? rule.n : 0;
}

/* ---- quorums ---- */

static bool has_successor(const struct state_sync *record)
{
    return record->standbys_nr > record->quorum;
}

/* Least `quorum` with which these standbys agree with the rule. With as many as there are standbys none
 * of them can be promoted without the primary's word, which agrees with every rule. */
static unsigned least_quorum(const struct state_sync *record, const struct sync_rule *rule)
{
    unsigned outside = 0; /* standbys that no commit waits for */
    unsigned q;

    for (unsigned i = 0; i < record->standbys_nr; i++)
        outside += !rule_has(rule, record->standbys[i]);
    for (q = 0; q < record->standbys_nr; q++) {
        /* The promotion set that meets the rule's names least takes those outside first. */
        unsigned met = q + 1 > outside ? q + 1 - outside : 0;

        if (rule->names_nr - met < rule->n)
            break;
    }
    return q;
}

bool sync_agree(const struct state_sync *record, const struct sync_rule *rule)
{
    return record->standbys_nr == 0 || record->quorum >= least_quorum(record, rule);
}

static unsigned home_names(const struct sync_view *v, const struct sync_rule *rule)
{
    unsigned n = 0;

    for (unsigned i = 0; i < rule->names_nr; i++)
        n += !rule_has(&v->remote, rule->names[i]) && strcmp(rule->names[i], SYNC_PLACEHOLDER) != 0;
    return n;
}

/* S82. Waiting for more of the same names, or for a name that never confirms, agrees with every record that did. */
static void require_remote(const struct sync_view *v, struct sync_rule *rule)
{
    unsigned home = home_names(v, rule);

    if (v->site_mode != SITES_SYNCHRONOUS)
        return;
    if (rule->names_nr == home && v->remote_required)
        add(rule->names, &rule->names_nr, SYNC_PLACEHOLDER);
    if (rule->names_nr > home && rule->n <= home)
        rule->n = home + 1;
}

/* What PostgreSQL must wait for so that the record's promises hold. */
static void rule_of_record(const struct sync_view *v, const struct state_sync *record, struct sync_rule *ret)
{
    memset(ret, 0, sizeof(*ret));
    memcpy(ret->names, record->standbys, sizeof(ret->names));
    ret->names_nr = record->standbys_nr;
    ret->n = has_successor(record) ? record->standbys_nr - record->quorum : 0;
    if (v->needs_standby && ret->names_nr == 0)
        add(ret->names, &ret->names_nr, SYNC_PLACEHOLDER);
    if (v->needs_standby && ret->n == 0)
        ret->n = 1;
    require_remote(v, ret);
    if (ret->n == 0)
        ret->names_nr = 0;
}

/* ---- members that were admitted again ---- */

uint64_t sync_admission(const struct state *s, const char *name)
{
    const struct state_member *member = state_find_member(s, name);

    return member != NULL ? state_admission(member->node_id) : 0;
}

bool sync_trusts(const struct state *s, const char *name)
{
    return state_sync_has(s, name) && sync_admission(s, name) <= s->sync.version;
}

bool sync_given_back(const struct state *s, const char *name, uint64_t node_id)
{
    return s->sync.active && s->sync.primary[0] == 0 && strcmp(s->transition.worker, name) == 0 &&
           strcmp(s->lock.holder, name) == 0 && state_admission(node_id) <= s->lock.granted_index &&
           s->lock.granted_index > s->transition.switched && !transition_bars(&s->transition, name);
}

bool sync_trusts_node(const struct state *s, const char *name, uint64_t node_id)
{
    return (sync_trusts(s, name) && state_admission(node_id) <= s->index) || sync_given_back(s, name, node_id);
}

bool sync_remove_admitted(const struct state *s, uint64_t index, struct state_sync *record)
{
    bool primary = sync_admission(s, record->primary) > index;
    unsigned before = record->standbys_nr;

    if (primary)
        record->primary[0] = 0;
    record->standbys_nr = 0;
    for (unsigned i = 0; i < before; i++) {
        if (sync_admission(s, record->standbys[i]) <= index)
            memmove(record->standbys[record->standbys_nr++], record->standbys[i], NAME_LEN);
    }
    record->quorum = MIN(record->quorum, record->standbys_nr); /* either way none is promoted without the primary */
    return primary || record->standbys_nr < before;
}

/* ---- candidates ---- */

/* A standby that cannot be promoted only stands in, so it yields to any other that streams (L28). */
static int compare_peers(const void *x, const void *y)
{
    const struct sync_peer *a = *(const struct sync_peer *const *)x;
    const struct sync_peer *b = *(const struct sync_peer *const *)y;

    if (a->returning != b->returning)
        return a->returning ? 1 : -1;
    if ((a->state_rank < 0) != (b->state_rank < 0))
        return a->state_rank < 0 ? 1 : -1;
    if (a->nofailover != b->nofailover)
        return a->nofailover ? 1 : -1;
    if (a->priority != b->priority)
        return a->priority > b->priority ? -1 : 1;
    if (a->state_rank != b->state_rank)
        return a->state_rank > b->state_rank ? -1 : 1;
    if (a->lsn != b->lsn)
        return a->lsn > b->lsn ? -1 : 1;
    return strcmp(a->name, b->name);
}

/* Standbys that one fault cuts off reach the limit a moment apart, so the other one must be far from it. */
static bool another_confirms(const struct sync_view *v, const struct sync_peer *stalled)
{
    for (const struct sync_peer *p = v->peers; p < v->peers + v->peers_nr; p++) {
        if (p->usable && !p->suspect && p->unconfirmed_ms < STALLED_AFTER_MS / 2 && p->flush_lsn > stalled->flush_lsn)
            return true;
    }
    return false;
}

/* S71, L21. A suspect standby never enters the set. Without another one it stays for wal_sender_timeout, which PostgreSQL
 * does not enforce while the standby's replies arrive, or after the clock has stepped back. If commits need a standby,
 * goal() keeps it. */
static bool counts(const struct sync_view *v, const struct sync_peer *p)
{
    bool overdue = v->sender_timeout_ms != 0 && p->unconfirmed_ms >= v->sender_timeout_ms;

    return p->usable && (!p->suspect || (p->waited && !overdue && !another_confirms(v, p)));
}

static unsigned candidates(const struct sync_view *v, const struct sync_peer *ret[MEMBERS_MAX])
{
    uint64_t best = 0;
    unsigned n = 0, kept = 0;

    for (unsigned i = 0; i < v->peers_nr; i++) {
        if (counts(v, &v->peers[i]) && (v->site_mode != SITES_STANDBY || !rule_has(&v->remote, v->peers[i].name)))
            ret[n++] = &v->peers[i];
    }
    for (unsigned i = 0; i < n; i++)
        best = MAX(best, ret[i]->lsn);
    if (n == 1)
        best = v->flush_lsn;
    for (unsigned i = 0; i < n; i++) {
        if (v->max_lag > 0 && best > ret[i]->lsn && best - ret[i]->lsn > (uint64_t)v->max_lag)
            continue;
        ret[kept++] = ret[i];
    }
    qsort(ret, kept, sizeof(ret[0]), compare_peers);
    return kept;
}

/* Adds the best candidate in another site, or the best in ours. One that may be promoted comes first. */
static void add_best(const struct sync_view *v, const struct sync_peer **list, unsigned n, bool remote,
                     struct sync_rule *rule)
{
    const struct sync_peer *best = NULL;

    for (unsigned i = 0; i < n; i++) {
        if (rule_has(&v->remote, list[i]->name) == remote && (best == NULL || best->nofailover > list[i]->nofailover))
            best = list[i];
    }
    if (best != NULL)
        add(rule->names, &rule->names_nr, best->name);
}

/* Whether a standby that the goal leaves out could go on confirming commits. It is in a standby site (S81), or in mode
 * `on` a candidate that has to make room for a preferred one. */
static bool may_stay(const struct sync_view *v, const struct sync_peer *p, const struct sync_peer **list, unsigned n)
{
    if (v->site_mode == SITES_STANDBY && rule_has(&v->remote, p->name))
        return counts(v, p);
    return v->mode == SYNC_ON && p->waited && ANY_OF(list, n, candidate, *candidate == p);
}

/* Such a standby leaves only when the record would have a successor without it. Until then commits wait for it in
 * addition. */
static void keep_leaving(const struct sync_view *v, const struct state_sync *base, const struct sync_peer **list,
                         unsigned n, struct sync_rule *rule)
{
    unsigned staying = 0;

    for (unsigned i = 0; i < base->standbys_nr; i++)
        staying += rule_has(rule, base->standbys[i]);
    if (staying > base->quorum)
        return;
    for (const struct sync_peer *p = v->peers; p < v->peers + v->peers_nr; p++) {
        if (sync_lists(base, p->name) && !rule_has(rule, p->name) && may_stay(v, p, list, n)) {
            add(rule->names, &rule->names_nr, p->name);
            rule->n++;
        }
    }
}

/* What PostgreSQL should wait for. */
static void goal(const struct sync_view *v, const struct state_sync *base, struct sync_rule *ret,
                 struct sync_step *step)
{
    const struct sync_peer *list[MEMBERS_MAX];
    unsigned n = candidates(v, list);
    unsigned count = v->count > 0 ? (unsigned)v->count : 0;
    bool remote;

    memset(ret, 0, sizeof(*ret));
    if (v->needs_standby && count == 0)
        count = 1;
    if (v->site_mode == SITES_SYNCHRONOUS)
        add_best(v, list, n, true, ret);
    remote = ret->names_nr > 0;
    if (remote && v->mode == SYNC_ON) /* so that the loss of a host leaves the primary in its site */
        add_best(v, list, n, false, ret);
    /* An election needs the vote of each standby in a quorum, so one that could not vote is taken only to fill it up. */
    for (unsigned i = 0; v->mode == SYNC_QUORUM && i < n; i++) {
        if (!list[i]->nofailover && !list[i]->returning)
            add(ret->names, &ret->names_nr, list[i]->name);
    }
    for (unsigned i = 0; i < n && ret->names_nr < count; i++)
        add(ret->names, &ret->names_nr, list[i]->name);
    ret->n = ret->names_nr < count || v->mode == SYNC_ON ? ret->names_nr : count;
    require_remote(v, ret);
    if ((ret->n == 0 && v->needs_standby) || (!remote && v->remote_required)) {
        rule_of_record(v, base, ret);
        step->blocked = true;
    } else if (ret->n == 0) {
        ret->names_nr = 0;
    } else {
        keep_leaving(v, base, list, n, ret);
    }
    assert(!v->needs_standby || ret->n > 0);                                 /* S280 */
    assert(!(remote || v->remote_required) || ret->n > home_names(v, ret)); /* S82 */
    for (const struct sync_peer *p = v->peers; p < v->peers + v->peers_nr; p++)
        assert(!p->suspect || p->waited || step->blocked || !rule_has(ret, p->name)); /* L21 */
}

static const struct sync_peer *find_peer(const struct sync_view *v, const char *name)
{
    return FIRST_OF(v->peers, v->peers_nr, p, strcasecmp(p->name, name) == 0);
}

/* Has everything that was acknowledged before PostgreSQL used its present value, and counts under that value. */
static bool confirmed(const struct sync_view *v, const struct sync_rule *loaded, const char *name)
{
    const struct sync_peer *p = find_peer(v, name);

    return p != NULL && v->loaded_lsn != 0 && p->flush_lsn >= v->loaded_lsn && p->waited && rule_has(loaded, name);
}

/* ---- steps ---- */

static void base_of(const struct sync_view *v, struct state_sync *ret)
{
    memset(ret, 0, sizeof(*ret));
    ret->active = true;
    snprintf(ret->primary, sizeof(ret->primary), "%s", v->name);
    if (v->record->active && strcmp(v->record->primary, v->name) == 0)
        *ret = *v->record;
}

static bool same_record(const struct state_sync *a, const struct state_sync *b)
{
    if (a->active != b->active || a->quorum != b->quorum || a->standbys_nr != b->standbys_nr ||
        strcmp(a->primary, b->primary) != 0)
        return false;
    for (unsigned i = 0; i < a->standbys_nr; i++) {
        if (strcmp(a->standbys[i], b->standbys[i]) != 0)
            return false;
    }
    return true;
}

static void publish(struct sync_step *step, const struct state_sync *record)
{
    char names[REASON_LEN] = "";
    size_t len = 0;

    step->action = SYNC_PUBLISH;
    step->record = *record;
    for (unsigned i = 0; i < record->standbys_nr && len < sizeof(names); i++)
        len += (size_t)snprintf(names + len, sizeof(names) - len, "%s%s", i > 0 ? "," : "", record->standbys[i]);
    if (!record->active)
        say(step, "Disabled synchronous replication");
    else if (record->quorum > 0)
        say(step, "Quorum %" PRIu32 " of %.200s requested", record->quorum, names);
    else
        say(step, "Synchronous standby status assigned to [%.200s]", names);
}

static void set_names(struct sync_step *step, const char *names)
{
    step->action = SYNC_SET;
    snprintf(step->names, sizeof(step->names), "%s", names);
    say(step, "synchronous_standby_names = '%.200s'", names);
}

static void step_off(const struct sync_view *v, struct sync_step *step)
{
    if (v->record->active) {
        publish(step, &(struct state_sync){0});
    } else if (!v->wanted_user) {
        step->action = SYNC_SET;
        step->user = true;
    } else {
        step->ready = true;
    }
}

static unsigned least_quorum_for_both(const struct state_sync *record, const struct sync_rule *a,
                                      const struct sync_rule *b)
{
    return MAX(least_quorum(record, a), least_quorum(record, b));
}

/* The quorum must rise for a standby that commits are about to wait for, which could leave nobody to be promoted. That
 * standby enters with one more vote instead: every new quorum then contains an old one, whatever it lacks itself. */
static void admit(const struct sync_view *v, const struct sync_rule *loaded, const struct sync_rule *wish,
                  struct state_sync *record)
{
    for (unsigned i = 0; v->mode == SYNC_QUORUM && i < wish->names_nr; i++) {
        const struct sync_peer *p = find_peer(v, wish->names[i]);

        if (p != NULL && p->usable && !has(record->standbys, record->standbys_nr, p->name) &&
            record->quorum < least_quorum_for_both(record, loaded, wish)) {
            add(record->standbys, &record->standbys_nr, p->name);
            record->quorum++;
        }
    }
}

/* The widest record that is safe now and, when PostgreSQL's value is about to change, also then. */
static void next_record(const struct sync_view *v, const struct state_sync *base, const struct sync_rule *loaded,
                        const struct sync_rule *wish, bool settled, struct state_sync *ret)
{
    unsigned unconfirmed = 0;

    *ret = *base;
    ret->standbys_nr = 0;
    memset(ret->standbys, 0, sizeof(ret->standbys));
    for (unsigned i = 0; i < base->standbys_nr; i++) {
        if (rule_has(wish, base->standbys[i]))
            add(ret->standbys, &ret->standbys_nr, base->standbys[i]);
    }
    for (unsigned i = 0; settled && i < wish->names_nr; i++) {
        if (confirmed(v, loaded, wish->names[i]))
            add(ret->standbys, &ret->standbys_nr, wish->names[i]);
    }
    for (unsigned i = 0; i < ret->standbys_nr; i++)
        unconfirmed += !settled || !confirmed(v, loaded, ret->standbys[i]);
    /* What was acknowledged before is known to the confirmed, or to every quorum of the old size. */
    ret->quorum = MIN(base->quorum, unconfirmed);
    admit(v, loaded, wish, ret);
    ret->quorum = MAX(ret->quorum, least_quorum_for_both(ret, loaded, wish));
    if (!has_successor(ret) && has_successor(base)) {
        struct state_sync kept = *base; /* a standby that leaves stays listed while the others need its vote */

        admit(v, loaded, wish, &kept);
        kept.quorum = MAX(kept.quorum, least_quorum_for_both(&kept, loaded, wish));
        if (has_successor(&kept))
            *ret = kept;
    }
    assert(sync_agree(ret, loaded));
    assert(sync_agree(ret, wish));
}

/* Whether the members of `wish` confirm as many copies as `loaded` asks for. An expected one confirms nothing yet.
 * A value with a wildcard allows no failover, so it yields to the first member. */
static bool can_replace(const struct sync_view *v, const struct sync_rule *loaded, const struct sync_rule *wish)
{
    unsigned streaming = 0;

    for (const struct sync_peer *p = v->peers; p < v->peers + v->peers_nr; p++)
        streaming += p->state_rank >= 0 && rule_has(wish, p->name);
    return MIN(wish->n, streaming) >= MAX(loaded->n, 1);
}

/* An adopted primary goes on waiting for standbys that confirm its commits although their agents have not reported. The
 * value is replaced once members can take their place, or when commits would hang for longer than a reconnection. */
static bool keeps_inherited(const struct sync_view *v, const struct sync_rule *loaded, const struct sync_rule *wish,
                            bool blocked)
{
    unsigned copies = copies_awaited(v->loaded);

    if (v->wanted != NULL || v->wanted_user)
        return false;
    if (v->loading) /* `loaded` is empty only because the value does not count yet */
        return v->settling || v->unreported > 0;
    if (copies == 0)
        return false;
    return v->settling || (v->unreported > 0 && v->confirming >= copies && (blocked || !can_replace(v, loaded, wish)));
}

/* The value may have been changed while no agent ran, so the record loses the standbys that it does not wait for. */
static void keep_inherited(const struct sync_view *v, const struct state_sync *base, const struct sync_rule *loaded,
                           struct sync_step *step)
{
    struct state_sync next;

    step->blocked = false;
    next_record(v, base, loaded, loaded, false, &next);
    if (!v->fenced || !same_record(base, &next)) {
        publish(step, &next);
        return;
    }
    assert(sync_agree(base, loaded));
    if (!v->loading)
        say(step, "keeping synchronous_standby_names = '%.100s' until pgquorum manages those standbys", v->loaded);
}

/* The quorum stays, so no new set suffices for a promotion. */
static void publish_without(struct sync_step *step, const struct state_sync *base, const char *name)
{
    struct state_sync next = {.active = true};

    memcpy(next.primary, base->primary, sizeof(next.primary));
    for (unsigned i = 0; i < base->standbys_nr; i++) {
        if (strcasecmp(base->standbys[i], name) != 0)
            add(next.standbys, &next.standbys_nr, base->standbys[i]);
    }
    next.quorum = MIN(base->quorum, next.standbys_nr);
    publish(step, &next);
}

bool sync_lapsed(const struct sync_view *v, const struct state_sync *record)
{
    struct sync_rule loaded;

    if (v->wanted == NULL || v->loading || strcmp(v->wanted, v->loaded) == 0 || strcmp(v->loaded, SYNC_BLOCK) == 0)
        return false;
    sync_rule_parse(v->loaded, &loaded);
    return record->active && strcmp(record->primary, v->name) == 0 && !sync_agree(record, &loaded);
}

void sync_decide(const struct sync_view *v, struct sync_step *ret)
{
    struct state_sync base, next;
    struct sync_rule loaded, wish;
    char text[SYNC_NAMES_LEN];
    bool settled, deferred = v->unasked && !v->record->active;

    memset(ret, 0, sizeof(*ret));
    if (v->out) {
        say(ret, "waiting for the outcome of the last change of the synchronous set");
        return;
    }
    if (v->mode == SYNC_OFF) {
        step_off(v, ret);
        return;
    }
    base_of(v, &base);
    if (!deferred && (!v->record->active || strcmp(v->record->primary, v->name) != 0)) {
        publish(ret, &base);
        say(ret, "Enabled synchronous replication");
        return;
    }
    if (v->lapsed) {
        assert(base.standbys_nr == 0);
        publish(ret, &base);
        say(ret, "something else has changed synchronous_standby_names: no standby is synchronous until it has caught up");
        return;
    }
    if (v->wanted != NULL && strcmp(v->wanted, v->loaded) != 0) {
        say(ret, "waiting for PostgreSQL to use synchronous_standby_names = '%.150s'", v->wanted);
        return;
    }
    goal(v, &base, &wish, ret);
    if (ret->blocked && sync_lists(&base, v->leaving)) { /* waiting commits would keep it listed for ever */
        publish_without(ret, &base, v->leaving);
        return;
    }
    sync_rule_text(&wish, v->mode == SYNC_QUORUM, text);
    sync_rule_parse(v->loaded, &loaded);
    settled = strcmp(text, v->loaded) == 0;
    ret->inherited = keeps_inherited(v, &loaded, &wish, ret->blocked);
    if (ret->inherited && !settled) {
        keep_inherited(v, &base, &loaded, ret);
        return;
    }
    next_record(v, &base, &loaded, &wish, settled, &next);
    /* An asynchronous cluster must stay able to fail over, so its first record already has a successor. */
    if (deferred ? has_successor(&next) : !v->fenced || !same_record(&next, &base))
        publish(ret, &next);
    else if (!settled || (v->wanted == NULL && !ret->inherited))
        set_names(ret, text);
}

bool sync_may_admit(const struct sync_view *v)
{
    struct sync_rule loaded;
    unsigned unconfirmed = 0;

    assert(v->open);
    if (!v->record->active)
        return true;
    sync_rule_parse(v->loaded, &loaded);
    for (unsigned i = 0; i < v->record->standbys_nr; i++)
        unconfirmed += !confirmed(v, &loaded, v->record->standbys[i]);
    return v->fenced && unconfirmed <= v->record->quorum;
}

void sync_give_up_successors(const struct sync_view *v, struct sync_step *ret)
{
    struct state_sync empty = {.active = true};

    if (v->out)
        return;
    snprintf(empty.primary, sizeof(empty.primary), "%s", v->name);
    publish(ret, &empty);
    say(ret, "no standby has the recovered WAL: none is synchronous until it has caught up");
}

static bool shuts_out(const struct sync_view *v)
{
    return v->reopen && v->can_shut_out && v->record->active && has_successor(v->record);
}

static bool empties_record(const struct sync_view *v)
{
    return v->reopen && !shuts_out(v);
}

/* The record of a new holder before its first commit. */
static void first_record(const struct sync_view *v, struct state_sync *ret)
{
    const struct state_sync *old = v->record;

    base_of(v, ret);
    if (empties_record(v)) { /* nobody, until it has followed again (S5) */
        ret->standbys_nr = 0;
        memset(ret->standbys, 0, sizeof(ret->standbys));
        ret->quorum = 0;
    }
    if (v->reopen || !old->active || strcmp(old->primary, v->name) == 0)
        return;
    if (v->mode == SYNC_ON && !v->needs_standby && v->no_standby)
        return; /* the first step after the promotion would empty it */
    for (unsigned i = 0; i < old->standbys_nr; i++) {
        if (strcasecmp(old->standbys[i], v->name) != 0)
            add(ret->standbys, &ret->standbys_nr, old->standbys[i]);
    }
    if (old->primary[0] != 0 && !v->omits_primary)
        add(ret->standbys, &ret->standbys_nr, old->primary);
    ret->quorum = old->quorum < ret->standbys_nr ? old->quorum : ret->standbys_nr;
}

void sync_prepare(const struct sync_view *v, struct sync_step *ret)
{
    struct sync_rule rule;
    struct state_sync first;
    char text[SYNC_NAMES_LEN];

    memset(ret, 0, sizeof(*ret));
    if (v->out) {
        say(ret, "waiting for the synchronous set to be recorded");
        return;
    }
    if (v->mode == SYNC_OFF) {
        step_off(v, ret);
        return;
    }
    first_record(v, &first);
    if (!v->fenced || !v->record->active || strcmp(v->record->primary, v->name) != 0 ||
        (v->reopen && !same_record(&first, v->record))) {
        publish(ret, &first);
        return;
    }
    ret->shuts_out = shuts_out(v);
    assert(!v->reopen || ret->shuts_out || v->record->standbys_nr == 0); /* S180 */
    /* Nobody may be promoted with such a record, but commits still wait for the standbys that are expected (L20). */
    if (!has_successor(v->record))
        goal(v, v->record, &rule, ret);
    else
        rule_of_record(v, v->record, &rule);
    ret->blocked = false; /* no commit waits yet */
    assert(sync_agree(v->record, &rule));
    sync_rule_text(&rule, v->mode == SYNC_QUORUM, text);
    if (v->wanted == NULL || strcmp(v->wanted, text) != 0) {
        set_names(ret, text);
        return;
    }
    /* The promotion waits for the new value together with its epoch, so lifting the block costs no wait of its own. */
    ret->ready = !v->standby || strcmp(v->loaded, text) == 0 || strcmp(v->loaded, SYNC_BLOCK) == 0;
    if (!ret->ready)
        say(ret, "waiting for PostgreSQL to use synchronous_standby_names = '%.150s'", text);
}
