#include "backup/ancestry.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { SEGMENT = 16 << 20 };
#define FAILOVER "\tno recovery target specified\n"
#define RESTORE(replaces, us) "\trestore by pgquorum, replacing timeline " #replaces " at Unix microsecond " #us "\n"

static void test_owner(void **state)
{
    struct ancestry a;

    (void)state;
    assert_true(ancestry_parse("1\t0/100" FAILOVER "\n3\t0/200" FAILOVER, 5, &a));
    assert_int_equal(ancestry_owner(&a, 0x100), 1);
    assert_int_equal(ancestry_owner(&a, 0x108), 3);
    assert_int_equal(ancestry_owner(&a, 0x200), 3);
    assert_int_equal(ancestry_owner(&a, 0x208), 5);
    free(a.lines);
    assert_true(ancestry_parse(NULL, 1, &a));
    assert_false(ancestry_parse(NULL, 2, &a));
    assert_false(ancestry_parse("# a placeholder\n", 2, &a));
    free(a.lines);
}

static void test_history_of_a_restore_names_the_real_parent(void **state)
{
    static const char text[] = "1\t0/100" FAILOVER "\n2\t0/300" FAILOVER "\n3\t0/200\tafter LSN 0/1F0\n\n";
    struct buf out;

    (void)state;
    buf_init(&out, 1024);
    history_of_restore(text, 0x200, 3, 77, &out);
    assert_string_equal(buf_cstr(&out), "1\t0/100" FAILOVER "\n2\t0/200" RESTORE(3, 77));
    buf_close(&out);
}

static void test_the_branch_that_led_at_a_time(void **state)
{
    json_t *files = json_pack("{s:s, s:s, s:s, s:s}", "00000002.history", "1\t0/300" FAILOVER,
                              "00000003.history", "1\t0/200" RESTORE(2, 1000),
                              "00000004.history", "1\t0/100" RESTORE(3, 2000),
                              "00000006.history", "1\t0/100" RESTORE(3, 2000) "\n4\t0/180" FAILOVER);

    (void)state;
    assert_int_equal(timeline_at_time(files, 6, 2000, 1 << 24), 6);
    assert_int_equal(timeline_at_time(files, 6, 1999, 1 << 24), 3);
    assert_int_equal(timeline_at_time(files, 6, 999, 1 << 24), 2);
    json_object_del(files, "00000003.history"); /* it was undone before it had archived anything */
    assert_int_equal(timeline_at_time(files, 6, 999, 1 << 24), 6);
    json_decref(files);
}

static void test_the_head_is_never_guessed(void **state)
{
    static const struct {
        const char *second, *third, *last_of_first;
        uint32_t head;
    } cases[] = {
        {"# a placeholder\n", NULL, "000000010000000000000005", 1},
        {"1\t0/5000100" FAILOVER, NULL, "000000010000000000000005", 2},
        {"1\t0/5000100" FAILOVER, "1\t0/5000100" FAILOVER "\n2\t0/6000000" FAILOVER, "000000010000000000000004", 3},
        {"1\t0/5000000" FAILOVER, NULL, "000000010000000000000005", 0}, /* the original went on */
        {"1\t0/5000100\tbefore 2026-01-01\n", NULL, "000000010000000000000005", 0},
        {"1\t0/5000100" FAILOVER, "1\t0/5000200" FAILOVER, "000000010000000000000004", 0},
        {"1\t0/2000000" FAILOVER, NULL, "000000010000000000000005", 1}, /* it lacks the newest backup */
        {"1\t0/2000000" RESTORE(1, 9000000), NULL, "000000010000000000000005", 2},
    };
    json_t *backup = json_pack("{s:i, s:s, s:i}", "timeline", 1, "lsn_stop", "0/3000100", "stop", 8);
    char errmsg[ERRMSG_LEN];

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        json_t *files = json_pack("{s:s, s:s*, s:b}", "00000002.history", cases[i].second, "00000003.history",
                                  cases[i].third, cases[i].last_of_first, true);

        assert_int_equal(timeline_head(files, backup, SEGMENT, errmsg), cases[i].head);
        json_decref(files);
    }
    json_decref(backup);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_owner),
        cmocka_unit_test(test_history_of_a_restore_names_the_real_parent),
        cmocka_unit_test(test_the_branch_that_led_at_a_time),
        cmocka_unit_test(test_the_head_is_never_guessed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
