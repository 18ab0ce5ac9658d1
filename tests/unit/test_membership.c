#include "raft/membership/membership.h"

#include <ctype.h>
#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* The next membership change: a table of situations, then random histories that must keep M1..M5
 * (membership.c) and, once all is well again, arrive at what the records wish. */

#define FOUNDER (UINT64_C(1) << 62)
#define A (FOUNDER | 1)
#define B (FOUNDER | 2)
#define C (FOUNDER | 3)

struct world {
    struct state s;
    struct engine_configuration c;
    struct membership_peer peers[MEMBERS_MAX];
    unsigned peers_nr;
    struct membership_view v;
};

static struct state_member *record(struct world *w, const char *name, uint64_t id, enum member_role role)
{
    struct state_member *m = &w->s.members[w->s.members_nr++];

    *m = (struct state_member){.node_id = id, .incarnation = id + 1000, .role = role};
    snprintf(m->name, sizeof m->name, "%s", name);
    snprintf(m->raft_addr, sizeof m->raft_addr, "%s:7008", name);
    return m;
}

static void server(struct world *w, const char *name, uint64_t id, enum engine_role role)
{
    struct engine_server *at = &w->c.servers[w->c.n++];

    *at = (struct engine_server){.id = id, .role = role};
    snprintf(at->address, sizeof at->address, "%s:7008", name);
}

static void mark(struct world *w, const char *name, uint64_t id, bool replaced)
{
    struct state_removed *r = &w->s.removed[w->s.removed_nr++];

    *r = (struct state_removed){.node_id = id, .incarnation = id + 1000, .replaced = replaced};
    memmove(r->name, name, strlen(name) + 1);
}

static void peer(struct world *w, uint64_t id, bool reachable, bool caught_up)
{
    for (unsigned i = 0; i < w->peers_nr; i++) {
        if (w->peers[i].id == id)
            w->peers[i] = w->peers[--w->peers_nr];
    }
    w->peers[w->peers_nr++] =
        (struct membership_peer){.id = id, .reachable = reachable, .caught_up = caught_up};
}

/* n1, n2, n3 of the first list, all voters and up; n1 leads the Raft group, n2 holds the lock. */
static struct world *three(void)
{
    struct world *w = calloc(1, sizeof *w);

    assert_non_null(w);
    record(w, "n1", A, MEMBER_VOTER);
    record(w, "n2", B, MEMBER_VOTER);
    record(w, "n3", C, MEMBER_VOTER);
    server(w, "n1", A, ENGINE_VOTER);
    server(w, "n2", B, ENGINE_VOTER);
    server(w, "n3", C, ENGINE_VOTER);
    w->c.index = 5;
    peer(w, B, true, true);
    peer(w, C, true, true);
    w->s.lock = (struct state_lock){.phase = LOCK_HELD, .epoch = 4, .incarnation = B + 1000, .holder = "n2"};
    w->v = (struct membership_view){.state = &w->s,
                                    .applied = &w->c,
                                    .latest = &w->c,
                                    .self_id = A,
                                    .leading = true,
                                    .lock_allows = true,
                                    .peers = w->peers};
    return w;
}

static struct membership_plan ask(struct world *w)
{
    struct membership_plan plan;

    w->v.peers_nr = w->peers_nr;
    membership_next(&w->v, &plan);
    return plan;
}

static void expect_nothing(struct world *w, const char *why)
{
    struct membership_plan plan = ask(w);

    if (plan.change || strstr(plan.reason, why) == NULL || (why[0] == 0 && plan.reason[0] != 0))
        fail_msg("change %d: %s", plan.change, plan.reason);
    free(w);
}

static const struct engine_server *find(const struct engine_configuration *c, uint64_t id)
{
    for (unsigned i = 0; i < c->n; i++) {
        if (c->servers[i].id == id)
            return &c->servers[i];
    }
    return NULL;
}

static void expect_change(struct world *w, unsigned n, uint64_t id, int role, const char *why)
{
    struct membership_plan plan = ask(w);
    const struct engine_server *at = find(&plan.next, id);

    if (!plan.change || strstr(plan.reason, why) == NULL)
        fail_msg("change %d: %s", plan.change, plan.reason);
    assert_int_equal(plan.next.n, n);
    assert_int_equal(plan.id, id);
    if (role < 0)
        assert_null(at);
    else
        assert_int_equal(at->role, role);
    free(w);
}

static void test_nothing_to_do(void **unused)
{
    struct world *w = three();

    (void)unused;
    assert_false(membership_wishes(&w->s, &w->v.votes, &w->c));
    expect_nothing(w, "");
    w = three();
    w->s.members_nr = 1; /* nodes of the first list that have not written their record yet */
    expect_nothing(w, "");
    w = three();
    w->s.members[2].role = MEMBER_ROLE_UNSET; /* an older binary: left as it is */
    expect_nothing(w, "");
}

static void test_join(void **unused)
{
    struct world *w = three();

    (void)unused;
    record(w, "n4", 57, MEMBER_ROLE_UNSET);
    assert_true(membership_wishes(&w->s, &w->v.votes, &w->c));
    expect_change(w, 4, 57, ENGINE_STANDBY, "adding n4");
    w = three();
    record(w, "n4", 57, MEMBER_ROLE_UNSET);
    server(w, "n4", 57, ENGINE_STANDBY);
    expect_nothing(w, ""); /* it has not said its role */
    w = three();
    record(w, "n4", 57, MEMBER_NONVOTER);
    server(w, "n4", 57, ENGINE_STANDBY);
    expect_nothing(w, "");
    w = three();
    record(w, "n4", 57, MEMBER_WITNESS);
    server(w, "n4", 57, ENGINE_STANDBY);
    expect_nothing(w, "it cannot be reached");
    w = three();
    record(w, "n4", 57, MEMBER_VOTER);
    server(w, "n4", 57, ENGINE_STANDBY);
    peer(w, 57, true, false);
    expect_nothing(w, "still catching up");
    w = three();
    record(w, "n4", 57, MEMBER_VOTER);
    server(w, "n4", 57, ENGINE_STANDBY);
    peer(w, 57, true, true);
    expect_change(w, 4, 57, ENGINE_VOTER, "giving n4 a vote: 4 voters");
}

/* A nonvoter that joined by token, is reachable and has caught up with the log. */
static void joiner(struct world *w, const char *name, uint64_t id, enum member_role role, bool has_data)
{
    record(w, name, id, role);
    server(w, name, id, ENGINE_STANDBY);
    peer(w, id, true, true);
    w->peers[w->peers_nr - 1].has_data = has_data;
    snprintf(w->s.tokens.joiners[w->s.tokens.joiners_nr++].name, NAME_LEN, "%s", name);
}

/* n1 is the only voter and holds the lock; n2 has joined by token and streams. */
static struct world *one_and_a_joiner(void)
{
    struct world *w = three();

    w->s.members_nr = w->c.n = 1;
    w->peers_nr = 0;
    w->s.lock = (struct state_lock){.phase = LOCK_HELD, .epoch = 4, .incarnation = A + 1000, .holder = "n1"};
    joiner(w, "n2", 52, MEMBER_VOTER, true);
    return w;
}

/* n2 was removed once. */
static struct world *returned_without_a_token(unsigned tokens_nr)
{
    struct world *w = one_and_a_joiner();

    w->s.tokens.joiners_nr = 0;
    w->s.tokens.records_nr = tokens_nr;
    w->s.removed[w->s.removed_nr++] = (struct state_removed){.name = "n2", .node_id = 7, .incarnation = 7};
    return w;
}

static void test_votes_of_token_joiners(void **unused)
{
    struct world *w;

    (void)unused;
    expect_nothing(one_and_a_joiner(), "two voters tolerate no failure");
    w = one_and_a_joiner();
    w->s.tokens.joiners_nr = 0; /* added by its configuration file */
    expect_change(w, 2, 52, ENGINE_VOTER, "2 voters");
    expect_change(returned_without_a_token(0), 2, 52, ENGINE_VOTER, "2 voters");
    expect_nothing(returned_without_a_token(1), "two voters tolerate no failure");
    w = one_and_a_joiner();
    joiner(w, "n3", 53, MEMBER_VOTER, false);
    expect_nothing(w, "two voters tolerate no failure");
    w = one_and_a_joiner();
    joiner(w, "n3", 53, MEMBER_NONVOTER, true);
    expect_nothing(w, "two voters tolerate no failure");
    w = one_and_a_joiner();
    joiner(w, "n3", 53, MEMBER_WITNESS, false);
    peer(w, 53, false, true);
    expect_nothing(w, "two voters tolerate no failure");
    w = one_and_a_joiner();
    joiner(w, "n3", 53, MEMBER_VOTER, true);
    expect_change(w, 3, 52, ENGINE_VOTER, "2 voters");
    w = one_and_a_joiner();
    joiner(w, "n3", 53, MEMBER_WITNESS, false);
    expect_change(w, 3, 52, ENGINE_VOTER, "2 voters");
    w = one_and_a_joiner();
    w->c.servers[1].role = ENGINE_VOTER;
    joiner(w, "n3", 53, MEMBER_VOTER, false); /* the third vote can only help */
    expect_change(w, 3, 53, ENGINE_VOTER, "3 voters");
    w = one_and_a_joiner();
    w->s.replace = (struct state_replace){1, "n1", "n2"};
    expect_change(w, 2, 52, ENGINE_VOTER, "2 voters");
    w = three();
    joiner(w, "n4", 54, MEMBER_VOTER, false);
    expect_nothing(w, "does not stream yet");
}

static void test_at_most_seven_voters(void **unused)
{
    struct world *w = three();

    (void)unused;
    for (unsigned i = 4; i <= 8; i++) {
        char name[8];

        snprintf(name, sizeof name, "n%u", i);
        record(w, name, 50 + i, MEMBER_VOTER);
        server(w, name, 50 + i, i < 8 ? ENGINE_VOTER : ENGINE_STANDBY);
        peer(w, 50 + i, true, true);
    }
    expect_nothing(w, "7 voters already");
}

/* The same name with a new directory: old id out, new id in; they share the address. */
static struct world *wiped(void)
{
    struct world *w = three();

    w->s.members[2].node_id = 90;
    w->s.members[2].incarnation = 91;
    mark(w, "n3", C, true);
    peer(w, C, false, false);
    return w;
}

static void test_replacement(void **unused)
{
    struct world *w = wiped();

    (void)unused;
    expect_change(w, 2, C, -1, "former id of n3");
    w = wiped();
    peer(w, C, true, true); /* it cannot vote, whatever answers there */
    expect_change(w, 2, C, -1, "former id of n3");
    w = wiped();
    w->s.lock.incarnation = C + 1000; /* M3: the lost node holds the lock still */
    snprintf(w->s.lock.holder, sizeof w->s.lock.holder, "n3");
    expect_nothing(w, "holds the lock");
    w = wiped();
    w->c.n = 2;
    expect_change(w, 3, 90, ENGINE_STANDBY, "adding n3");
    w = wiped();
    w->c.n = 2;
    server(w, "n3", 90, ENGINE_STANDBY);
    peer(w, 90, true, true);
    expect_change(w, 3, 90, ENGINE_VOTER, "giving n3 a vote: 3 voters");
}

/* The same for one of the first list that had not written its record when it lost its directory. */
static void test_founder_without_record(void **unused)
{
    struct world *w = three();

    (void)unused;
    w->s.members[2].node_id = 90;
    peer(w, C, false, false);
    expect_change(w, 2, C, -1, "removing a former node");
    w = three();
    w->s.members[2].node_id = 90;
    expect_nothing(w, "still belongs to a former node"); /* it is there: another one gives its address */
    w = three();
    w->s.members[2].node_id = 90;
    peer(w, C, false, false);
    strcpy(w->s.lock.holder, "n3");
    expect_nothing(w, "still belongs to a former node");
    w = three();
    w->s.members_nr = 2;
    peer(w, C, false, false);
    expect_nothing(w, ""); /* it may be starting for the first time */
}

static void test_removal(void **unused)
{
    struct world *w = three();

    (void)unused;
    w->s.members_nr = 2;
    mark(w, "n3", C, false);
    expect_change(w, 2, C, -1, "removing n3: 2 voters remain");
    w = three();
    w->s.members_nr = 2;
    mark(w, "n3", C, false);
    peer(w, C, false, false);
    expect_change(w, 2, C, -1, "removing n3");
    w = three();
    w->s.members_nr = 2;
    mark(w, "n3", C, false);
    peer(w, B, false, true); /* M5: one of two */
    expect_nothing(w, "of the 2 voters afterwards 1 can be reached");
    w = three();
    w->s.members_nr = 2;
    mark(w, "n3", C, false);
    w->peers[0].full = true; /* M5: the one that is left would confirm nothing, not even this change */
    expect_nothing(w, "of the 2 voters afterwards 2 can be reached, and 1 of these have no space left");
    w = three();
    server(w, "n9", 40, ENGINE_STANDBY); /* a later id without a record was removed */
    expect_change(w, 3, 40, -1, "removing a former node");
    w = three();
    w->s.members_nr = 1; /* n1 alone has a record; n2 was removed while it held the lock */
    mark(w, "n2", B, false);
    expect_nothing(w, "holds the lock");
}

static void test_roles(void **unused)
{
    struct world *w = three();

    (void)unused;
    w->s.members[2].role = MEMBER_NONVOTER;
    expect_change(w, 3, C, ENGINE_STANDBY, "removing the vote of n3");
    w = three();
    w->s.members[1].role = MEMBER_NONVOTER; /* M3 */
    expect_nothing(w, "n2 waits: it holds the lock");
    w = three();
    w->s.members[1].role = MEMBER_NONVOTER;
    w->s.lock.phase = LOCK_FREE;
    expect_change(w, 3, B, ENGINE_STANDBY, "removing the vote of n2");
    w = three();
    w->s.members[2].role = MEMBER_NONVOTER;
    peer(w, B, false, true);
    expect_nothing(w, "of the 2 voters afterwards 1 can be reached");
    w = three();
    w->s.members[0].role = w->s.members[1].role = w->s.members[2].role = MEMBER_NONVOTER;
    w->c.n = 1;
    w->c.servers[0].role = ENGINE_VOTER;
    w->s.members_nr = 1;
    expect_nothing(w, "of the 0 voters afterwards"); /* somebody has to vote */
}

/* A member that was started at another address; one that took over the address of another has to wait. */
static void test_moved(void **unused)
{
    struct world *w = three();
    struct membership_plan plan;

    (void)unused;
    strcpy(w->s.members[1].raft_addr, "10.0.0.2:7008"); /* the holder may move, too */
    assert_true(membership_wishes(&w->s, &w->v.votes, &w->c));
    plan = ask(w);
    assert_string_equal(find(&plan.next, B)->address, "10.0.0.2:7008");
    expect_change(w, 3, B, ENGINE_VOTER, "n2 has moved to 10.0.0.2:7008");
    w = three();
    strcpy(w->s.members[1].raft_addr, "n3:7008");
    expect_nothing(w, "still belongs to n3");
}

static void test_order(void **unused)
{
    struct world *w = wiped();

    (void)unused;
    record(w, "n4", 57, MEMBER_VOTER);
    expect_change(w, 2, C, -1, "former id of n3"); /* the lost one first */
    w = wiped();
    record(w, "n4", 57, MEMBER_VOTER);
    w->s.lock.phase = LOCK_HELD;
    w->s.lock.incarnation = C + 1000;
    expect_change(w, 4, 57, ENGINE_STANDBY, "adding n4"); /* what waits does not hold up the others */
    w = three();
    w->s.members_nr = 2;
    mark(w, "n3", C, false);
    record(w, "n4", 57, MEMBER_VOTER);
    expect_change(w, 4, 57, ENGINE_STANDBY, "adding n4"); /* the new one before the old one goes */
}

/* n4 joins and takes the place of n3. */
static struct world *replacing(void)
{
    struct world *w = three();

    strcpy(w->s.replace.old_name, "n3");
    strcpy(w->s.replace.new_name, "n4");
    w->s.replace.version = 60;
    record(w, "n4", 57, MEMBER_VOTER);
    server(w, "n4", 57, ENGINE_VOTER);
    peer(w, 57, true, true);
    w->peers[w->peers_nr - 1].has_data = true;
    return w;
}

static void expect_replace(struct world *w, bool ready, const char *why)
{
    char words[REASON_LEN];

    w->v.peers_nr = w->peers_nr;
    if (replace_next(&w->v, words) != ready || strstr(words, why) == NULL || (why[0] == 0 && words[0] != 0))
        fail_msg("not %d: %s", ready, words);
    free(w);
}

/* The old member goes last: the new one has its vote and its data by then. */
static void test_replace(void **unused)
{
    struct world *w = three();

    (void)unused;
    expect_replace(w, false, "");
    expect_replace(replacing(), true, "n4 has taken the place of n3");
    w = replacing();
    w->s.members_nr = 3;
    expect_replace(w, false, "as soon as it joins");
    w = replacing();
    w->s.members[3].role = MEMBER_ROLE_UNSET;
    expect_replace(w, false, "it is joining");
    w = replacing();
    w->c.n = 3;
    expect_replace(w, false, "it is joining");
    w = replacing();
    w->c.servers[3].role = ENGINE_STANDBY;
    expect_replace(w, false, "it has no vote yet");
    w = replacing();
    w->c.servers[3].role = ENGINE_STANDBY;
    w->s.members[3].role = MEMBER_NONVOTER; /* the voters would be fewer */
    expect_replace(w, false, "remove raft.voter: false");
    w = replacing();
    w->c.servers[2].role = w->c.servers[3].role = ENGINE_STANDBY;
    w->s.members[2].role = w->s.members[3].role = MEMBER_NONVOTER;
    expect_replace(w, true, "has taken the place");
    w = replacing();
    w->peers[w->peers_nr - 1].has_data = false;
    expect_replace(w, false, "does not stream yet");
    w = replacing();
    w->peers[w->peers_nr - 1].reachable = false; /* it has died since: the old one stays */
    expect_replace(w, false, "it cannot be reached");
    w = replacing();
    w->peers[w->peers_nr - 1].has_data = false;
    w->s.members[3].role = MEMBER_WITNESS;
    expect_replace(w, false, "a copy of the data would be lost");
    w = replacing();
    w->peers[w->peers_nr - 1].has_data = false;
    w->s.members[2].role = w->s.members[3].role = MEMBER_WITNESS;
    expect_replace(w, true, "has taken the place");
    w = replacing();
    strcpy(w->s.lock.holder, "n3");
    expect_replace(w, false, "which is the leader");
    w = replacing();
    w->s.sync = (struct state_sync){.active = true, .standbys_nr = 1, .primary = "n2", .standbys = {"n3"}};
    expect_replace(w, false, "synchronous set");
    w = replacing();
    w->v.leading = false;
    expect_replace(w, false, "has taken the place");
}

/* One voter more than otherwise is allowed while one replaces another. */
static struct world *one_of_seven(void)
{
    struct world *w = three();

    for (unsigned i = 4; i <= 8; i++) {
        char name[8];

        snprintf(name, sizeof name, "n%u", i);
        record(w, name, 50 + i, MEMBER_VOTER);
        server(w, name, 50 + i, i < 8 ? ENGINE_VOTER : ENGINE_STANDBY);
        peer(w, 50 + i, true, true);
    }
    strcpy(w->s.replace.old_name, "n3");
    strcpy(w->s.replace.new_name, "n8");
    return w;
}

static void test_replace_one_of_seven(void **unused)
{
    struct world *w = one_of_seven();

    (void)unused;
    expect_nothing(w, "giving n8 a vote waits: its PostgreSQL does not stream yet");
    w = one_of_seven();
    w->peers[w->peers_nr - 1].has_data = true;
    expect_change(w, 8, 58, ENGINE_VOTER, "giving n8 a vote: 8 voters");
}

/* M1, M2. */
static void test_when(void **unused)
{
    struct world *w;

    (void)unused;
    for (int i = 0; i < 5; i++) {
        struct engine_configuration applied;

        w = three();
        record(w, "n4", 57, MEMBER_VOTER);
        applied = w->c;
        applied.index = 4;
        switch (i) {
        case 0:
            w->v.leading = false;
            expect_nothing(w, "");
            break;
        case 1:
            w->v.changing = true;
            expect_nothing(w, "is being changed");
            break;
        case 2:
            w->v.applied = &applied;
            expect_nothing(w, "is being changed");
            break;
        case 3:
            w->s.lock.phase = LOCK_SEALED;
            expect_nothing(w, "the lock of n2 is being revoked");
            break;
        case 4:
            w->v.lock_allows = false;
            expect_nothing(w, "leader n2 has not yet renewed");
            break;
        }
    }
}

/* ---- random histories ---- */

static uint64_t seed;

static unsigned below(unsigned n)
{
    seed ^= seed << 13;
    seed ^= seed >> 7;
    seed ^= seed << 17;
    return (unsigned)(seed % n);
}

static bool voter_in(const struct engine_configuration *c, uint64_t id)
{
    const struct engine_server *at = find(c, id);

    return at != NULL && at->role == ENGINE_VOTER;
}

static unsigned voters_in(const struct engine_configuration *c)
{
    unsigned n = 0;

    for (unsigned i = 0; i < c->n; i++)
        n += c->servers[i].role == ENGINE_VOTER;
    return n;
}

/* Every majority of one meets every majority of the other: counted, not assumed. */
static bool majorities_meet(const struct engine_configuration *a, const struct engine_configuration *b)
{
    unsigned both = voters_in(a), need = voters_in(a) / 2 + 1 + voters_in(b) / 2 + 1;

    for (unsigned i = 0; i < b->n; i++)
        both += b->servers[i].role == ENGINE_VOTER && !voter_in(a, b->servers[i].id);
    return need > both;
}

static void check_change(struct world *w, const struct membership_plan *plan)
{
    const struct engine_configuration *next = &plan->next;
    unsigned differing = 0, up = 0;

    assert_true(majorities_meet(&w->c, next)); /* S16 */
    assert_true(w->v.leading && !w->v.changing && w->v.lock_allows);
    assert_int_not_equal(w->s.lock.phase, LOCK_SEALED);
    assert_true(plan->reason[0] != 0);
    for (unsigned i = 0; i < w->c.n; i++) {
        const struct engine_server *old = &w->c.servers[i], *at = find(next, old->id);

        differing += at == NULL || at->role != old->role || strcmp(at->address, old->address) != 0;
        if (w->s.lock.phase == LOCK_HELD && old->id + 1000 == w->s.lock.incarnation) { /* M3 */
            assert_non_null(at);
            assert_true(at->role == old->role || at->role == ENGINE_VOTER);
        }
    }
    for (unsigned i = 0; i < next->n; i++) {
        const struct engine_server *at = &next->servers[i];
        bool is_up = at->id == w->v.self_id;

        for (unsigned k = 0; k < w->peers_nr; k++)
            is_up = is_up || (w->peers[k].id == at->id && w->peers[k].reachable && !w->peers[k].full);
        up += at->role == ENGINE_VOTER && is_up;
        differing += find(&w->c, at->id) == NULL;
        if (at->role == ENGINE_VOTER && !voter_in(&w->c, at->id))
            assert_true(is_up && voters_in(next) <= PROMOTED_VOTERS_MAX); /* M4 */
        if (find(&w->c, at->id) == NULL)
            assert_int_equal(at->role, ENGINE_STANDBY);
    }
    assert_int_equal(differing, 1); /* M1 */
    if (voters_in(next) != voters_in(&w->c))
        assert_true(up >= voters_in(next) / 2 + 1); /* M5 */
}

static void random_event(struct world *w, uint64_t *next_id)
{
    struct state *s = &w->s;
    unsigned at;
    char name[8];

    switch (below(9)) {
    case 0: /* a new node */
        if (s->members_nr == 10)
            break;
        snprintf(name, sizeof name, "x%u", (unsigned)*next_id);
        record(w, name, (*next_id)++, (enum member_role)below(4));
        break;
    case 1: /* a lost directory */
        at = below(s->members_nr);
        if (s->removed_nr == REMOVED_MAX || strcmp(s->members[at].name, s->lock.holder) == 0)
            break;
        mark(w, s->members[at].name, s->members[at].node_id, true);
        s->members[at].node_id = (*next_id)++;
        s->members[at].incarnation = s->members[at].node_id + 1000;
        break;
    case 2: /* a removal */
        at = below(s->members_nr);
        if (s->removed_nr == REMOVED_MAX || s->members_nr < 3 ||
            strcmp(s->members[at].name, s->lock.holder) == 0)
            break;
        mark(w, s->members[at].name, s->members[at].node_id, false);
        s->members[at] = s->members[--s->members_nr];
        break;
    case 3: /* another role */
        s->members[below(s->members_nr)].role = (enum member_role)below(4);
        break;
    case 4: /* the lock */
        s->lock.phase = (enum lock_phase)below(3);
        at = below(s->members_nr);
        snprintf(s->lock.holder, sizeof s->lock.holder, "%s", s->members[at].name);
        s->lock.incarnation = s->members[at].incarnation;
        break;
    case 5:
        w->v.lock_allows = below(4) != 0;
        break;
    case 6:
        w->v.leading = below(4) != 0;
        break;
    case 7:
        w->v.changing = below(4) == 0;
        break;
    case 8: /* another address, perhaps one that is in use */
        at = below(s->members_nr);
        snprintf(s->members[at].raft_addr, sizeof s->members[at].raft_addr, "a%u:7008", below(12));
        break;
    }
}

static void take(struct world *w, const struct membership_plan *plan)
{
    uint64_t index = w->c.index + 1;

    w->c = plan->next;
    w->c.index = index;
}

static void all_well(struct world *w)
{
    w->v.leading = w->v.lock_allows = true;
    w->v.changing = false;
    w->s.lock.phase = LOCK_FREE;
    w->peers_nr = 0;
    for (unsigned i = 0; i < w->c.n; i++)
        peer(w, w->c.servers[i].id, true, true);
}

static void test_histories(void **unused)
{
    (void)unused;
    for (unsigned round = 1; round <= 3000; round++) {
        struct world *w = three();
        uint64_t next_id = 100;
        unsigned changes = 0;

        seed = round * UINT64_C(0x9e3779b97f4a7c15);
        for (unsigned step = 0; step < 60; step++) {
            struct membership_plan plan;

            random_event(w, &next_id);
            w->peers_nr = 0;
            for (unsigned i = 0; i < w->c.n; i++)
                peer(w, w->c.servers[i].id, below(4) != 0, below(3) != 0), w->peers[w->peers_nr - 1].full = below(5) == 0;
            plan = ask(w);
            if (!plan.change)
                continue;
            check_change(w, &plan);
            take(w, &plan);
        }
        /* Liveness: with everybody there it comes to rest, and only limits keep wishes open. */
        for (;;) {
            struct membership_plan plan;

            all_well(w);
            plan = ask(w);
            if (!plan.change) {
                if (plan.reason[0] != 0 && strstr(plan.reason, "voters already") == NULL &&
                    strstr(plan.reason, "of the 0 voters") == NULL && strstr(plan.reason, "still belongs") == NULL)
                    fail_msg("round %u: %s", round, plan.reason);
                break;
            }
            check_change(w, &plan);
            take(w, &plan);
            assert_true(++changes < 200);
        }
        free(w);
    }
}

/* ---- where the votes are ---- */

static const struct dynconf FOLLOW = {.vote_follows_primary = true}, STANDBY_SITE = {.site_mode = SITES_STANDBY},
                            BOTH = {.vote_follows_primary = true, .site_mode = SITES_STANDBY};

/* A letter for each member's site, and a capital for a witness; . is a database and - a witness without a site. The
 * first member holds the lock. `voters` has a v for each one that votes, and the first of these leads Raft. */
static struct world *in_sites(const char *layout, const char *voters)
{
    struct world *w = three();

    w->s.members_nr = w->c.n = w->peers_nr = 0;
    w->v.self_id = 1 + strcspn(voters, "v");
    w->v.self_has_data = true;
    w->s.lock = (struct state_lock){.phase = LOCK_HELD, .epoch = 4, .incarnation = 1001, .holder = "a"};
    for (unsigned i = 0; layout[i] != 0; i++) {
        const char name[] = {(char)('a' + i), 0};
        bool witness = layout[i] == '-' || isupper(layout[i]);
        struct state_member *m = record(w, name, i + 1, witness ? MEMBER_WITNESS : MEMBER_VOTER);

        m->site[0] = (char)(isalpha(layout[i]) ? tolower(layout[i]) : 0);
        strcpy(m->version, "0.9.0");
        server(w, name, i + 1, voters[i] == 'v' ? ENGINE_VOTER : ENGINE_STANDBY);
        if (i + 1 != w->v.self_id)
            w->peers[w->peers_nr++] =
                (struct membership_peer){.id = i + 1, .reachable = true, .caught_up = true, .has_data = !witness};
    }
    return w;
}

/* Makes every change that is allowed. */
static void expect_voters(struct world *w, const struct dynconf *d, const char *expected)
{
    char voters[MEMBERS_MAX + 1] = "";

    w->v.votes = votes_place(&w->s, d, &(struct absentees){0});
    for (struct membership_plan plan = ask(w); plan.change; plan = ask(w)) {
        check_change(w, &plan);
        take(w, &plan);
    }
    for (unsigned i = 0; i < w->c.n; i++)
        voters[i] = w->c.servers[i].role == ENGINE_VOTER ? 'v' : '.';
    assert_string_equal(voters, expected);
    free(w);
}

static void test_where_the_votes_belong(void **unused)
{
    static const struct dynconf labels, synchronous = {.site_mode = SITES_SYNCHRONOUS};
    static const struct {
        const struct dynconf *asked;
        const char *layout, *before, *after;
    } cases[] = {
        {&labels, "ew", ".v", "vv"},
        {&synchronous, "eeww-", "vvvvv", "vvvvv"},
        {&FOLLOW, "..", ".v", "v."},
        {&FOLLOW, "..", "vv", "v."},
        {&FOLLOW, "..-", "v..", "vvv"},
        {&STANDBY_SITE, "ew-", "vvv", "v.."},
        {&STANDBY_SITE, "eeww", "..vv", "vv.."},
        {&BOTH, "eeww", "..v.", "v..."},
        {&BOTH, "eeww-", "..vvv", "vv..v"},
        {&BOTH, "eewwNN", "..vvv.", "vv..v."},
        {&BOTH, "eewwW", "..vvv", "v...."},
        {&BOTH, "eeEww", "...v.", "vvv.."},
        {&BOTH, "eeewww-", "...vvv.", "vvv...."},
        {&BOTH, "eee.", "vvvv", "vvv."},
        {&BOTH, ".ew", "vvv", "vvv"},
        {&BOTH, "eeeeewwwww", ".....vvvvv", "vvvvv....."},
    };

    (void)unused;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
        expect_voters(in_sites(cases[i].layout, cases[i].before), cases[i].asked, cases[i].after);
}

static void test_when_the_votes_stay(void **unused)
{
    struct world *w = in_sites("eeww-", "..vvv");

    (void)unused;
    w->peers[0].has_data = false; /* M7: the holder is not promoted yet */
    expect_voters(w, &BOTH, "..vvv");
    w = in_sites("eeww", "..v.");
    w->s.lock.phase = LOCK_FREE; /* as after a recovery */
    expect_voters(w, &STANDBY_SITE, "..v.");
    w = in_sites("..", ".v");
    w->peers[0].reachable = false;
    expect_voters(w, &FOLLOW, ".v");
    w = in_sites("..", ".v");
    w->s.members[0].role = MEMBER_NONVOTER;
    expect_voters(w, &FOLLOW, ".v");
    w = in_sites("..", ".v");
    w->s.members[1].version[0] = 0; /* a host that has not reported yet is no reason for two voters */
    expect_voters(w, &FOLLOW, "v.");
    w = in_sites("...", "v..");
    w->peers[1].has_data = false; /* the third host may never finish its base backup */
    expect_voters(w, &FOLLOW, "v..");
    w = in_sites("ee-", "v..");
    w->s.members[2].version[0] = 0; /* its record may yet name the other site */
    expect_voters(w, &BOTH, "v..");
}

static void test_a_move_ends_without_a_lost_member(void **unused)
{
    struct world *w = in_sites("eeewww", "v..vvv");

    (void)unused;
    w->peers[1].reachable = false;
    expect_voters(w, &BOTH, "vv....");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_nothing_to_do), cmocka_unit_test(test_join),
        cmocka_unit_test(test_at_most_seven_voters), cmocka_unit_test(test_replacement),
        cmocka_unit_test(test_removal), cmocka_unit_test(test_roles),
        cmocka_unit_test(test_moved), cmocka_unit_test(test_order), cmocka_unit_test(test_when),
        cmocka_unit_test(test_founder_without_record),
        cmocka_unit_test(test_votes_of_token_joiners),
        cmocka_unit_test(test_replace), cmocka_unit_test(test_replace_one_of_seven),
        cmocka_unit_test(test_histories),
        cmocka_unit_test(test_where_the_votes_belong), cmocka_unit_test(test_when_the_votes_stay),
        cmocka_unit_test(test_a_move_ends_without_a_lost_member),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
