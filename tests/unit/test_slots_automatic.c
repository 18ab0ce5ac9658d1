/* Automatic slots (S240) and declared logical ones (S241): the planner, with the real state machine behind it. */

#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/slots_automatic.h"
#include "pgquorum/agent/slots_declared.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { MB = 1 << 20 };

/* The primary n1, whose server has at most the slot cdc. */
static struct rig {
    struct state state;
    struct dynconf dynconf;
    struct pg_facts pg;
    struct slot_want want;
    struct slots_view view;
    struct slots_memory memory;
    struct slots_plan plan;
    unsigned drops, terminations;
    bool may_create; /* once */
} r;

static struct pg_slot *const cdc = &r.pg.slots[0];

static int apply(struct command c)
{
    buf_auto bytes = {.max = 4096};
    struct state_result result;

    command_encode(&c, &bytes);
    state_apply(&r.state, r.state.index + 1, bytes.bytes, bytes.len, &result);
    return result.err;
}

static void configure(const char *text)
{
    dynconf_close(&r.dynconf);
    assert_int_equal(dynconf_parse(text, strlen(text), &r.dynconf, NULL, NULL), 0);
}

static void consumer_creates(void)
{
    r.pg.slots_nr = 1;
    *cdc = (struct pg_slot){.name = "cdc", .logical = true, .active = true, .database = "app", .plugin = "pgoutput"};
    cdc->restart_lsn = cdc->confirmed_lsn = 100 * MB;
}

static int set_up(void **state)
{
    (void)state;
    memset(&r, 0, sizeof(r));
    state_init(&r.state);
    r.state.index = 10;
    r.state.lock = (struct state_lock){.phase = LOCK_HELD, .holder = "n1", .epoch = 1, .ttl_ms = 1000};
    r.state.lock.granted_index = 5;
    configure("{\"slots_automatic\": true, \"synchronous_mode\": \"quorum\"}");
    r.pg.system_id = 77;
    r.pg.timeline = 1;
    r.pg.flush_lsn = r.pg.insert_lsn = 200 * MB;
    r.view = (struct slots_view){.pg = &r.pg, .holder = true, .epoch = 1, .self = "n1", .logical = true, .now_ms = 1};
    r.view.status = &r.state.status;
    r.view.keeps_automatic = r.view.adds_automatic = true;
    consumer_creates();
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    dynconf_close(&r.dynconf);
    state_close(&r.state);
    return 0;
}

static void plan(void)
{
    const json_t *declared;

    automatic_merge(&r.dynconf, &r.state);
    declared = json_object_get(r.dynconf.slots, "cdc");
    r.want = (struct slot_want){.name = "cdc", .declared = true, .logical = true, .database = "app"};
    r.want.automatic = member_flag(declared, "automatic");
    snprintf(r.want.plugin, NAME_LEN, "%s", member_text(declared, "plugin"));
    r.view.wanted = &r.want;
    r.view.wanted_nr = declared != NULL;
    r.view.recorded = r.state.slots;
    r.view.recorded_nr = r.state.slots_nr;
    r.view.next_generation = r.state.index;
    slots_plan(&r.view, &r.memory, &r.plan);
}

static struct command proposal(void)
{
    const struct state_slot *slot = &r.plan.slot;
    struct command c = {.type = COMMAND_SLOT_AUTOMATIC,
                        .slot = {.epoch = 1, .name = "cdc", .generation = slot->generation, .lsn = slot->lsn}};

    c.slot.lost_lsn = slot->lost_lsn;
    c.slot.expected_generation = r.plan.replaces;
    c.slot.declaration = slot->declaration;
    memcpy(c.slot.reason, slot->reason, REASON_LEN);
    return c;
}

/* One plan each second, carried out at once. */
static void run(unsigned seconds)
{
    for (; seconds > 0; seconds--, r.view.now_ms += 1000) {
        plan();
        EACH_OF(r.plan.steps, r.plan.steps_nr, step) {
            if (step->action == SLOT_CREATE) {
                assert_true(r.may_create);
                r.may_create = false;
                consumer_creates();
            }
            r.drops += step->action == SLOT_DROP;
            r.terminations += step->terminate;
            if (step->action == SLOT_DROP)
                r.pg.slots_nr = 0;
            cdc->generation = step->generation;
            cdc->timeline = step->timeline;
            cdc->automatic = step->automatic;
        }
        if (r.plan.record)
            assert_int_equal(apply(proposal()), 0);
    }
}

static uint64_t declared(void)
{
    run(15);
    assert_int_equal(r.state.slots_nr, 1);
    assert_true(r.want.automatic && cdc->automatic && cdc->generation == r.state.slots[0].generation);
    assert_int_equal(r.plan.slots[0].condition, SLOT_READY);
    return cdc->generation;
}

/* The server is now a promoted standby's, with a ready copy. */
static void fail_over(bool promised)
{
    r.pg.timeline++;
    r.view.epoch++;
    r.view.promotion = (struct slots_promotion){.lsn = 150 * MB, .promised = promised};
}

static void assert_lost(const char *words)
{
    run(5);
    assert_true(r.state.slots_nr == 1 && state_slot_lost(&r.state.slots[0]));
    assert_non_null(strstr(r.state.slots[0].reason, words));
    assert_null(r.dynconf.slots);
    assert_int_equal(r.drops, r.terminations);
}

static void assert_undeclared(void)
{
    run(30);
    assert_true(r.state.slots_nr == 0 && r.drops == 0 && cdc->generation == 0 && !cdc->automatic);
}

static void test_a_slot_must_last(void **state)
{
    (void)state;
    run(9);
    assert_int_equal(r.plan.slots[0].condition, SLOT_NEW);
    r.pg.slots_nr = 0;
    run(1);
    consumer_creates();
    run(9);
    assert_int_equal(cdc->generation, 0);
    declared();
}

static void test_slots_that_are_left_alone(void **state)
{
    json_auto_t *ignore = json_pack("[{s:s}]", "plugin", "pgoutput");

    (void)state;
    cdc->temporary = true;
    assert_undeclared();
    consumer_creates();
    strcpy(cdc->name, "pg_16400_sync_16390_7000000000000000001");
    assert_undeclared();
    consumer_creates();
    r.view.adds_automatic = false;
    assert_undeclared();
    r.view.adds_automatic = true;
    r.view.ignore = ignore;
    assert_undeclared();
}

static void test_a_drop_is_no_loss(void **state)
{
    uint64_t first = declared();

    (void)state;
    consumer_creates(); /* again, between two status queries */
    assert_true(declared() > first);
    assert_int_equal(r.state.slots[0].gaps, 0);
    fail_over(true);
    declared();
    r.memory = (struct slots_memory){0}; /* the agent restarts meanwhile */
    r.pg.slots_nr = 0;
    run(1);
    assert_int_equal(r.state.slots_nr, 0);
}

static void test_a_late_proposal_spares_the_next_slot(void **state)
{
    struct command forget;

    (void)state;
    declared();
    consumer_creates();
    plan();
    forget = proposal();
    declared();
    assert_int_not_equal(apply(forget), 0);
}

static void test_a_missing_copy_is_a_loss(void **state)
{
    (void)state;
    declared();
    fail_over(true);
    r.pg.slots_nr = 0;
    assert_lost("no usable copy");
    consumer_creates();
    declared();
    assert_int_equal(r.state.slots[0].gaps, 1);
}

static void test_an_unready_copy_is_not_served(void **state)
{
    (void)state;
    declared();
    fail_over(true);
    r.view.promotion.lsn = 0;
    cdc->generation = 0;
    assert_lost("no usable copy");
    assert_int_equal(r.drops, 1);
}

static void test_a_forced_failover_is_a_loss(void **state)
{
    (void)state;
    declared();
    fail_over(false);
    assert_lost("may have undone");
    assert_int_equal(r.drops, 1);
}

static void test_an_upgrade_is_a_loss_for_a_day(void **state)
{
    (void)state;
    declared();
    r.pg.system_id++;
    r.pg.slots_nr = 0;
    assert_lost("major upgrade");
    r.view.wall_us = UINT64_C(86400) * 1000000;
    run(1);
    assert_int_equal(r.state.slots_nr, 0);
}

static void test_an_invalid_slot_stays(void **state)
{
    (void)state;
    declared();
    cdc->wal = SLOT_WAL_LOST;
    assert_lost("removed WAL");
    assert_int_equal(r.drops, 0);
}

static void test_an_abandoned_slot_cannot_fill_the_disk(void **state)
{
    (void)state;
    r.view.protect_disk = true;
    r.view.wal_disk = (struct volume){.size = UINT64_C(10000) * MB, .free = 500 * MB};
    r.pg.flush_lsn = 700 * MB;
    declared();
    cdc->active = false;
    assert_lost("fill the disk");
    assert_int_equal(r.drops, 1);
}

static void test_a_withdrawn_declaration_leaves_the_slot(void **state)
{
    (void)state;
    declared();
    cdc->active = false;
    r.view.keeps_automatic = r.view.adds_automatic = false; /* the primary lacks the commit module */
    assert_undeclared();
    r.view.keeps_automatic = r.view.adds_automatic = true;
    declared();
    configure("{\"slots_automatic\": true}");
    r.view.keeps_automatic = r.view.adds_automatic = false;
    assert_undeclared();
}

/* Returns the new primary's proposal that it serves the slot, which has not been applied. */
static struct command promoted_and_proposed(void)
{
    declared();
    fail_over(true);
    run(1);
    plan();
    assert_true(r.plan.record && r.plan.slot.declaration.timeline == r.pg.timeline);
    return proposal();
}

static void test_a_withdrawal_just_after_a_promotion_leaves_the_slot(void **state)
{
    struct command late = promoted_and_proposed();

    (void)state;
    configure("{\"slots_automatic\": true}");
    r.view.keeps_automatic = r.view.adds_automatic = false;
    run(1);
    assert_int_equal(apply(late), 0);
    assert_undeclared();
}

static void test_a_late_proposal_hides_no_loss(void **state)
{
    struct command late = promoted_and_proposed();

    (void)state;
    r.view.protect_disk = true;
    r.view.wal_disk = (struct volume){.size = UINT64_C(10000) * MB, .free = 500 * MB};
    r.pg.flush_lsn = 700 * MB;
    cdc->active = false;
    run(1);
    (void)apply(late);
    assert_lost("fill the disk");
}

/* As in a cluster that is formed again from its data. */
static void test_a_slot_outlives_its_record(void **state)
{
    (void)state;
    declared();
    cdc->active = false;
    r.state.slots_nr = 0;
    declared();
    r.state.slots_nr = 0;
    fail_over(true); /* but a copy that nobody has advanced does not */
    run(2);
    assert_true(r.terminations == 1 && r.state.slots_nr == 0);
}

static void test_the_owner_declares_it_too(void **state)
{
    uint64_t generation = declared();

    (void)state;
    cdc->active = false;
    configure("{\"slots\": {\"cdc\": {\"database\": \"app\", \"plugin\": \"slip\", \"automatic\": true}}}");
    run(3);
    assert_true(r.plan.slots[0].condition == SLOT_MISMATCH && r.drops == 0);
    configure("{\"slots\": {\"cdc\": {\"database\": \"app\", \"plugin\": \"pgoutput\"}}}");
    run(3);
    assert_true(cdc->generation == generation && !cdc->automatic && !r.state.slots[0].declaration.automatic);
}

static void test_a_renamed_database(void **state)
{
    uint64_t generation = declared();

    (void)state;
    strcpy(cdc->database, "shop");
    assert_int_equal(declared(), generation);
    assert_string_equal(member_text(json_object_get(r.dynconf.slots, "cdc"), "database"), "shop");
}

static void test_a_snapshot_keeps_the_declaration(void **state)
{
    buf_auto bytes = {.max = MB};

    (void)state;
    declared();
    assert_int_equal(r.state.cluster.format, 4);
    state_snapshot(&r.state, &bytes);
    assert_int_equal(state_restore(&r.state, bytes.bytes, bytes.len), 0);
    assert_true(r.state.slots[0].declaration.automatic && automatic_served_here(&r.pg, &r.state.slots[0]));
    assert_string_equal(r.state.slots[0].declaration.plugin, "pgoutput");
}

static void test_a_standby_restarts_only_in_its_turn(void **state)
{
    static const enum slot_condition turns[] = {SLOT_NO_SPARE, SLOT_DEFERRED, SLOT_TURN};
    struct slot_status theirs = {.name = "cdc", .logical = true, .restart_lsn = MB, .confirmed_lsn = MB};
    struct member_status primary = {.slots = &theirs, .slots_nr = 1, .unsynced_slots = "{\"cdc\": true}"};

    (void)state;
    theirs.generation = declared();
    r.view.holder = false;
    r.view.primary = &primary;
    r.pg.recovery = true;
    r.pg.server_version = PG_SYNCS_SLOTS; /* which cannot copy a slot without the failover option */
    r.pg.slots_nr = 0;
    EACH_OF(turns, 3, turn) {
        r.view.automatic_turn = *turn;
        plan();
        assert_int_equal(r.plan.slots[0].condition, *turn);
        assert_int_equal(r.plan.restart, *turn == SLOT_TURN);
    }
}

static void test_a_turn_needs_another_synchronous_standby(void **state)
{
    static struct ha_view v = {.dynconf = &r.dynconf, .pg = &r.pg, .lock.holder = "n1", .peers_nr = 1};
    struct ha_peer *other = &v.peers[0];

    (void)state;
    v.now_ms = 700000;
    *other = (struct ha_peer){.fresh = true, .sync_usable = true, .streaming = true, .upstream = "n1"};
    assert_int_equal(automatic_turn(&v, 0), SLOT_NO_SPARE);
    r.dynconf.sync_mode = SYNC_ON;
    assert_int_equal(automatic_turn(&v, 0), SLOT_TURN);
    r.pg.replayed_lsn = 100 * MB;
    assert_int_equal(automatic_turn(&v, 0), SLOT_NO_SPARE);
    other->in_sync = true;
    assert_int_equal(automatic_turn(&v, 100000), SLOT_TURN);
    assert_int_equal(automatic_turn(&v, 100001), SLOT_DEFERRED);
    v.asked.restart = true; /* as for the restart that has begun those ten minutes */
    assert_int_equal(automatic_turn(&v, v.now_ms), SLOT_TURN);
    v.asked.restart = false;
    r.dynconf.sync_strict = true;
    r.dynconf.sync_node_count = 2;
    assert_int_equal(automatic_turn(&v, 0), SLOT_NO_SPARE);
}

/* From PostgreSQL 17 on, for a slot that the owner has declared. */
static void test_a_held_consumer_is_not_ahead_of_an_unlisted_standby(void **state)
{
    struct member_status former = {.holds_all = true};
    uint64_t generation = declared();

    (void)state;
    configure("{\"slots\": {\"cdc\": {\"database\": \"app\", \"plugin\": \"pgoutput\"}}}");
    r.view.behind = true;
    for (unsigned round = 0; round < 3; round++) {
        fail_over(round != 1);
        former.holds_all = round != 2;
        r.view.promotion.former = &former;
        run(4);
        assert_int_equal(state_slot_lost(&r.state.slots[0]), round != 0);
        if (round == 0) {
            assert_int_equal(cdc->generation, generation);
        } else {
            r.view.promotion = (struct slots_promotion){0};
            consumer_creates();
            run(5);
            assert_false(state_slot_lost(&r.state.slots[0]));
        }
    }
}

static void test_a_held_consumers_own_numbers_decide_nothing(void **state)
{
    struct slot_status heard = {.name = "cdc", .confirmed_lsn = 151 * MB};
    struct member_status former = {.holds_all = true, .holds_consumers = true, .slots = &heard, .slots_nr = 1};
    char foreign[] = "{\"n2\": \"192.0.2.1\"}";
    uint64_t generation = declared();

    (void)state;
    fail_over(true);
    r.view.promotion.former = &former;
    assert_int_equal(declared(), generation);

    former.foreign_senders = foreign;
    fail_over(true);
    r.view.promotion.former = &former;
    assert_lost("failover may have undone");
}

static void test_a_copy_at_the_end_of_the_wal_does_not_lag(void **state)
{
    struct slot_status theirs = {.confirmed_lsn = cdc->confirmed_lsn + 1}, ours = {.confirmed_lsn = cdc->confirmed_lsn};
    struct member_status primary = {.slots_read_ms = 1};
    struct copy_progress progress = {0};

    (void)state;
    r.view.primary = &primary;
    for (; primary.slots_read_ms < 2 * COPY_LAGGING_MS; primary.slots_read_ms += 1000)
        copy_progress_note(&progress, &r.view, cdc, &theirs);
    assert_false(progress.lagging);
    assert_false(copy_trails(&ours, &(struct slot_position){.generation = 9, .lsn = theirs.confirmed_lsn}));
}

/* ---- slots that the owner has declared ---- */

static void owner_declares(void)
{
    configure("{\"slots\": {\"cdc\": {\"database\": \"app\", \"plugin\": \"pgoutput\"}}}");
}

static void assert_served(unsigned gaps)
{
    run(5);
    assert_true(r.pg.slots_nr == 1 && r.state.slots_nr == 1 && !state_slot_lost(&r.state.slots[0]));
    assert_true(cdc->generation == r.state.slots[0].generation && r.plan.slots[0].condition == SLOT_READY);
    assert_int_equal(r.state.slots[0].gaps, gaps);
}

static void agent_creates(void)
{
    r.pg.slots_nr = 0;
    r.may_create = true;
    owner_declares();
    assert_served(0);
}

static void assert_stays_lost(const char *words)
{
    run(5);
    assert_true(r.state.slots_nr == 1 && state_slot_lost(&r.state.slots[0]));
    assert_non_null(strstr(r.state.slots[0].reason, words));
    assert_true(r.pg.slots_nr == 0 || cdc->wal == SLOT_WAL_LOST);
    r.view.promotion = (struct slots_promotion){0};
}

static void test_a_declared_slot_is_created_once(void **state)
{
    (void)state;
    agent_creates();
    r.pg.slots_nr = 0;
    assert_stays_lost("dropped outside");
    fail_over(true);
    assert_stays_lost("dropped outside");
    consumer_creates();
    assert_served(1);

    cdc->wal = SLOT_WAL_LOST;
    assert_stays_lost("removed WAL");
    assert_int_equal(r.drops, 0);
    consumer_creates();
    assert_served(2);

    fail_over(true);
    cdc->generation = cdc->timeline = 0; /* a copy that was not ready, and an agent that has restarted since */
    assert_stays_lost("no usable copy");

    configure("{}");
    run(2);
    agent_creates();
}

static void test_a_declared_slot_behind_its_consumer_is_lost(void **state)
{
    struct slot_status heard = {.name = "cdc", .confirmed_lsn = 150 * MB + 1};
    struct member_status former = {.slots = &heard, .slots_nr = 1};

    (void)state;
    agent_creates();
    fail_over(false); /* as in an asynchronous cluster */
    r.view.promotion.former = &former;
    assert_served(0);

    heard.confirmed_lsn++;
    fail_over(false);
    r.view.promotion.former = &former;
    assert_stays_lost("failover may have undone");
    assert_int_equal(r.terminations, 1);

    consumer_creates();
    assert_served(1);
    r.state.slots[0].lsn = r.state.slots[0].previous = 0;
    r.state.slots[0].recovered = true;
    r.pg.timeline++;
    assert_stays_lost("takeover");
}

static void test_a_new_declaration_creates_no_slot_that_has_existed(void **state)
{
    struct slot_status heard = {.name = "cdc", .confirmed_lsn = 100 * MB};
    struct member_status former = {.slots = &heard, .slots_nr = 1};
    json_auto_t *lost = json_pack("{s:b}", "cdc", true);

    for (unsigned way = 0; way < 5; way++) {
        if (way == 0)
            declared();
        fail_over(true);
        r.pg.slots_nr = 0;
        r.state.status =
            (struct state_status){.slots_nr = way == 1 ? 2 : 1, .slots = {{.name = "n2"}, {.name = "cdc", .lsn = MB}}};
        r.view.promotion.former = way == 2 ? &former : NULL;
        r.view.lost_undeclared = way == 3 ? lost : NULL;
        r.view.inherited = way == 4;
        if (way == 0)
            assert_lost("no usable copy");
        owner_declares();
        plan();
        assert_true(way == 0 || r.plan.renewing); /* or the evidence would be replaced */
        assert_stays_lost(way == 4 ? "came with the data" : "no usable copy");
        tear_down(state);
        set_up(state);
    }
}

static void test_which_declarations_are_inherited(void **state)
{
    char standby[] = "{\"standby_cluster\": {\"host\": \"a\"}}";
    struct state *s = &r.state;

    (void)state;
    assert_false(declared_are_inherited(s, &r.pg));
    r.pg.timeline = 2;
    assert_true(declared_are_inherited(s, &r.pg));
    s->status.slots_nr = 1;
    assert_false(declared_are_inherited(s, &r.pg));
    s->status.slots_nr = 0;
    s->config_old[s->config_old_nr++].json = strdup(standby);
    assert_false(declared_are_inherited(s, &r.pg));
}

static void test_a_standby_drops_its_copy_of_a_lost_slot(void **state)
{
    struct pg_slot copy;

    (void)state;
    agent_creates();
    copy = *cdc;
    r.pg.slots_nr = 0;
    assert_stays_lost("dropped outside");
    r.pg.slots[r.pg.slots_nr++] = copy;
    cdc->active = r.view.holder = false;
    r.pg.recovery = true;
    run(2);
    assert_true(r.pg.slots_nr == 0 && !r.plan.restart);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_a_slot_must_last),
        TEST(test_slots_that_are_left_alone),
        TEST(test_a_drop_is_no_loss),
        TEST(test_a_late_proposal_spares_the_next_slot),
        TEST(test_a_missing_copy_is_a_loss),
        TEST(test_an_unready_copy_is_not_served),
        TEST(test_a_forced_failover_is_a_loss),
        TEST(test_an_upgrade_is_a_loss_for_a_day),
        TEST(test_an_invalid_slot_stays),
        TEST(test_an_abandoned_slot_cannot_fill_the_disk),
        TEST(test_a_withdrawn_declaration_leaves_the_slot),
        TEST(test_a_withdrawal_just_after_a_promotion_leaves_the_slot),
        TEST(test_a_late_proposal_hides_no_loss),
        TEST(test_a_slot_outlives_its_record),
        TEST(test_the_owner_declares_it_too),
        TEST(test_a_renamed_database),
        TEST(test_a_snapshot_keeps_the_declaration),
        TEST(test_a_standby_restarts_only_in_its_turn),
        TEST(test_a_turn_needs_another_synchronous_standby),
        TEST(test_a_held_consumer_is_not_ahead_of_an_unlisted_standby),
        TEST(test_a_held_consumers_own_numbers_decide_nothing),
        TEST(test_a_copy_at_the_end_of_the_wal_does_not_lag),
        TEST(test_a_declared_slot_is_created_once),
        TEST(test_a_declared_slot_behind_its_consumer_is_lost),
        TEST(test_a_new_declaration_creates_no_slot_that_has_existed),
        TEST(test_which_declarations_are_inherited),
        TEST(test_a_standby_drops_its_copy_of_a_lost_slot),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
