/* The CLI's wait. A slow check is played by moving the wait's beginning back. */

#include "cli/internal.h"
#include "cli/wait.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

enum { HOUR_MS = 3600000 };

static char out[256], err[256];
static struct cli cli;

static int open_streams(void **state)
{
    (void)state;
    out[0] = err[0] = '\0';
    cli.io.out = fmemopen(out, sizeof(out), "w");
    cli.io.err = fmemopen(err, sizeof(err), "w");
    return setvbuf(cli.io.err, NULL, _IONBF, 0);
}

static int close_streams(void **state)
{
    (void)state;
    fclose(cli.io.out);
    return fclose(cli.io.err);
}

static void a_slow_check_uses_up_the_time_and_one_more_follows(void **state)
{
    struct wait wait = wait_begin(&cli, NULL, HOUR_MS, 1);

    (void)state;
    assert_true(wait_again(&wait));
    wait.begun_ms -= HOUR_MS;
    assert_true(wait_again(&wait));
    assert_false(wait_again(&wait));
    wait_renew(&wait);
    assert_true(wait_again(&wait));
    assert_string_equal(err, "");
}

static void no_time_allows_one_check(void **state)
{
    struct wait wait = wait_begin(&cli, "nothing", 0, 1);

    (void)state;
    assert_false(wait_again(&wait));
}

static void progress_goes_to_standard_error(void **state)
{
    struct wait wait = wait_begin(&cli, "the slots", WAIT_FOREVER, 1);

    (void)state;
    cli_say(&cli, "a result");
    wait.begun_ms -= HOUR_MS;
    assert_true(wait_again(&wait));
    assert_true(wait_again(&wait));
    assert_string_equal(out, "a result\n");
    assert_true(starts_with(err, "Still waiting for the slots (36"));
    assert_string_equal(strchr(err, '\n'), "\n");
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, open_streams, close_streams)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_slow_check_uses_up_the_time_and_one_more_follows),
        TEST(no_time_allows_one_check),
        TEST(progress_goes_to_standard_error),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
