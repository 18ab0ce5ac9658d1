#include "jobs/common/pace.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static void the_time_left_follows_from_the_speed(void **state)
{
    struct pace p = {0};

    (void)state;
    assert_string_equal(pace_text(&p, 10.9, 16 << 20), "10% of 16 MB");
    p.first_ms -= 630000; /* it may wrap, as the difference does */
    assert_string_equal(pace_text(&p, 10.9, 100000), "10% of 1 MB");
    assert_string_equal(pace_text(&p, 11.9, 16 << 20), "11% of 16 MB, about 15 hours left");
    assert_string_equal(pace_text(&p, 55.45, 16 << 20), "55% of 16 MB, about 11 min left");
    assert_string_equal(pace_text(&p, 99.99, 16 << 20), "99% of 16 MB, about 1 s left");
    assert_string_equal(pace_text(&p, 100, 16 << 20), "100% of 16 MB");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(the_time_left_follows_from_the_speed)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
