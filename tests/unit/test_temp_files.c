/* A statement is canceled only if its own temporary files would end the shortage (S301). */

#include "pgquorum/agent/policy/temp_files.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { MB = 1 << 20 };

static const struct volume disk = {.size = 1000 * MB, .free = 10 * MB};
static const struct temp_use uses[] = {
    {1, 53 * MB, true}, {2, 30 * MB, false}, {3, 40 * MB, true}, {2, 30 * MB, true}, {4, 500 * MB, false}};

static void test_workers_count_for_their_session(void **state)
{
    struct temp_use victim = temp_files_victim(uses, 4, &disk, 16 * MB);

    (void)state;
    assert_int_equal(victim.session, 2);
    assert_int_equal(victim.bytes, 60 * MB);
}

static void test_the_files_of_a_held_cursor_cost_no_statement(void **state)
{
    (void)state;
    assert_int_equal(temp_files_victim(uses, 5, &disk, 16 * MB).session, 2);
}

static void test_nothing_is_canceled_in_vain(void **state)
{
    (void)state;
    assert_int_equal(temp_files_victim(uses, 0, &disk, 16 * MB).session, 0);
    assert_int_equal(temp_files_victim(uses, 3, &disk, 16 * MB).session, 0);
    assert_int_equal(temp_files_victim(uses, 4, &disk, 64 * MB).session, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_workers_count_for_their_session),
        cmocka_unit_test(test_the_files_of_a_held_cursor_cost_no_statement),
        cmocka_unit_test(test_nothing_is_canceled_in_vain),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
