/* Which undeclared slots are a risk, and which a promotion has lost. */

#include "pgquorum/agent/slots_undeclared.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* The primary has the logical slot "cdc". This member is a standby without slots. */
struct rig {
    struct slot_status slot;
    struct member_status primary;
    struct pg_facts pg;
    struct undeclared_watch watch;
};

static int set_up(void **state)
{
    struct rig *r = calloc(1, sizeof(*r));

    if (r == NULL)
        return -1;
    r->slot = (struct slot_status){.name = "cdc", .logical = true, .condition = SLOT_FOREIGN};
    r->primary = (struct member_status){.role = ROLE_PRIMARY, .state = PG_RUNNING, .slots = &r->slot, .slots_nr = 1};
    r->pg.recovery = true;
    r->pg.slots[0] = (struct pg_slot){.name = "cdc", .logical = true, .database = "app"};
    *state = r;
    return 0;
}

static int tear_down(void **state)
{
    free(*state);
    return 0;
}

static unsigned promote(struct rig *r)
{
    r->pg.recovery = false;
    return undeclared_see_own(&r->watch, &r->pg, 1000);
}

static void only_slots_with_a_consumer_are_at_risk(void **state)
{
    struct rig *r = *state;
    json_auto_t *ignore = json_pack("[{s:s}]", "database", "app");
    text_auto *ignored = NULL;
    json_auto_t *names = NULL;

    assert_true(undeclared_at_risk(NULL, &r->slot));
    r->slot.logical = false;
    assert_false(undeclared_at_risk(NULL, &r->slot));
    r->slot.active = true;
    assert_true(undeclared_at_risk(NULL, &r->slot));

    strcpy(r->slot.name, "pg_16400_sync_16390_7123456789012345678");
    assert_false(undeclared_at_risk(NULL, &r->slot));
    strcpy(r->slot.name, "pg_16400_sync_16390_7_mine");
    assert_true(undeclared_at_risk(NULL, &r->slot));

    strcpy(r->slot.name, "cdc");
    r->pg.slots_nr = 1;
    ignored = undeclared_ignored_text(&r->pg, ignore);
    names = json_from_text(ignored);
    assert_false(undeclared_at_risk(names, &r->slot));
}

static void a_slot_that_the_standby_lacked_is_lost(void **state)
{
    struct rig *r = *state;

    undeclared_see_primary(&r->watch, &r->primary, false);
    assert_int_equal(undeclared_see_own(&r->watch, &r->pg, 1), 0);
    r->pg.slots_nr = 1; /* the consumer has recreated it before the first query */
    assert_int_equal(promote(r), 1);
    assert_string_equal(r->watch.lost[0].name, "cdc");
    assert_int_equal(promote(r), 0);
}

static void a_standby_that_was_never_queried_notices_too(void **state)
{
    struct rig *r = *state;

    undeclared_see_primary(&r->watch, &r->primary, false);
    assert_int_equal(promote(r), 1);
}

static void a_synchronized_copy_is_no_loss(void **state)
{
    struct rig *r = *state;

    undeclared_see_primary(&r->watch, &r->primary, false);
    r->pg.slots_nr = 1;
    assert_int_equal(undeclared_see_own(&r->watch, &r->pg, 1), 0);
    assert_int_equal(promote(r), 0);
}

static void a_slot_that_its_owner_drops_is_no_loss(void **state)
{
    struct rig *r = *state;

    r->pg.recovery = false;
    undeclared_see_primary(&r->watch, &r->primary, true);
    assert_int_equal(undeclared_see_own(&r->watch, &r->pg, 1), 0);

    undeclared_see_primary(&r->watch, &r->primary, false);
    r->primary.slots_nr = 0;
    undeclared_see_primary(&r->watch, &r->primary, false);
    assert_int_equal(promote(r), 0);
}

static void a_loss_is_shown_longer_while_the_slot_is_missing(void **state)
{
    struct rig *r = *state;
    struct undeclared_watch lost;

    undeclared_see_primary(&r->watch, &r->primary, false);
    assert_int_equal(promote(r), 1);
    lost = r->watch;
    assert_false(undeclared_forget(&r->watch, &r->primary, NULL, LOST_SLOT_LEAST_MS));
    assert_int_equal(r->watch.lost_nr, 1);
    assert_true(undeclared_forget(&r->watch, &r->primary, NULL, 1000 + LOST_SLOT_LEAST_MS));
    assert_null(undeclared_lost_text(&r->watch));

    r->watch = lost;
    r->primary.slots_nr = 0;
    assert_false(undeclared_forget(&r->watch, &r->primary, NULL, LOST_SLOT_MOST_MS));
    assert_int_equal(r->watch.lost_nr, 1);
    assert_true(undeclared_forget(&r->watch, &r->primary, NULL, 1000 + LOST_SLOT_MOST_MS));
    assert_int_equal(r->watch.lost_nr, 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(only_slots_with_a_consumer_are_at_risk),       TEST(a_slot_that_the_standby_lacked_is_lost),
        TEST(a_standby_that_was_never_queried_notices_too), TEST(a_synchronized_copy_is_no_loss),
        TEST(a_slot_that_its_owner_drops_is_no_loss),       TEST(a_loss_is_shown_longer_while_the_slot_is_missing),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
