#include "raft/forward.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

struct outcome {
    int calls, err;
    uint64_t index;
    char reason[REASON_LEN];
};

static void ended(void *ctx, int err, uint64_t index, const char *reason)
{
    struct outcome *o = ctx;

    o->calls++;
    o->err = err;
    o->index = index;
    snprintf(o->reason, sizeof(o->reason), "%s", reason);
}

static const struct command noop = {.type = COMMAND_NOOP};

/* Each proposal ends exactly once, whatever comes twice or late. */
static void test_one_outcome(void **state)
{
    struct state_result ok = {.index = 12};
    struct state_result no = {.err = ERR_REJECTED, .index = 13, .reason = "stale"};
    struct outcome a = {0}, b = {0};
    struct forward f;

    (void)state;
    forward_init(&f, 7, 0);
    assert_int_equal(forward_add(&f, &noop, 1000, ended, &a), 0);
    assert_int_equal(forward_add(&f, &noop, 1000, ended, &b), 0);
    forward_sent(forward_next(&f, 0), 0);
    forward_sent(forward_next(&f, 0), 0);
    assert_null(forward_next(&f, 0));
    forward_applied(&f, 1, &ok);
    forward_applied(&f, 1, &no);
    forward_applied(&f, 2, &no);
    forward_run(&f, 1);
    forward_applied(&f, 1, &no);
    forward_run(&f, 5000);
    assert_int_equal(a.calls, 1);
    assert_int_equal(a.err, 0);
    assert_int_equal(a.index, 12);
    assert_int_equal(b.calls, 1);
    assert_int_equal(b.err, ERR_REJECTED);
    assert_string_equal(b.reason, "stale");
    assert_int_equal(forward_due_ms(&f, true), UINT64_MAX);
    forward_close(&f);
}

static void test_deadline_tells_sent_from_unsent(void **state)
{
    struct outcome a = {0}, b = {0};
    struct forward f;
    struct forward_item *item;

    (void)state;
    forward_init(&f, 7, 0);
    assert_int_equal(forward_add(&f, &noop, 1000, ended, &a), 0);
    item = forward_next(&f, 0);
    forward_sent(item, 0);
    assert_int_equal(forward_add(&f, &noop, 1000, ended, &b), 0);
    item = forward_next(&f, 0);
    assert_int_equal(item->sequence, 2);
    forward_not_sent(item, 0);
    forward_run(&f, 999);
    assert_int_equal(a.calls + b.calls, 0);
    forward_run(&f, 1000);
    assert_int_equal(a.err, ERR_UNKNOWN);
    assert_int_equal(b.err, ERR_TIMEOUT);
    forward_close(&f);
}

/* The same pair goes out again until its outcome is seen. */
static void test_resend(void **state)
{
    struct outcome a = {0};
    struct command c;
    struct forward f;
    struct forward_item *item;

    (void)state;
    forward_init(&f, 7, 41);
    assert_int_equal(forward_add(&f, &noop, 10000, ended, &a), 0);
    for (uint64_t now = 0, sent = 0; sent < 3; now = forward_due_ms(&f, true), sent++) {
        item = forward_next(&f, now);
        assert_non_null(item);
        assert_int_equal(command_decode(item->bytes.bytes, item->bytes.len, &c), 0);
        assert_int_equal(c.proposer, 7);
        assert_int_equal(c.sequence, 42);
        command_close(&c);
        forward_sent(item, now);
    }
    forward_nack(&f, 42, 100);
    forward_kick(&f, 120);
    assert_non_null(forward_next(&f, 120)); /* a new leader: at once */
    forward_close(&f);
}

static void test_bound(void **state)
{
    struct outcome a = {0};
    struct forward f;

    (void)state;
    forward_init(&f, 7, 0);
    for (int i = 0; i < FORWARD_MAX; i++)
        assert_int_equal(forward_add(&f, &noop, 1000, ended, &a), 0);
    assert_int_equal(forward_add(&f, &noop, 1000, ended, &a), ERR_BUSY);
    forward_run(&f, 1000);
    assert_int_equal(a.calls, FORWARD_MAX);
    assert_int_equal(forward_add(&f, &noop, 2000, ended, &a), 0);
    forward_close(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_one_outcome),
        cmocka_unit_test(test_deadline_tells_sent_from_unsent),
        cmocka_unit_test(test_resend),
        cmocka_unit_test(test_bound),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
