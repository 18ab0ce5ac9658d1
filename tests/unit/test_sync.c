#include "pgquorum/agent/sync.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* ---- the value for PostgreSQL ---- */

static struct sync_rule rule_of(unsigned n, const char *a, const char *b, const char *c)
{
    const char *names[] = {a, b, c};
    struct sync_rule r = {.n = n};

    for (unsigned i = 0; i < 3; i++) {
        if (names[i] != NULL)
            snprintf(r.names[r.names_nr++], NAME_LEN, "%s", names[i]);
    }
    return r;
}

static void test_text(void **unused)
{
    const struct {
        struct sync_rule rule;
        bool any;
        const char *text;
    } cases[] = {
        {rule_of(0, NULL, NULL, NULL), false, ""},
        {rule_of(0, NULL, NULL, NULL), true, ""},
        {rule_of(1, "n2", NULL, NULL), false, "n2"},
        {rule_of(1, "n2", NULL, NULL), true, "ANY 1 (n2)"},
        {rule_of(2, "n2", "n3", NULL), false, "2 (n2,n3)"},
        {rule_of(1, "n2", "n3", NULL), true, "ANY 1 (n2,n3)"},
        {rule_of(1, "n2", "n3", NULL), false, "ANY 1 (n2,n3)"}, /* a plain list would mean the first ones */
        {rule_of(1, "postgres-1", NULL, NULL), false, "\"postgres-1\""},
        {rule_of(2, "1st", "First", "a\"b"), true, "ANY 2 (\"1st\",\"First\",\"a\"\"b\")"},
        {rule_of(1, SYNC_PLACEHOLDER, NULL, NULL), false, SYNC_PLACEHOLDER},
    };
    char text[SYNC_NAMES_LEN];
    struct sync_rule back;

    (void)unused;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        sync_rule_text(&cases[i].rule, cases[i].any, text);
        assert_string_equal(text, cases[i].text);
        sync_rule_parse(text, &back);
        assert_int_equal(back.n, cases[i].rule.n);
        assert_int_equal(back.names_nr, cases[i].rule.names_nr);
    }
}

static void test_parse(void **unused)
{
    const struct {
        const char *text;
        unsigned n, names_nr;
    } cases[] = {
        {"", 0, 0},
        {"  ", 0, 0},
        {"n2", 1, 1},
        {"n3, n2", 1, 2},
        {"first", 1, 1},
        {"FIRST 2 (n3 , \"n2\")", 2, 2},
        {"any 1 (a,b,c)", 1, 3},
        {" 1 (a) ", 1, 1},
        /* not to be relied upon */
        {"*", 0, 0},
        {"ANY 1 (*)", 0, 0},
        {"2 (a, \"*\")", 0, 0},
        {"ANY 1 (a,*)", 0, 0},
        {"a,a", 0, 0},
        {"2 (a)", 0, 0},
        {"1 (a", 0, 0},
        {"1 a)", 0, 0},
        {"1 (a) b", 0, 0},
        {"a b", 0, 0},
        {"a,", 0, 0},
        {",", 0, 0},
        {"\"a", 0, 0},
        {"\"\"", 0, 0},
        {"()", 0, 0},
    };
    char longest[4 * NAME_LEN];
    struct sync_rule r;

    (void)unused;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        sync_rule_parse(cases[i].text, &r);
        if (r.n != cases[i].n || r.names_nr != cases[i].names_nr)
            fail_msg("'%s': %u of %u", cases[i].text, r.n, r.names_nr);
    }
    sync_rule_parse("b,\"a\"\"x\"", &r);
    assert_string_equal(r.names[0], "a\"x");
    memset(longest, 'x', sizeof(longest));
    longest[sizeof(longest) - 1] = 0;
    sync_rule_parse(longest, &r);
    assert_int_equal(r.n, 0);
}

/* ---- single steps ---- */

struct scene {
    struct sync_view v;
    struct state_sync record;
};

static void scene_init(struct scene *s, enum sync_mode mode)
{
    memset(s, 0, sizeof(*s));
    s->record.active = true;
    snprintf(s->record.primary, NAME_LEN, "n1");
    s->v = (struct sync_view){.name = "n1",
                              .mode = mode,
                              .count = 1,
                              .max_lag = -1,
                              .record = &s->record,
                              .fenced = true,
                              .open = true,
                              .loaded = "",
                              .wanted = "",
                              .loaded_lsn = 1000,
                              .flush_lsn = 2000};
}

static struct sync_peer *scene_peer(struct scene *s, const char *name, const char *waited)
{
    struct sync_peer *p = &s->v.peers[s->v.peers_nr++];

    *p = (struct sync_peer){.usable = true, .priority = 1, .lsn = 2000, .flush_lsn = 2000};
    snprintf(p->name, NAME_LEN, "%s", name);
    p->waited = waited[0] == 's' || waited[0] == 'q';
    p->state_rank = waited[0] == 's' ? 3 : waited[0] == 'q' ? 2 : 0;
    return p;
}

static void scene_listed(struct scene *s, const char *a, const char *b, unsigned quorum)
{
    s->record.standbys_nr = 0;
    if (a != NULL)
        snprintf(s->record.standbys[s->record.standbys_nr++], NAME_LEN, "%s", a);
    if (b != NULL)
        snprintf(s->record.standbys[s->record.standbys_nr++], NAME_LEN, "%s", b);
    s->record.quorum = quorum;
}

static void scene_loaded(struct scene *s, const char *text)
{
    s->v.loaded = s->v.wanted = text;
}

static void expect_set(const struct scene *s, const char *names)
{
    struct sync_step step;

    sync_decide(&s->v, &step);
    if (step.action != SYNC_SET)
        fail_msg("action %d: %s", (int)step.action, step.reason);
    assert_string_equal(step.names, names);
}

/* names: "a,b" */
static void expect_publish(const struct scene *s, const char *names, unsigned quorum)
{
    struct sync_step step;
    char text[256] = "";

    sync_decide(&s->v, &step);
    if (step.action != SYNC_PUBLISH)
        fail_msg("action %d: %s", (int)step.action, step.reason);
    for (unsigned i = 0; i < step.record.standbys_nr; i++)
        snprintf(text + strlen(text), sizeof(text) - strlen(text), "%s%s", i > 0 ? "," : "",
                 step.record.standbys[i]);
    assert_string_equal(text, names);
    assert_int_equal(step.record.quorum, quorum);
    assert_string_equal(step.record.primary, step.record.active ? "n1" : "");
}

static void expect_keep(const struct scene *s)
{
    struct sync_step step;

    sync_decide(&s->v, &step);
    if (step.action != SYNC_KEEP)
        fail_msg("action %d: %s", (int)step.action, step.reason);
}

static void test_adopted_primary(void **unused)
{
    struct scene s;

    (void)unused;
    for (int strict = 0; strict < 2; strict++) {
        scene_init(&s, SYNC_ON);
        s.v.needs_standby = strict;
        s.v.loaded = "n2";
        s.v.wanted = NULL;
        s.v.confirming = s.v.unreported = 1;
        expect_keep(&s); /* n2 confirms commits, and has no agent yet */
        s.v.confirming = s.v.unreported = 0;
        expect_set(&s, strict ? SYNC_PLACEHOLDER : ""); /* it stopped streaming */
        s.v.settling = true;
        expect_keep(&s); /* or it only reconnects */
        scene_peer(&s, "n2", "sync");
        expect_publish(&s, "n2", 0); /* a failover is possible at once */
        s.v.peers_nr = 0;
        s.v.confirming = s.v.unreported = 1;
        scene_peer(&s, "n3", "");
        expect_keep(&s);
        s.v.settling = false;
        expect_set(&s, "n3"); /* as strong, and a member that can be promoted */
        s.v.loaded = "2 (n2,n3)";
        s.v.count = 2;
        s.v.confirming = 2;
        expect_keep(&s);
        s.v.confirming = 1;
        expect_set(&s, "n3");
        s.v.loaded = "ANY 2 (*)";
        s.v.confirming = 2;
        expect_set(&s, "n3"); /* the other one may never get an agent */
        s.v.peers_nr = 0;
        expect_keep(&s);
    }
}

/* Whatever value a new agent finds, it keeps it only with a record of its own that agrees with it. */
static void test_inherited_value_agrees_with_the_record(void **unused)
{
    static const char *const values[] = {"other", "n2", "n2,other", "ANY 1 (n2,n3,other)", "2 (n2,other)", ""};
    struct sync_rule loaded;
    struct sync_step step;
    struct scene s;

    (void)unused;
    for (size_t i = 0; i < sizeof(values) / sizeof(values[0]); i++) {
        for (unsigned variant = 0; variant < 16; variant++) {
            scene_init(&s, variant & 1 ? SYNC_QUORUM : SYNC_ON);
            scene_listed(&s, "n2", variant & 2 ? "n3" : NULL, (variant & 6) == 6);
            s.v.needs_standby = (variant & 8) != 0;
            s.v.loaded = values[i];
            s.v.loading = values[i][0] == 0;
            s.v.wanted = NULL;
            s.v.confirming = s.v.unreported = 2;
            s.v.fenced = false;
            sync_decide(&s.v, &step);
            assert_int_equal(step.action, SYNC_PUBLISH);
            s.record = step.record;
            s.v.fenced = true;
            expect_keep(&s);
            sync_rule_parse(values[i], &loaded);
            assert_true(sync_agree(&s.record, &loaded));
        }
    }
}

static void test_mode_on(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_ON);
    s.record = (struct state_sync){0};
    expect_publish(&s, "", 0);
    scene_init(&s, SYNC_ON);
    expect_keep(&s); /* nobody there: commits do not wait */
    scene_peer(&s, "n2", "");
    scene_peer(&s, "n3", "");
    expect_set(&s, "n2");
    s.v.wanted = "n2";
    expect_keep(&s); /* not in use yet */
    scene_loaded(&s, "n2");
    expect_keep(&s); /* its walsender has not seen it yet */
    s.v.peers[0].waited = true;
    s.v.peers[0].state_rank = 3;
    s.v.peers[0].flush_lsn = 999;
    expect_keep(&s); /* lacks what was acknowledged before */
    s.v.peers[0].flush_lsn = 1000;
    expect_publish(&s, "n2", 0);
    scene_listed(&s, "n2", NULL, 0);
    expect_keep(&s);
    s.v.peers[1].lsn = 3000; /* further, but the present one stays */
    expect_keep(&s);
    s.v.peers[1].priority = 2;
    s.v.peers[1].returning = true;
    expect_keep(&s);
    s.v.peers[1].returning = false; /* preferred: n2 stays listed until it is confirmed */
    expect_set(&s, "2 (n2,n3)");
    scene_loaded(&s, "2 (n2,n3)");
    expect_keep(&s);
    s.v.peers[1].waited = true;
    expect_publish(&s, "n2,n3", 0);
    scene_listed(&s, "n2", "n3", 0);
    expect_publish(&s, "n3", 0);
    scene_listed(&s, "n3", NULL, 0);
    expect_set(&s, "n3");
}

static void test_mode_on_lost_standby(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_ON);
    scene_loaded(&s, "n2");
    scene_listed(&s, "n2", NULL, 0);
    expect_publish(&s, "", 0); /* nobody else: first nobody may take over, then nobody is waited for */
    scene_listed(&s, NULL, NULL, 0);
    expect_set(&s, "");
    s.v.needs_standby = true;
    expect_set(&s, SYNC_PLACEHOLDER);
    scene_listed(&s, "n2", NULL, 0);
    expect_keep(&s); /* strict never empties */
    scene_peer(&s, "n3", "");
    expect_publish(&s, "", 0);
    scene_listed(&s, NULL, NULL, 0);
    expect_set(&s, "n3");
}

static void test_mode_on_two(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_ON);
    s.v.count = 2;
    scene_peer(&s, "n2", "s");
    scene_peer(&s, "n3", "");
    scene_listed(&s, "n2", NULL, 0);
    scene_loaded(&s, "n2");
    expect_set(&s, "2 (n2,n3)"); /* grow: PostgreSQL first, n2 stays listed */
    scene_loaded(&s, "2 (n2,n3)");
    expect_keep(&s);
    s.v.peers[1].waited = true;
    expect_publish(&s, "n2,n3", 0);
    scene_listed(&s, "n2", "n3", 0);
    expect_keep(&s);
    s.v.count = 1; /* shrink: record first */
    expect_publish(&s, "n2", 0);
    scene_listed(&s, "n2", NULL, 0);
    expect_set(&s, "n2");
}

static void test_candidates(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_ON);
    scene_peer(&s, "n2", "")->usable = false;
    scene_peer(&s, "n3", "")->usable = false; /* nosync */
    expect_keep(&s);
    scene_peer(&s, "n4", "")->nofailover = true;
    scene_peer(&s, "n5", "");
    expect_set(&s, "n5");
    s.v.peers[2].lsn = 2001;
    s.v.peers[2].priority = 9;
    expect_set(&s, "n5"); /* nofailover counts before the position and the priority */
    s.v.peers[2].nofailover = false;
    s.v.peers[2].priority = 1;
    expect_set(&s, "n4");
    s.v.max_lag = 100;
    s.v.peers[2].lsn = 500;
    s.v.peers[2].priority = 9;
    expect_set(&s, "n5");
    s.v.max_lag = 1500;
    expect_set(&s, "n4");
    s.v.peers[3].usable = false; /* alone: compared with the primary */
    s.v.max_lag = 1499;
    expect_keep(&s);
    s.v.peers[3].usable = true;
    s.v.count = 0;
    expect_keep(&s);
    s.v.needs_standby = true;
    expect_set(&s, "n5"); /* at least one */
}

static void test_stand_in_gives_its_place_back(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_ON);
    scene_peer(&s, "n2", "sync")->nofailover = true;
    scene_loaded(&s, "n2");
    scene_listed(&s, "n2", NULL, 0);
    scene_peer(&s, "n3", "")->state_rank = -2; /* only expected */
    s.v.peers[1].priority = 9;
    expect_keep(&s);
    s.v.peers[1].state_rank = 0;
    s.v.peers[1].priority = 1;
    expect_set(&s, "2 (n2,n3)");
}

static void test_quorum(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_QUORUM);
    scene_peer(&s, "n2", "");
    scene_peer(&s, "n3", "");
    expect_set(&s, "ANY 1 (n2,n3)");
    scene_loaded(&s, "ANY 1 (n2,n3)");
    s.v.peers[0].waited = true;
    s.v.peers[1].flush_lsn = 1;
    expect_publish(&s, "n2,n3", 1); /* what the other alone has acknowledged is not known to n2 */
    s.v.peers[1].flush_lsn = 2000;
    s.v.peers[1].waited = true;
    expect_publish(&s, "n2,n3", 1);
    scene_listed(&s, "n2", "n3", 1);
    expect_keep(&s);
    scene_peer(&s, "n4", ""); /* added, count unchanged: the record first */
    expect_publish(&s, "n2,n3,n4", 2);
    scene_listed(&s, "n2", "n3", 2);
    snprintf(s.record.standbys[s.record.standbys_nr++], NAME_LEN, "n4");
    expect_set(&s, "ANY 1 (n2,n3,n4)");
    scene_loaded(&s, "ANY 1 (n2,n3,n4)");
    s.v.peers[2].waited = true;
    expect_keep(&s);
    s.v.count = 2; /* more to wait for: PostgreSQL first */
    expect_set(&s, "ANY 2 (n2,n3,n4)");
    scene_loaded(&s, "ANY 2 (n2,n3,n4)");
    s.v.peers[1].flush_lsn = s.v.peers[2].flush_lsn = 1;
    expect_keep(&s); /* what one of them acknowledged before may be known to nobody else */
    s.v.peers[1].flush_lsn = 1000;
    expect_publish(&s, "n2,n3,n4", 1);
    s.v.peers[1].nofailover = true; /* enough others: not waited for any more */
    s.record.quorum = 1;
    expect_publish(&s, "n2,n4", 1);
    scene_listed(&s, "n2", "n4", 1);
    expect_set(&s, "ANY 2 (n2,n4)");
    s.v.peers[0].usable = false; /* with one of them gone it is needed */
    s.v.wanted = s.v.loaded;
    expect_set(&s, "ANY 2 (n3,n4)"); /* n4 keeps the vote of n2 meanwhile */
}

/* At no step of its return does the record need more votes than its standbys can give. */
static void test_returning_standby_leaves_a_successor(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_QUORUM);
    scene_peer(&s, "n2", "quorum");
    scene_loaded(&s, "ANY 1 (n2)");
    scene_listed(&s, "n2", NULL, 0);
    expect_keep(&s);
    scene_peer(&s, "n3", "")->returning = true;
    expect_keep(&s);
    s.v.peers[1].returning = false;
    s.v.peers[1].flush_lsn = 1; /* less than n2 had when it became the only one */
    expect_publish(&s, "n2,n3", 1);
    scene_listed(&s, "n2", "n3", 1);
    expect_set(&s, "ANY 1 (n2,n3)");
    scene_loaded(&s, "ANY 1 (n2,n3)");
    expect_keep(&s);

    /* It may lack what n2 has acknowledged since, so it cannot succeed alone. */
    scene_loaded(&s, "ANY 1 (n2)");
    s.v.peers[0].usable = false;
    expect_set(&s, "ANY 1 (n3)");
    scene_loaded(&s, "ANY 1 (n3)");
    expect_keep(&s);
}

static void test_foreign_value_empties_the_record(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_QUORUM);
    scene_peer(&s, "n2", "quorum");
    scene_peer(&s, "n3", "quorum");
    scene_loaded(&s, "ANY 1 (n2,n3)");
    scene_listed(&s, "n2", "n3", 1);
    s.v.loaded = "n2"; /* every election still hears of each commit */
    assert_false(sync_lapsed(&s.v, &s.record));
    s.v.loaded = "ANY 1 (n2,outsider)";
    assert_true(sync_lapsed(&s.v, &s.record));
    s.v.loaded = "";
    assert_true(sync_lapsed(&s.v, &s.record));
    s.v.loading = true; /* as after a start */
    assert_false(sync_lapsed(&s.v, &s.record));

    s.v.loading = false;
    s.v.lapsed = true;
    s.record.standbys_nr = 0;
    s.record.quorum = 0;
    expect_publish(&s, "", 0);
}

static void test_two_leaving_standbys_leave_a_successor(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_QUORUM);
    scene_peer(&s, "n2", "quorum")->usable = false;
    scene_peer(&s, "n3", "quorum")->usable = false;
    scene_peer(&s, "n4", "quorum")->flush_lsn = 1;
    scene_loaded(&s, "ANY 2 (n2,n3,n4)");
    scene_listed(&s, "n2", "n3", 1);
    snprintf(s.record.standbys[s.record.standbys_nr++], NAME_LEN, "n4");
    expect_publish(&s, "n2,n3,n4", 2);
}

static void test_leaving_standby_leaves_a_successor(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_QUORUM);
    scene_peer(&s, "n2", "quorum")->usable = false;
    scene_peer(&s, "n3", "quorum")->flush_lsn = 1;
    scene_loaded(&s, "ANY 1 (n2,n3)");
    scene_listed(&s, "n2", "n3", 1);
    expect_set(&s, "ANY 1 (n3)");
    scene_loaded(&s, "ANY 1 (n3)");
    expect_keep(&s); /* n3 may lack what n2 alone has confirmed, so it needs that vote */
    s.v.peers[1].flush_lsn = 2000;
    expect_publish(&s, "n3", 0);

    scene_init(&s, SYNC_QUORUM); /* another standby enters meanwhile */
    scene_peer(&s, "n2", "quorum")->usable = false;
    scene_peer(&s, "n3", "quorum")->flush_lsn = 1;
    scene_peer(&s, "n4", "")->flush_lsn = 1;
    scene_loaded(&s, "ANY 1 (n2,n3)");
    scene_listed(&s, "n2", "n3", 1);
    expect_publish(&s, "n2,n3,n4", 2);

    scene_init(&s, SYNC_QUORUM); /* the same step, when a new agent finds it half done */
    scene_listed(&s, "n2", "n3", 1);
    s.v.loaded = "ANY 1 (n3)";
    s.v.wanted = NULL;
    s.v.settling = true;
    expect_keep(&s);
}

static void test_unknown_outcome(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_ON);
    scene_peer(&s, "n2", "");
    s.v.out = true;
    expect_keep(&s);
    s.v.out = false;
    s.v.fenced = false;
    expect_publish(&s, "", 0); /* PostgreSQL's value stays until it is known what the record is */
    s.v.fenced = true;
    expect_set(&s, "n2");
}

static void test_off(void **unused)
{
    struct scene s;
    struct sync_step step;

    (void)unused;
    scene_init(&s, SYNC_OFF);
    scene_listed(&s, "n2", NULL, 0);
    scene_loaded(&s, "n2");
    expect_publish(&s, "", 0);
    s.record = (struct state_sync){.version = 7};
    sync_decide(&s.v, &step);
    assert_int_equal(step.action, SYNC_SET);
    assert_true(step.user);
    s.v.wanted = NULL;
    s.v.wanted_user = true;
    expect_keep(&s);
    sync_prepare(&s.v, &step);
    assert_true(step.ready);
}

static void expect_first(const struct scene *s, const char *names, unsigned quorum, const char *text)
{
    struct sync_step step;
    struct scene after = *s;
    char got[256] = "";

    sync_prepare(&s->v, &step);
    assert_int_equal(step.action, SYNC_PUBLISH);
    assert_false(step.ready);
    for (unsigned i = 0; i < step.record.standbys_nr; i++)
        snprintf(got + strlen(got), sizeof(got) - strlen(got), "%s%s", i > 0 ? "," : "",
                 step.record.standbys[i]);
    assert_string_equal(got, names);
    assert_int_equal(step.record.quorum, quorum);
    assert_string_equal(step.record.primary, "n1");
    after.record = step.record;
    after.v.record = &after.record;
    after.v.fenced = true;
    sync_prepare(&after.v, &step);
    assert_int_equal(step.action, SYNC_SET);
    assert_string_equal(step.names, text);
    after.v.wanted = text;
    after.v.loaded = "other";
    sync_prepare(&after.v, &step);
    assert_int_equal(step.action, SYNC_KEEP);
    assert_false(step.ready);
    after.v.loaded = text;
    sync_prepare(&after.v, &step);
    assert_true(step.ready);
    after.v.standby = false; /* it is loaded by the start itself */
    after.v.loaded = "";
    sync_prepare(&after.v, &step);
    assert_true(step.ready);
}

static void test_new_holder(void **unused)
{
    struct scene s;

    (void)unused;
    scene_init(&s, SYNC_ON);
    s.v.fenced = false;
    s.v.wanted = NULL;
    s.v.standby = true;
    scene_listed(&s, "n1", NULL, 0);
    snprintf(s.record.primary, NAME_LEN, "n2");
    expect_first(&s, "n2", 0, "n2"); /* the former leader */
    s.v.no_standby = true;
    expect_first(&s, "", 0, "");
    s.v.needs_standby = true;
    expect_first(&s, "n2", 0, "n2");
    scene_listed(&s, "n1", "n3", 0);
    expect_first(&s, "n2,n3", 0, "2 (n2,n3)");
    s.record = (struct state_sync){0};
    expect_first(&s, "", 0, SYNC_PLACEHOLDER);
    s.v.mode = SYNC_QUORUM;
    expect_first(&s, "", 0, "ANY 1 (" SYNC_PLACEHOLDER ")");
    s.v.needs_standby = false;
    expect_first(&s, "", 0, "");
    s.record.active = true;
    snprintf(s.record.primary, NAME_LEN, "n2");
    scene_listed(&s, "n1", "n3", 1);
    expect_first(&s, "n2,n3", 1, "ANY 1 (n2,n3)");
    scene_listed(&s, "n3", "n4", 1); /* not a member: put in place by an operator */
    expect_first(&s, "n2,n3,n4", 1, "ANY 2 (n2,n3,n4)");
    snprintf(s.record.primary, NAME_LEN, "n1"); /* the former leader itself */
    expect_first(&s, "n3,n4", 1, "ANY 1 (n3,n4)");
    s.v.reopen = true; /* its recovery shows what nobody has acknowledged */
    expect_first(&s, "", 0, "");
    s.v.needs_standby = true;
    expect_first(&s, "", 0, "ANY 1 (" SYNC_PLACEHOLDER ")");
}

/* n1 is the primary; n2 and n3 are in its site, and n4 and n5 in another. */
static void scene_sites(struct scene *s, enum sync_mode mode, enum site_mode sites, const char *streaming)
{
    scene_init(s, mode);
    s->v.site_mode = sites;
    s->v.remote = rule_of(0, "n4", "n5", NULL);
    for (; *streaming != 0; streaming++)
        scene_peer(s, (char[]){'n', *streaming, 0}, "");
}

static void test_two_sites(void **unused)
{
    static const struct {
        enum sync_mode mode;
        int count;
        const char *streaming, *names;
    } cases[] = {
        {SYNC_QUORUM, 1, "245", "ANY 2 (n2,n4,n5)"},
        {SYNC_QUORUM, 3, "245", "ANY 3 (n2,n4,n5)"},
        {SYNC_QUORUM, 1, "2345", "ANY 3 (n2,n3,n4,n5)"},
        {SYNC_QUORUM, 0, "24", "ANY 2 (n2,n4)"},
        {SYNC_QUORUM, 1, "45", "ANY 1 (n4,n5)"},
        {SYNC_QUORUM, 1, "23", "ANY 1 (n2,n3)"}, /* the promise has lapsed */
        {SYNC_ON, 1, "2345", "2 (n2,n4)"},
        {SYNC_ON, 3, "2345", "3 (n2,n3,n4)"},
        {SYNC_ON, 1, "45", "n4"},
        {SYNC_ON, 1, "23", "n2"},
    };
    struct scene s;

    (void)unused;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        scene_sites(&s, cases[i].mode, SITES_SYNCHRONOUS, cases[i].streaming);
        s.v.count = cases[i].count;
        expect_set(&s, cases[i].names);
    }
    scene_sites(&s, SYNC_QUORUM, SITES_SYNCHRONOUS, "245");
    s.v.peers[1].nofailover = s.v.peers[2].nofailover = true;
    expect_set(&s, "ANY 2 (n2,n4)");

    scene_sites(&s, SYNC_QUORUM, SITES_SYNCHRONOUS, "2");
    s.v.needs_standby = s.v.remote_required = true;
    scene_listed(&s, "n2", NULL, 0);
    scene_loaded(&s, "ANY 1 (n2)");
    expect_set(&s, "ANY 2 (" SYNC_PLACEHOLDER ",n2)");
    scene_listed(&s, "n2", "n4", 0);
    scene_loaded(&s, "ANY 2 (n2,n4)");
    expect_keep(&s);

    scene_sites(&s, SYNC_QUORUM, SITES_SYNCHRONOUS, "");
    s.v.fenced = false;
    s.v.wanted = NULL;
    s.v.standby = true;
    snprintf(s.record.primary, NAME_LEN, "n4");
    scene_listed(&s, "n1", "n2", 1);
    expect_first(&s, "n2,n4", 1, "ANY 2 (n2,n4)");
    snprintf(s.record.primary, NAME_LEN, "n1");
    s.v.reopen = s.v.remote_required = true;
    expect_first(&s, "", 0, "ANY 1 (" SYNC_PLACEHOLDER ")");
}

static void test_standby_site_leaves_last(void **unused)
{
    struct scene s;

    (void)unused;
    scene_sites(&s, SYNC_ON, SITES_STANDBY, "245");
    expect_set(&s, "n2");
    scene_listed(&s, "n4", NULL, 0);
    scene_loaded(&s, "n4");
    expect_set(&s, "2 (n2,n4)");
    scene_loaded(&s, "2 (n2,n4)");
    expect_keep(&s);
    s.v.peers[0].waited = true;
    expect_publish(&s, "n2,n4", 0);
    scene_listed(&s, "n2", "n4", 0);
    expect_publish(&s, "n2", 0);
    scene_listed(&s, "n2", NULL, 0);
    expect_set(&s, "n2");
}

/* ---- S13, exhaustively ----
 *
 * Every state of a small cluster that the steps above can lead to. What is acknowledged is tracked
 * itself, not what the policy believes: whenever the standbys that any value PostgreSQL may be using
 * asks for have a write, it counts as acknowledged. In every state, for the applied record and for each
 * one that may still be applied, every set that suffices for a promotion without the primary must hold
 * all of it. */

enum {
    NODES = 4,      /* at most */
    LIMBO = 2,      /* at most: proposals of unknown outcome that can still take effect */
    WRITES = 3,     /* positions 0 .. WRITES - 1 */
    TIMELINES = 3,
    NOBODY = NODES, /* bit of the placeholder */
};

struct pos {
    uint8_t timeline, lsn;
};

struct record {
    uint8_t active, primary, standbys, quorum;
};

struct rule {
    uint8_t names, n, any;
};

struct world {
    uint8_t primary, open, mode, reopen;
    uint8_t fenced, out, wanted_known, unsettled;
    uint8_t limbo_nr;
    struct record record, limbo[LIMBO];
    struct rule loaded, wanted; /* PostgreSQL may be using either */
    uint8_t loaded_lsn;         /* plus one, 0 unknown */
    uint8_t streaming;
    struct pos fork, acked, pos[NODES];
};

struct mode {
    enum sync_mode mode;
    bool strict;
    int count;
    enum site_mode sites; /* n0 and n1 are in one site, the others in another */
};

enum mutant {
    NONE,
    NOT_FENCED,       /* a late proposal still takes effect, and nobody minds */
    NOT_CONFIRMED,    /* a name counts as soon as PostgreSQL's value names it */
    NOT_LOADED,       /* PostgreSQL's value counts as in use when it was ordered */
    PUBLISH_FIRST,    /* grow: the record together with PostgreSQL */
    POSTGRES_FIRST,   /* shrink: PostgreSQL together with the proposal */
    OPEN_EARLY,       /* promote before the own record is applied */
    MUTANTS
};

struct walk {
    unsigned nodes, writes, timelines, limbo;
    const struct mode *modes;
    unsigned modes_nr;
    enum mutant mutant;
    struct world *states; /* all seen; the queue is what was not looked at yet */
    size_t states_nr, states_max, next;
    uint32_t *table; /* index + 1 into states, by hash */
    size_t table_size;
    bool broken;
};

static const char *const node_names[] = {"n0", "n1", "n2", "n3", SYNC_PLACEHOLDER};

static uint32_t world_hash(const struct world *w)
{
    const uint8_t *bytes = (const uint8_t *)w;
    uint32_t h = 2166136261u;

    for (size_t i = 0; i < sizeof(*w); i++)
        h = (h ^ bytes[i]) * 16777619u;
    return h;
}

static int pos_compare(struct pos a, struct pos b)
{
    return a.timeline != b.timeline ? a.timeline - b.timeline : a.lsn - b.lsn;
}

/* ---- the policy's view of a world ---- */

struct eyes {
    struct sync_view view;
    struct state_sync record;
    char loaded[SYNC_NAMES_LEN], wanted[SYNC_NAMES_LEN];
};

static void rule_text(struct rule r, char ret[SYNC_NAMES_LEN])
{
    struct sync_rule rule = {.n = r.n};

    for (unsigned i = 0; i <= NODES; i++) {
        if (r.names & 1u << i)
            snprintf(rule.names[rule.names_nr++], NAME_LEN, "%s", node_names[i]);
    }
    sync_rule_text(&rule, r.any, ret);
}

static struct rule rule_from(const char *text)
{
    struct sync_rule rule;
    struct rule r = {.any = strncmp(text, "ANY", 3) == 0};

    sync_rule_parse(text, &rule);
    r.n = (uint8_t)rule.n;
    for (unsigned i = 0; i < rule.names_nr; i++) {
        for (unsigned k = 0; k <= NODES; k++)
            if (strcmp(rule.names[i], node_names[k]) == 0)
                r.names = (uint8_t)(r.names | 1u << k);
    }
    return r;
}

static bool same_rule(struct rule a, struct rule b)
{
    return memcmp(&a, &b, sizeof(a)) == 0;
}

static unsigned remote_nodes(const struct walk *k, const struct world *w)
{
    return w->primary < 2 ? (1u << k->nodes) - 4 : 3;
}

static void look(const struct walk *k, const struct world *w, struct eyes *e)
{
    const struct mode *mode = &k->modes[w->mode];

    memset(&e->view, 0, sizeof(e->view));
    memset(&e->record, 0, sizeof(e->record));
    e->record.active = w->record.active;
    if (w->record.active)
        snprintf(e->record.primary, NAME_LEN, "%s", node_names[w->record.primary]);
    e->record.quorum = w->record.quorum;
    for (unsigned i = 0; i < k->nodes; i++) {
        if (w->record.standbys & 1u << i)
            snprintf(e->record.standbys[e->record.standbys_nr++], NAME_LEN, "%s", node_names[i]);
    }
    rule_text(k->mutant == NOT_LOADED && w->wanted_known ? w->wanted : w->loaded, e->loaded);
    rule_text(w->wanted, e->wanted);
    e->view = (struct sync_view){.name = node_names[w->primary],
                                 .mode = mode->mode,
                                 .needs_standby = mode->strict,
                                 .count = mode->count,
                                 .max_lag = -1,
                                 .record = &e->record,
                                 .out = w->out,
                                 .fenced = (w->fenced && !w->unsettled) || k->mutant == NOT_FENCED,
                                 .standby = !w->open,
                                 .open = w->open,
                                 .reopen = w->reopen,
                                 .loaded = e->loaded,
                                 .wanted = w->wanted_known ? e->wanted : NULL,
                                 .loaded_lsn = k->mutant == NOT_CONFIRMED ? 1 : w->loaded_lsn,
                                 .flush_lsn = w->pos[w->primary].lsn + 1u};
    e->view.site_mode = mode->sites;
    e->view.remote_required = mode->sites == SITES_SYNCHRONOUS && (mode->strict || !w->open);
    for (unsigned i = 0; i < k->nodes; i++) {
        if (remote_nodes(k, w) & 1u << i)
            snprintf(e->view.remote.names[e->view.remote.names_nr++], NAME_LEN, "%s", node_names[i]);
    }
    for (unsigned i = 0; w->open && i < k->nodes; i++) {
        struct sync_peer *p = &e->view.peers[e->view.peers_nr];

        if (i == w->primary || !(w->streaming & 1u << i))
            continue;
        e->view.peers_nr++;
        snprintf(p->name, NAME_LEN, "%s", node_names[i]);
        p->usable = true;
        p->priority = 1;
        p->waited = w->loaded.n > 0 && (w->loaded.names & 1u << i);
        p->state_rank = p->waited;
        /* On the primary's timeline, else it has not received anything from it yet. */
        p->flush_lsn = w->pos[i].timeline == w->pos[w->primary].timeline ? w->pos[i].lsn + 1u : 0;
        if (k->mutant == NOT_CONFIRMED)
            p->flush_lsn++;
        p->lsn = p->flush_lsn;
    }
}

/* ---- what may happen ---- */

static bool rule_met(const struct walk *k, const struct world *w, struct rule r, struct pos at)
{
    unsigned have = 0;

    for (unsigned i = 0; i < k->nodes; i++)
        have += (r.names & 1u << i) && i != w->primary && pos_compare(w->pos[i], at) >= 0;
    return have >= r.n;
}

/* As much as can be acknowledged is: that makes the invariant hardest. */
static void acknowledge(const struct walk *k, struct world *w)
{
    struct pos at = w->pos[w->primary];

    if (!w->open)
        return;
    for (;; at.lsn--) {
        if (pos_compare(at, w->acked) > 0 &&
            (rule_met(k, w, w->loaded, at) || (w->wanted_known && rule_met(k, w, w->wanted, at))))
            w->acked = at;
        if (at.lsn == 0)
            return;
    }
}

static bool elections_hold(const struct walk *k, const struct world *w, const struct record *r)
{
    unsigned standbys = r->standbys & ~(1u << r->primary);

    if (!r->active)
        return true; /* asynchronous */
    for (unsigned set = 1; set < 1u << k->nodes; set++) {
        bool holds = false;

        if ((set & ~standbys) != 0 || (unsigned)__builtin_popcount(set) != r->quorum + 1u)
            continue;
        for (unsigned i = 0; i < k->nodes; i++)
            holds = holds || ((set & 1u << i) && pos_compare(w->pos[i], w->acked) >= 0);
        if (!holds)
            return false;
    }
    return true;
}

static bool invariant(const struct walk *k, const struct world *w)
{
    bool holds = elections_hold(k, w, &w->record);

    for (unsigned i = 0; i < w->limbo_nr; i++)
        holds = holds && elections_hold(k, w, &w->limbo[i]);
    return holds;
}

static void seen(struct walk *k, struct world w)
{
    size_t at;

    acknowledge(k, &w);
    at = world_hash(&w) & (k->table_size - 1);
    for (; k->table[at] != 0; at = (at + 1) & (k->table_size - 1)) {
        if (memcmp(&k->states[k->table[at] - 1], &w, sizeof(w)) == 0)
            return;
    }
    k->broken = k->broken || !invariant(k, &w);
    if (k->states_nr == k->states_max)
        fail_msg("more than %zu states", k->states_max);
    k->states[k->states_nr++] = w;
    k->table[at] = (uint32_t)k->states_nr;
}

static struct record record_from(const struct state_sync *s)
{
    struct record r = {.active = s->active, .quorum = (uint8_t)s->quorum};

    for (unsigned i = 0; i < NODES; i++) {
        if (strcmp(s->primary, node_names[i]) == 0)
            r.primary = (uint8_t)i;
        for (unsigned k = 0; k < s->standbys_nr; k++)
            if (strcmp(s->standbys[k], node_names[i]) == 0)
                r.standbys = (uint8_t)(r.standbys | 1u << i);
    }
    return r;
}

static void propose(struct walk *k, const struct world *from, const struct state_sync *record)
{
    struct world w = *from;

    if (w.limbo_nr == k->limbo) { /* the oldest is lost for good */
        w.limbo_nr--;
        memmove(w.limbo, w.limbo + 1, sizeof(w.limbo[0]) * w.limbo_nr);
    }
    memset(w.limbo + w.limbo_nr, 0, sizeof(w.limbo[0]) * (LIMBO - w.limbo_nr));
    w.limbo[w.limbo_nr++] = record_from(record);
    w.out = 1;
    seen(k, w);
}

static void order_names(struct walk *k, struct world w, const struct sync_step *step)
{
    w.wanted = step->user ? (struct rule){0} : rule_from(step->names);
    w.wanted_known = 1;
    seen(k, w);
}

static bool has_successor(const struct record *r)
{
    return (unsigned)__builtin_popcount(r->standbys) > r->quorum;
}

/* S81 and S82, judged by the bits and not by the policy's own counting. */
static void check_sites(const struct walk *k, const struct world *w, const struct sync_step *step)
{
    const struct mode *mode = &k->modes[w->mode];
    unsigned remote = remote_nodes(k, w), home = (1u << k->nodes) - 1 - remote - (1u << w->primary);
    struct rule r = rule_from(step->names);
    struct record next = record_from(&step->record);
    bool sets = step->action == SYNC_SET && !step->user;

    if (sets && mode->sites == SITES_SYNCHRONOUS && (mode->strict || !w->open || (w->streaming & remote) != 0))
        assert_true(r.n > __builtin_popcount(r.names & home));
    if (mode->sites != SITES_STANDBY || !w->open)
        return;
    if (sets)
        assert_int_equal(r.names & remote & ~(unsigned)w->record.standbys, 0);
    /* While all stream and have caught up, dropping the standby site never leaves the record without a successor. */
    for (unsigned i = 0; i < k->nodes; i++) {
        if (i != w->primary && (!(w->streaming & 1u << i) || pos_compare(w->pos[i], w->pos[w->primary]) != 0))
            return;
    }
    if (step->action == SYNC_PUBLISH && home != 0 && (w->record.standbys & remote & ~(unsigned)next.standbys) != 0 &&
        has_successor(&w->record) && (w->loaded.names & ~w->record.standbys) == 0 &&
        w->loaded.n + w->record.quorum >= __builtin_popcount(w->record.standbys))
        assert_true(has_successor(&next));
}

/* While the listed standbys stream, and the record agrees with PostgreSQL, no other standby takes its successor away. */
static void check_successor(const struct walk *k, const struct world *w, const struct sync_step *step)
{
    struct record next = record_from(&step->record);
    bool all_stream = (w->record.standbys & ~w->streaming) == 0;
    bool at_rest = w->loaded.names == w->record.standbys && w->loaded.n + w->record.quorum >= __builtin_popcount(w->record.standbys);

    if (k->modes_nr == 1 && w->open && step->action == SYNC_PUBLISH && has_successor(&w->record) && all_stream && at_rest)
        assert_true(has_successor(&next));
}

static void act(struct walk *k, const struct world *w)
{
    struct sync_step step, more;
    struct world next = *w;
    struct eyes e;

    look(k, w, &e);
    if (w->open)
        sync_decide(&e.view, &step);
    else
        sync_prepare(&e.view, &step);
    if (k->mutant == NONE) {
        check_sites(k, w, &step);
        check_successor(k, w, &step);
    }
    if (step.action == SYNC_SET && k->mutant == PUBLISH_FIRST && w->open && !step.user) {
        struct rule r = rule_from(step.names);

        e.record.standbys_nr = 0;
        for (unsigned i = 0; i < k->nodes; i++) {
            if (r.names & 1u << i)
                snprintf(e.record.standbys[e.record.standbys_nr++], NAME_LEN, "%s", node_names[i]);
        }
        e.record.quorum = e.record.standbys_nr - r.n;
        next.record = record_from(&e.record);
        order_names(k, next, &step);
    } else if (step.action == SYNC_SET) {
        order_names(k, next, &step);
    } else if (step.action == SYNC_PUBLISH && k->mutant == POSTGRES_FIRST && w->open && step.record.active) {
        e.record = step.record;
        e.view.fenced = true;
        sync_decide(&e.view, &more);
        if (more.action == SYNC_SET)
            order_names(k, next, &more);
        propose(k, w, &step.record);
    } else if (step.action == SYNC_PUBLISH) {
        propose(k, w, &step.record);
    }
    if (!w->open && (step.ready || k->mutant == OPEN_EARLY) && w->pos[w->primary].timeline + 1u < k->timelines) {
        next = *w;
        next.open = 1;
        next.reopen = 0;
        next.fork = next.pos[next.primary];
        next.pos[next.primary].timeline++;
        next.loaded_lsn = (uint8_t)(next.fork.lsn + 1);
        seen(k, next);
    }
}

/* The log takes in one of the proposals: the others are built upon an older record. */
static void log_applies(struct walk *k, const struct world *from)
{
    for (unsigned i = 0; i < from->limbo_nr; i++) {
        struct world w = *from;
        bool newest = i + 1u == from->limbo_nr;

        w.record = from->limbo[i];
        if (k->mutant == NOT_FENCED) { /* ... but are taken in all the same */
            memmove(w.limbo + i, w.limbo + i + 1, sizeof(w.limbo[0]) * (LIMBO - 1 - i));
            memset(w.limbo + LIMBO - 1, 0, sizeof(w.limbo[0]));
            w.limbo_nr--;
        } else {
            memset(w.limbo, 0, sizeof(w.limbo));
            w.limbo_nr = 0;
        }
        w.fenced = newest && from->out;
        w.out = w.out && !newest; /* it is told at once, or only when another has overtaken it */
        if (w.fenced)
            w.unsettled = 0;
        seen(k, w);
        if (w.out) { /* rejected */
            w.out = 0;
            seen(k, w);
        }
    }
    if (from->out) { /* no answer in time */
        struct world w = *from;

        w.out = 0;
        w.unsettled = 1;
        seen(k, w);
    }
}

static void postgres_loads(struct walk *k, const struct world *from)
{
    struct world w = *from;

    if (!w.wanted_known || same_rule(w.wanted, w.loaded))
        return;
    w.loaded = w.wanted;
    w.loaded_lsn = w.open ? (uint8_t)(w.pos[w.primary].lsn + 1) : 0;
    seen(k, w);
}

static void agent_restarts(struct walk *k, const struct world *from)
{
    struct world w = *from;

    if (!w.open)
        return;
    for (unsigned loads = 0; loads < 2; loads++) {
        if (loads && w.wanted_known)
            w.loaded = from->wanted;
        w.fenced = w.out = w.unsettled = 0;
        w.wanted_known = 0;
        memset(&w.wanted, 0, sizeof(w.wanted));
        w.loaded_lsn = (uint8_t)(w.pos[w.primary].lsn + 1);
        seen(k, w);
        w.wanted_known = from->wanted_known;
    }
}

static void standby_moves(struct walk *k, const struct world *from, unsigned i)
{
    struct world w = *from;

    w.streaming ^= (uint8_t)(1u << i);
    if ((w.streaming & 1u << i) && w.open && w.pos[i].timeline < w.pos[w.primary].timeline &&
        pos_compare(w.pos[i], w.fork) > 0)
        w.pos[i] = w.fork; /* rewound */
    if (w.open || !(w.streaming & 1u << i))
        seen(k, w);
    w = *from;
    if (!w.open || !(w.streaming & 1u << i) || pos_compare(w.pos[i], w.pos[w.primary]) >= 0)
        return;
    if (w.pos[i].timeline < w.pos[w.primary].timeline)
        w.pos[i] = (struct pos){w.pos[w.primary].timeline, w.fork.lsn};
    else
        w.pos[i].lsn++;
    seen(k, w);
}

static void holder_changes(struct walk *k, const struct world *from)
{
    const struct record *r = &from->record;
    unsigned members = r->standbys | 1u << r->primary;

    if (!r->active)
        return;
    for (unsigned c = 0; c < k->nodes; c++) {
        struct world w = *from;
        unsigned votes = 0;

        for (unsigned i = 0; i < k->nodes; i++)
            votes += i != c && (members & 1u << i) && pos_compare(from->pos[i], from->pos[c]) <= 0;
        if (!(members & 1u << c) || (c != r->primary && votes < r->quorum))
            continue;
        w.primary = (uint8_t)c;
        w.reopen = c == r->primary;
        w.open = w.fenced = w.out = w.unsettled = w.wanted_known = w.streaming = w.limbo_nr = 0;
        memset(w.limbo, 0, sizeof(w.limbo));
        memset(&w.loaded, 0, sizeof(w.loaded));
        memset(&w.wanted, 0, sizeof(w.wanted));
        w.loaded_lsn = 0;
        seen(k, w);
    }
}

static void all_events(struct walk *k, const struct world *from)
{
    struct world w = *from;

    act(k, from);
    log_applies(k, from);
    postgres_loads(k, from);
    agent_restarts(k, from);
    holder_changes(k, from);
    for (unsigned i = 0; i < k->nodes; i++) {
        if (i != from->primary)
            standby_moves(k, from, i);
    }
    if (w.open && w.pos[w.primary].lsn + 1u < k->writes) {
        w.pos[w.primary].lsn++;
        seen(k, w);
    }
    for (unsigned m = 0; m < k->modes_nr; m++) {
        w = *from;
        w.mode = (uint8_t)m;
        seen(k, w);
    }
}

/* Number of states; *ret_broken: the invariant did not hold in one of them (the walk ends there). */
static size_t explore(struct walk *k, size_t states_max, bool *ret_broken)
{
    struct world first = {.open = 1, .mode = 0};

    k->states_max = states_max;
    k->states = calloc(states_max, sizeof(*k->states));
    k->table_size = 1;
    while (k->table_size < 2 * states_max)
        k->table_size *= 2;
    k->table = calloc(k->table_size, sizeof(*k->table));
    assert_non_null(k->states);
    assert_non_null(k->table);
    first.loaded_lsn = 1;
    seen(k, first);
    while (k->next < k->states_nr && !k->broken) {
        struct world w = k->states[k->next++];

        all_events(k, &w);
    }
    free(k->states);
    free(k->table);
    *ret_broken = k->broken;
    return k->states_nr;
}

static const struct mode modes_on[] = {
    {SYNC_ON, false, 1, SITES_LABELS}, {SYNC_ON, true, 2, SITES_LABELS}, {SYNC_OFF, false, 1, SITES_LABELS}};
static const struct mode modes_quorum[] = {
    {SYNC_QUORUM, false, 1, SITES_LABELS}, {SYNC_QUORUM, true, 2, SITES_LABELS}, {SYNC_OFF, false, 1, SITES_LABELS}};
static const struct mode modes_mixed[] = {
    {SYNC_QUORUM, false, 1, SITES_LABELS}, {SYNC_ON, false, 1, SITES_LABELS}, {SYNC_QUORUM, true, 2, SITES_LABELS}};
static const struct mode sites_on[] = {
    {SYNC_ON, false, 1, SITES_SYNCHRONOUS}, {SYNC_ON, false, 1, SITES_STANDBY}, {SYNC_ON, true, 1, SITES_SYNCHRONOUS}};
static const struct mode sites_quorum[] = {{SYNC_QUORUM, false, 1, SITES_SYNCHRONOUS},
                                           {SYNC_QUORUM, false, 1, SITES_STANDBY},
                                           {SYNC_QUORUM, true, 1, SITES_SYNCHRONOUS},
                                           {SYNC_QUORUM, false, 1, SITES_LABELS}};

struct space {
    const char *what;
    unsigned nodes, writes, timelines, limbo;
    const struct mode *modes;
    unsigned modes_nr;
};

static const struct space spaces_small[] = {
    {"on", 3, 2, 2, 1, modes_on, 2},
    {"on, off", 3, 2, 1, 2, modes_on, 3},
    {"quorum", 3, 2, 1, 1, modes_quorum, 3},
    {"quorum, new holder", 3, 2, 2, 1, modes_quorum, 1},
    {"on and quorum", 3, 2, 1, 1, modes_mixed, 2},
    {"sites, on", 3, 2, 1, 1, sites_on, 3},
    {"sites, quorum", 3, 2, 1, 1, sites_quorum, 4},
    {"sites, new holder", 3, 2, 2, 1, sites_quorum, 1},
};

/* Minutes and gigabytes: with the argument `deep`. */
static const struct space spaces_deep[] = {
    {"on", 3, 3, 2, 2, modes_on, 3},
    {"quorum", 3, 2, 2, 2, modes_quorum, 3},
    {"on and quorum", 3, 2, 2, 2, modes_mixed, 3},
    {"on, 4 nodes", 4, 2, 1, 1, modes_on, 2},
    {"quorum, 4 nodes", 4, 2, 1, 1, modes_quorum, 2},
    {"on and quorum, 4 nodes", 4, 2, 1, 1, modes_mixed, 2},
    {"sites, on, 4 nodes", 4, 2, 1, 1, sites_on, 3},
    {"sites, quorum, 4 nodes", 4, 2, 1, 1, sites_quorum, 3},
};

static struct walk walk_of(const struct space *space, enum mutant mutant)
{
    return (struct walk){.nodes = space->nodes,
                         .writes = space->writes,
                         .timelines = space->timelines,
                         .limbo = space->limbo,
                         .modes = space->modes,
                         .modes_nr = space->modes_nr,
                         .mutant = mutant};
}

static void explore_all(const struct space *spaces, size_t spaces_nr, size_t states_max)
{
    for (size_t i = 0; i < spaces_nr; i++) {
        struct walk k = walk_of(&spaces[i], NONE);
        bool broken;
        size_t n = explore(&k, states_max, &broken);

        print_message("%s: %zu states\n", spaces[i].what, n);
        if (broken)
            fail_msg("%s: an acknowledged write could be lost", spaces[i].what);
        assert_true(n > 1000);
    }
}

static void test_every_state(void **unused)
{
    (void)unused;
    explore_all(spaces_small, sizeof(spaces_small) / sizeof(spaces_small[0]), 2000000);
}

static void test_every_state_deep(void **unused)
{
    (void)unused;
    explore_all(spaces_deep, sizeof(spaces_deep) / sizeof(spaces_deep[0]), 40000000);
}

/* The walk must find each of the mistakes that the order of steps exists to prevent. */
static void test_mutants(void **unused)
{
    (void)unused;
    for (int m = NONE + 1; m < MUTANTS; m++) {
        bool found = false;

        for (size_t i = 0; i < sizeof(spaces_small) / sizeof(spaces_small[0]) && !found; i++) {
            struct walk k = walk_of(&spaces_small[i], (enum mutant)m);

            explore(&k, 2000000, &found);
            if (found)
                print_message("mutant %d: found in '%s'\n", m, spaces_small[i].what);
        }
        if (!found)
            fail_msg("mutant %d was not noticed", m);
    }
}

static void test_readmitted_member(void **state)
{
    static struct state s = {
        .members_nr = 3,
        .members = {{.name = "a", .node_id = UINT64_C(1) << FOUNDER_BIT}, {.name = "b", .node_id = 11}, {.name = "c", .node_id = 9}},
        .sync = {.version = 10, .active = true, .primary = "a", .standbys_nr = 2, .standbys = {"b", "c"}, .quorum = 1}};
    struct state_sync record = s.sync;

    (void)state;
    assert_true(sync_trusts(&s, "a") && sync_trusts(&s, "c"));
    assert_false(sync_trusts(&s, "b"));
    s.index = 11;
    assert_true(sync_trusts_node(&s, "a", s.members[0].node_id) && sync_trusts_node(&s, "c", 9));
    assert_false(sync_trusts_node(&s, "c", 12)); /* c returned, and this node has not applied that yet */
    assert_false(sync_remove_admitted(&s, 11, &record));
    assert_true(sync_remove_admitted(&s, 10, &record));
    assert_int_equal(record.standbys_nr, 1);
    assert_string_equal(record.standbys[0], "c");
    assert_int_equal(record.quorum, 1); /* c may lack what only b confirmed */
    s.members[0].node_id = 12;
    assert_false(sync_trusts(&s, "a"));
    assert_true(sync_remove_admitted(&s, 10, &record));
    assert_string_equal(record.primary, "");
}

int main(int argc, char **argv)
{
    const struct CMUnitTest deep[] = {cmocka_unit_test(test_every_state_deep)};
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_text),
        cmocka_unit_test(test_parse),
        cmocka_unit_test(test_adopted_primary),
        cmocka_unit_test(test_inherited_value_agrees_with_the_record),
        cmocka_unit_test(test_mode_on),
        cmocka_unit_test(test_mode_on_lost_standby),
        cmocka_unit_test(test_mode_on_two),
        cmocka_unit_test(test_candidates),
        cmocka_unit_test(test_stand_in_gives_its_place_back),
        cmocka_unit_test(test_quorum),
        cmocka_unit_test(test_returning_standby_leaves_a_successor),
        cmocka_unit_test(test_foreign_value_empties_the_record),
        cmocka_unit_test(test_two_leaving_standbys_leave_a_successor),
        cmocka_unit_test(test_leaving_standby_leaves_a_successor),
        cmocka_unit_test(test_unknown_outcome),
        cmocka_unit_test(test_off),
        cmocka_unit_test(test_new_holder),
        cmocka_unit_test(test_two_sites),
        cmocka_unit_test(test_standby_site_leaves_last),
        cmocka_unit_test(test_readmitted_member),
        cmocka_unit_test(test_every_state),
        cmocka_unit_test(test_mutants),
    };

    if (argc > 1 && strcmp(argv[1], "deep") == 0)
        return cmocka_run_group_tests(deep, NULL, NULL);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
