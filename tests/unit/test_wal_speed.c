/* A standby's speeds, as the forecasts use them. */

#include "pgquorum/agent/policy/view.h"
#include "pgquorum/agent/policy/wal_speed.h"
#include "pgquorum/agent/postgres.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { MB = 1 << 20 };

static struct pg_facts facts;
static struct ha_view view = {.pg = &facts};

/* Both receiving and replay have a backlog. */
static void advance_a_second(struct wal_speed *speed, uint64_t bytes)
{
    facts.query_ms += 1000;
    facts.received_lsn += bytes;
    facts.replayed_lsn += bytes;
    wal_speed_advance(speed, &view);
}

static void test_only_a_slower_link_is_followed_at_once(void **state)
{
    struct wal_speed speed = {0};

    (void)state;
    facts = (struct pg_facts){.run = PG_RUN_UP, .recovery = true, .receiver_streaming = true};
    facts.received_lsn = 1000ULL * MB;
    facts.latest_end_lsn = 2000ULL * MB;
    for (int i = 0; i < 3; i++)
        advance_a_second(&speed, 99 * MB);
    assert_int_equal(speed.receive.bytes_per_s, 99 * MB);

    advance_a_second(&speed, MB);
    assert_int_equal(speed.receive.bytes_per_s, MB);
    assert_int_equal(speed.replay.bytes_per_s, 50 * MB);

    advance_a_second(&speed, 99 * MB);
    assert_int_equal(speed.receive.bytes_per_s, 50 * MB);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_only_a_slower_link_is_followed_at_once)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
