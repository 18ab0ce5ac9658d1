#include "state_private.h"

#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/raft/sites.h"
#include "pgquorum/base/text.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Who belongs to the cluster. A record is made by the node itself (MEMBER, a node of the first list) or
 * by its admission (ADMIT, every later one); it ends by MEMBER_REMOVE or is replaced by the admission of
 * the same name with a new Raft directory. Either leaves a mark in `removed`: that id and that
 * incarnation are never members again, are never granted the lock, and are told why. The Raft
 * membership follows these records (membership.c). */

/* ---- looking ---- */

/* Index of the first member whose name is not less. */
static unsigned state_member_place(const struct state *s, const char *name)
{
    unsigned at = 0;

    while (at < s->members_nr && strcmp(s->members[at].name, name) < 0)
        at++;
    return at;
}

const struct state_member *state_find_member(const struct state *s, const char *name)
{
    unsigned at = state_member_place(s, name);

    return at < s->members_nr && strcmp(s->members[at].name, name) == 0 ? &s->members[at] : NULL;
}

struct state_member *state_member_to_change(struct state *s, const char *name)
{
    return (struct state_member *)(uintptr_t)state_find_member(s, name);
}

const struct state_member *state_find_member_id(const struct state *s, uint64_t node_id)
{
    return FIND_BY(s->members, s->members_nr, node_id, node_id);
}

const struct state_removed *state_find_removed(const struct state *s, uint64_t node_id,
                                               uint64_t incarnation)
{
    EACH_OF(s->removed, s->removed_nr, r) {
        if ((node_id != 0 && r->node_id == node_id) ||
            (incarnation != 0 && r->incarnation == incarnation))
            return r;
    }
    return NULL;
}

uint64_t state_first_founder(const struct state *s)
{
    uint64_t lowest = UINT64_MAX, incarnation = 0;

    for (unsigned i = 0; i < s->members_nr + s->removed_nr; i++) {
        bool member = i < s->members_nr;
        uint64_t id = member ? s->members[i].node_id : s->removed[i - s->members_nr].node_id;

        if (id >> FOUNDER_BIT != 0 && id < lowest) {
            lowest = id;
            incarnation = member ? s->members[i].incarnation : s->removed[i - s->members_nr].incarnation;
        }
    }
    return incarnation;
}

const char *member_role_name(enum member_role role)
{
    static const char *const names[] = {
        [MEMBER_VOTER] = "voter", [MEMBER_NONVOTER] = "nonvoter", [MEMBER_WITNESS] = "witness"};

    return role >= MEMBER_VOTER && role <= MEMBER_WITNESS ? names[role] : "";
}

uint64_t state_turn_next(uint64_t recorded, uint64_t turn, uint32_t random)
{
    return (((recorded > turn ? recorded : turn) >> 32) + 1) << 32 | random;
}

bool state_turn_passed(uint64_t recorded, uint64_t turn)
{
    return recorded >> 32 > turn >> 32 || (recorded >> 32 == turn >> 32 && recorded != turn);
}

/* ---- changing the list ---- */

/* Room for one more mark. A node of the first list cannot be told from a member but by its mark, so
 * marks of later nodes go first. */
static void removed_make_room(struct state *s)
{
    unsigned at = 0;

    if (s->removed_nr < REMOVED_MAX)
        return;
    while (at < s->removed_nr && s->removed[at].node_id >> FOUNDER_BIT != 0)
        at++;
    if (at == s->removed_nr)
        at = 0;
    s->removed_nr--;
    memmove(s->removed + at, s->removed + at + 1, (s->removed_nr - at) * sizeof s->removed[0]);
}

static void removed_add(struct state *s, const struct state_member *m, uint64_t index, bool replaced)
{
    struct state_removed *r;

    removed_make_room(s);
    r = &s->removed[s->removed_nr++];
    *r = (struct state_removed){.node_id = m->node_id,
                                .incarnation = m->incarnation,
                                .index = index,
                                .replaced = replaced};
    memcpy(r->name, m->name, sizeof r->name);
}

void state_keep_founder(struct state *s, uint64_t survivor)
{
    uint64_t founder = state_first_founder(s);

    for (unsigned i = 0; i < s->members_nr; i++) {
        if (s->members[i].incarnation == founder && founder != survivor)
            removed_add(s, &s->members[i], s->index, true);
    }
}

/* The record of that name, made when there is none. NULL, and rejected: the list is full. */
static struct state_member *member_take_place(struct state *s, const char *name,
                                              struct state_result *ret)
{
    unsigned at = state_member_place(s, name);

    if (state_find_member(s, name) != NULL)
        return &s->members[at];
    if (s->members_nr == MEMBERS_MAX) {
        state_reject(ret, "there are %d members already; remove one that is gone for good",
                     MEMBERS_MAX);
        return NULL;
    }
    memmove(s->members + at + 1, s->members + at, (s->members_nr - at) * sizeof s->members[0]);
    s->members[at] = (struct state_member){0};
    s->members_nr++;
    return &s->members[at];
}

static bool is_holder(const struct state *s, const char *name)
{
    return s->lock.phase != LOCK_FREE && strcmp(s->lock.holder, name) == 0;
}

/* ---- MEMBER: what a node says of itself ---- */

static bool member_equal(const struct state_member *m, const struct command *c)
{
    return strcmp(m->raft_addr, c->member.raft_addr) == 0 &&
           strcmp(m->api_url, c->member.api_url) == 0 &&
           strcmp(m->conn_url, c->member.conn_url) == 0 &&
           strcmp(m->proxy_url, c->member.proxy_url) == 0 &&
           strcmp(m->version, c->member.version) == 0 && m->format_max == c->member.format_max &&
           same_text(m->tags, c->member.tags);
}

void state_member_read_site(struct state_member *m)
{
    json_auto_t *tags = json_from_text(m->tags);

    snprintf(m->site, sizeof(m->site), "%s", member_text(tags, SITE_TAG));
}

static void member_write(struct state_member *m, struct command *c)
{
    enum member_role role = m->role;
    uint64_t turn = m->turn;
    uint32_t led_timeline = m->led_timeline;
    bool counts = m->counts;

    free(m->tags);
    *m = (struct state_member){.node_id = c->member.node_id,
                               .incarnation = c->member.incarnation,
                               .format_max = c->member.format_max,
                               .tags = c->member.tags,
                               .role = role,
                               .turn = turn,
                               .led_timeline = led_timeline,
                               .counts = counts};
    c->member.tags = NULL;
    memcpy(m->name, c->member.name, sizeof m->name);
    memcpy(m->raft_addr, c->member.raft_addr, sizeof m->raft_addr);
    memcpy(m->api_url, c->member.api_url, sizeof m->api_url);
    memcpy(m->conn_url, c->member.conn_url, sizeof m->conn_url);
    memcpy(m->proxy_url, c->member.proxy_url, sizeof m->proxy_url);
    memcpy(m->version, c->member.version, sizeof m->version);
    state_member_read_site(m);
}

static bool member_allowed(const struct state *s, const struct command *c, struct state_result *ret)
{
    const struct state_member *other = state_find_member_id(s, c->member.node_id);
    const struct state_member *known = state_find_member(s, c->member.name);

    if (c->member.name[0] == 0)
        state_reject(ret, "a member needs a name");
    else if (state_find_removed(s, c->member.node_id, c->member.incarnation) != NULL)
        state_reject(ret, "%s was removed from the cluster", c->member.name);
    else if (c->member.node_id != 0 && other != NULL && strcmp(other->name, c->member.name) != 0)
        state_reject(ret, "node id %" PRIu64 " belongs to %s", c->member.node_id, other->name);
    else if (known != NULL && (known->node_id != c->member.node_id ||
                               known->incarnation != c->member.incarnation))
        state_reject(ret, "%s is known with another Raft directory: it has to be admitted first",
                     c->member.name);
    else
        return true;
    return false;
}

unsigned state_rule_member(struct state *s, struct command *c, struct state_result *ret)
{
    const struct state_member *known = state_find_member(s, c->member.name);
    struct state_member *m;

    if (!member_allowed(s, c, ret) || (known != NULL && member_equal(known, c)))
        return 0;
    m = member_take_place(s, c->member.name, ret);
    if (m == NULL)
        return 0;
    member_write(m, c);
    return STATE_MEMBERS;
}

unsigned state_rule_turn(struct state *s, struct command *c, struct state_result *ret)
{
    struct state_member *m = state_member_to_change(s, c->turn.name);

    if (m == NULL || m->node_id != c->turn.node_id)
        return state_reject(ret, "there is no member %s with node id %" PRIu64, c->turn.name, c->turn.node_id);
    if (state_turn_passed(m->turn, c->turn.turn))
        return state_reject(ret, "another copy of the Raft directory of %s was started later", c->turn.name);
    m->turn = c->turn.turn;
    return 0;
}

unsigned state_rule_role(struct state *s, struct command *c, struct state_result *ret)
{
    struct state_member *m = state_member_to_change(s, c->role.name);

    if (m == NULL || m->node_id != c->role.node_id)
        return state_reject(ret, "there is no member %s with node id %" PRIu64, c->role.name, c->role.node_id);
    if (c->role.role == MEMBER_WITNESS && is_holder(s, c->role.name))
        return state_reject(ret, "%s; switch over before it becomes a witness", state_lock_words(&s->lock).text);
    if (m->role == c->role.role)
        return 0;
    m->role = c->role.role;
    return STATE_MEMBERS;
}

/* ---- ADMIT, MEMBER_REMOVE: who belongs ---- */

const struct state_member *state_find_member_address(const struct state *s, const char *address)
{
    return FIRST_OF(s->members, s->members_nr, member, strcmp(member->raft_addr, address) == 0);
}

/* Whose place the new node takes at once: it was ordered to, and it has the address, so the old machine is gone. */
static const struct state_member *admit_in_place_of(const struct state *s, const struct command *c)
{
    const struct state_member *there = state_find_member_address(s, c->admit.raft_addr);

    return there != NULL && strcmp(there->name, s->replace.old_name) == 0 &&
                   strcmp(c->admit.name, s->replace.new_name) == 0
               ? there
               : NULL;
}

static bool admit_allowed(const struct state *s, const struct command *c, struct state_result *ret)
{
    const struct state_member *known = state_find_member(s, c->admit.name);
    const struct state_member *there = state_find_member_address(s, c->admit.raft_addr);

    if (c->admit.name[0] == 0 || c->admit.raft_addr[0] == 0 || c->admit.incarnation == 0)
        state_reject(ret, "an admission needs a name, an address and an incarnation");
    else if (state_find_removed(s, 0, c->admit.incarnation) != NULL)
        state_reject(ret,
                     "%s was removed from the cluster; to add it again, stop it, empty its "
                     "raft.data_dir and start it",
                     c->admit.name);
    else if (there != NULL && there != known && admit_in_place_of(s, c) == NULL)
        state_reject(ret, "address %.80s belongs to %s: give the new node another one, or remove %s first, or let %s "
                          "replace it", c->admit.raft_addr, there->name, there->name, c->admit.name);
    else if (known != NULL && known->incarnation != c->admit.incarnation &&
             strcmp(known->raft_addr, c->admit.raft_addr) != 0) /* another machine that was given the name? */
        state_reject(ret, "%s is a member at %.80s: give the new node another name; or, if that one is gone for good, "
                          "remove %s first", c->admit.name, known->raft_addr, c->admit.name);
    else if (known != NULL && known->incarnation != c->admit.incarnation && is_holder(s, c->admit.name))
        state_reject(ret, "%s; %s", state_lock_words(&s->lock).text,
                     s->lock.unenforced ? "it was paused: make sure that its PostgreSQL is stopped, then run "
                                          "`pgquorum failover --candidate NAME --unfenced HOLDER`"
                                        : "the node is admitted once the lock is revoked");
    else
        return true;
    return false;
}

static void replace_end(struct state *s, uint64_t index)
{
    s->replace = (struct state_replace){.version = index};
}

static unsigned member_remove(struct state *s, const char *name, struct state_result *ret)
{
    unsigned at = state_member_place(s, name);

    if (state_find_member(s, name) == NULL)
        return state_reject(ret, "there is no member %s", name);
    if (is_holder(s, name))
        return state_reject(ret, "%s; switch over first", state_lock_words(&s->lock).text);
    /* It could confirm writes that no other node has, and never be promoted. */
    if (state_sync_has(s, name))
        return state_reject(ret, "%s is in the synchronous set of %s: stop it, or give it the tag nosync, and let the "
                                 "others catch up; when it is gone for good, remove any synchronous_mode_strict meanwhile",
                            name, s->sync.primary);
    removed_add(s, &s->members[at], ret->index, false);
    state_forget_joiner(s, name);
    s->sync_before_epoch = 0; /* it may have been in that set */
    if (strcmp(name, s->replace.old_name) == 0 || strcmp(name, s->replace.new_name) == 0)
        replace_end(s, ret->index);
    free(s->members[at].tags);
    s->members_nr--;
    memmove(s->members + at, s->members + at + 1, (s->members_nr - at) * sizeof s->members[0]);
    s->members[s->members_nr] = (struct state_member){0};
    return STATE_MEMBERS;
}

/* A repetition leaves the id as it is: the asker reads it in the record. */
unsigned state_rule_admit(struct state *s, struct command *c, struct state_result *ret)
{
    const struct state_member *known = state_find_member(s, c->admit.name);
    const struct state_member *old = admit_in_place_of(s, c);
    bool old_counts = old != NULL && old->counts;
    char old_name[NAME_LEN];
    struct state_member *m;

    if (!admit_allowed(s, c, ret))
        return 0;
    if (known != NULL && known->incarnation == c->admit.incarnation)
        return 0;
    if (old != NULL) {
        memcpy(old_name, old->name, sizeof old_name);
        member_remove(s, old_name, ret);
        known = state_find_member(s, c->admit.name);
    }
    m = ret->err == 0 ? member_take_place(s, c->admit.name, ret) : NULL;
    if (m == NULL)
        return 0;
    if (known != NULL)
        removed_add(s, m, ret->index, true);
    /* What is shown of a replaced node stays until the new one tells its own. */
    m->node_id = ret->index;
    m->incarnation = c->admit.incarnation;
    m->role = MEMBER_ROLE_UNSET;
    m->turn = 0;
    m->counts = m->counts || old_counts; /* a replacement does not make the cluster smaller (S280) */
    memcpy(m->name, c->admit.name, sizeof m->name);
    memcpy(m->raft_addr, c->admit.raft_addr, sizeof m->raft_addr);
    return STATE_MEMBERS;
}

unsigned state_rule_member_remove(struct state *s, struct command *c, struct state_result *ret)
{
    return member_remove(s, c->member_remove.name, ret);
}

/* ---- REPLACE, REPLACED: one member takes the place of another (replace.c carries the order out) ---- */

static bool replace_allowed(const struct state *s, const struct command *c, struct state_result *ret)
{
    const struct state_replace *now = &s->replace;
    const char *old_name = c->replace.old_name, *new_name = c->replace.new_name;
    bool end = old_name[0] == 0 && new_name[0] == 0;

    if (c->replace.expected_version != now->version)
        state_reject(ret, "the pending replacement has changed; check `pgquorum list` and repeat the request");
    else if (end && now->old_name[0] == 0)
        state_reject(ret, "no member is being replaced");
    else if (!end && now->old_name[0] != 0)
        state_reject(ret, "%s is being replaced by %s: wait for its end, or cancel it", now->old_name,
                     now->new_name);
    else if (!end && (old_name[0] == 0 || new_name[0] == 0))
        state_reject(ret, "a replacement needs the name of the old member and that of the new one");
    else if (!end && strcmp(old_name, new_name) == 0)
        state_reject(ret, "%s cannot replace itself: with an empty raft.data_dir it comes back by itself", old_name);
    else if (!end && state_find_member(s, old_name) == NULL)
        state_reject(ret, "there is no member %s", old_name);
    else
        return true;
    return false;
}

unsigned state_rule_replace(struct state *s, struct command *c, struct state_result *ret)
{
    if (!replace_allowed(s, c, ret))
        return 0;
    replace_end(s, ret->index);
    memcpy(s->replace.old_name, c->replace.old_name, sizeof s->replace.old_name);
    memcpy(s->replace.new_name, c->replace.new_name, sizeof s->replace.new_name);
    return STATE_MEMBERS;
}

/* The Raft leader's word, which names the order: one that was taken back meanwhile removes nobody. */
unsigned state_rule_replaced(struct state *s, struct command *c, struct state_result *ret)
{
    char name[NAME_LEN];

    memcpy(name, s->replace.old_name, sizeof name);
    if (name[0] == 0 || c->replaced.version != s->replace.version)
        return state_reject(ret, "this replacement was canceled");
    if (state_find_member(s, s->replace.new_name) == NULL)
        return state_reject(ret, "%s is not a member yet", s->replace.new_name);
    return member_remove(s, name, ret);
}
