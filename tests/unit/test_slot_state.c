/* Who advances a copy of a logical slot on PostgreSQL 17. The cluster tests check the offsets against real files. */

#include "pgdata/formats/slot_state.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

enum { LEN = 200, CONFIRMED = 5000 };

static void fill(uint8_t file[LEN], bool failover)
{
    uint32_t version = 5;
    uint64_t confirmed_lsn = CONFIRMED;

    memset(file, 0, LEN);
    memcpy(file + 8, &version, sizeof(version));
    memcpy(file + 112, &confirmed_lsn, sizeof(confirmed_lsn));
    file[194] = failover;
}

static void test_postgres_gets_no_copy_ahead_of_the_standby(void **state)
{
    uint8_t file[LEN];

    (void)state;
    fill(file, true);
    assert_int_equal(slot_state_copy_updater(file, LEN, false, CONFIRMED), UPDATER_POSTGRES);
    assert_int_equal(slot_state_copy_updater(file, LEN, false, CONFIRMED - 1), UPDATER_NONE);
    assert_int_equal(slot_state_copy_updater(file, LEN, false, 0), UPDATER_NONE);
}

static void test_agent_keeps_what_postgres_cannot_synchronize(void **state)
{
    uint8_t file[LEN];

    (void)state;
    fill(file, true);
    assert_int_equal(slot_state_copy_updater(file, LEN, true, 0), UPDATER_AGENT);
    fill(file, false);
    assert_int_equal(slot_state_copy_updater(file, LEN, false, 0), UPDATER_AGENT);
}

static void test_unknown_layout_is_left_alone(void **state)
{
    uint8_t file[LEN];

    (void)state;
    fill(file, true);
    assert_int_equal(slot_state_copy_updater(file, LEN - 8, true, CONFIRMED), UPDATER_NONE);
    file[8]++;
    assert_int_equal(slot_state_copy_updater(file, LEN, true, CONFIRMED), UPDATER_NONE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_postgres_gets_no_copy_ahead_of_the_standby),
        cmocka_unit_test(test_agent_keeps_what_postgres_cannot_synchronize),
        cmocka_unit_test(test_unknown_layout_is_left_alone),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
