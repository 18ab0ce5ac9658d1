/* Which WAL segments a quiet primary ends. */

#include "agent/postgres/wal/segment_end.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { SEGMENT = 16 << 20 };

/* The forks and the primary's position are given as segment numbers. */
static bool is_due_after(const char *forks, unsigned segment)
{
    struct pg_history_line lines[8] = {0};
    unsigned n = 0;

    for (; forks[n] != '\0'; n++)
        lines[n].lsn = (uint64_t)(forks[n] - '0') * SEGMENT + 100 * (n + 1);
    return segment_end_is_due(lines, n, (uint64_t)segment * SEGMENT + 1000, SEGMENT);
}

static void test_which_segments_are_ended(void **state)
{
    (void)state;
    assert_false(is_due_after("", 4));
    assert_false(is_due_after("444", 4));
    assert_true(is_due_after("4444", 4));
    assert_false(is_due_after("4444", 5));
    assert_true(is_due_after("4444567", 7)); /* every night from then on */
    assert_false(is_due_after("4568", 8));   /* the application's WAL moves on by itself */
    assert_true(is_due_after("04444", 4));
    assert_true(is_due_after("44444", 4));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_which_segments_are_ended)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
