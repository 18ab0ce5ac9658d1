#include "pgquorum/agent/guard.h"
#include "pgquorum/agent/vip_claim.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <sys/socket.h>

static const struct vip_address address = {.family = AF_INET, .prefix = 24, .bytes = {10, 0, 0, 9}};
static const struct vip_claim none;
static const struct vip_facts primary = {.lock_known = true,
                                         .holds = true,
                                         .epoch = 7,
                                         .renewed = true,
                                         .leased = true,
                                         .remove_ms = 12800,
                                         .until_ms = 13000,
                                         .server_known = true,
                                         .serving = true,
                                         .postmaster_pid = 40,
                                         .postmaster_start = 4};

/* The tenure that follows `last` after the assignments to `f`, the primary's facts. */
#define EXPECT(expected, last, ...)                                               \
    do {                                                                          \
        struct vip_facts f = primary;                                             \
        (void)(__VA_ARGS__);                                                      \
        assert_int_equal(vip_claim_next(&(last), &address, &f).tenure, expected); \
    } while (0)

static void test_only_a_serving_holder_claims(void **state)
{
    (void)state;
    EXPECT(VIP_LEASED, none, 0);
    EXPECT(VIP_NONE, none, f.serving = false);
    EXPECT(VIP_NONE, none, f.holds = false);
    EXPECT(VIP_NONE, none, f.leased = false);
    EXPECT(VIP_NONE, none, f.leased = f.renewed = false);
    EXPECT(VIP_NONE, none, f.lock_known = f.holds = false);
    EXPECT(VIP_PAUSED, none, f.paused = true, f.leased = false);
    EXPECT(VIP_NONE, none, f.paused = true, f.holds = false);
}

static void test_a_claim_lasts_as_long_as_server_lock_and_lease(void **state)
{
    struct vip_claim held = vip_claim_next(&none, &address, &primary);

    (void)state;
    EXPECT(VIP_LEASED, held, f.serving = false); /* shutting down */
    EXPECT(VIP_NONE, held, f.serving = false, f.postmaster_pid = 0);
    EXPECT(VIP_NONE, held, f.serving = false, f.postmaster_start++);
    EXPECT(VIP_NONE, held, f.serving = false, f.epoch++);
    EXPECT(VIP_NONE, held, f.holds = false);
    EXPECT(VIP_NONE, held, f.leased = false);
    assert_int_equal(vip_claim_next(&held, &none.address, &primary).tenure, VIP_NONE);
}

static void test_a_restarted_agent_leaves_the_claim_as_it_is(void **state)
{
    struct vip_claim held = vip_claim_next(&none, &address, &primary), next;
    struct vip_facts starting[] = {
        {0}, {.lock_known = true, .holds = true, .leased = true, .until_ms = 99000}, primary};

    (void)state;
    starting[2].leased = starting[2].renewed = false;
    for (size_t i = 0; i < sizeof(starting) / sizeof(starting[0]); i++) {
        next = vip_claim_next(&held, &address, &starting[i]);
        assert_memory_equal(&next, &held, sizeof(held));
    }
}

static void test_pause(void **state)
{
    struct vip_claim claim = {.tenure = VIP_PAUSED};
    struct vip_moment moment = {.now_ms = 50000};

    (void)state;
    assert_int_equal(vip_step_next(&claim, &moment).lifetime_s, VIP_PAUSE_LIFETIME_S);
    assert_false(vip_step_next(&claim, &(struct vip_moment){.server_gone = true}).wanted);
    assert_false(vip_step_next(&claim, &(struct vip_moment){.yielded = true}).wanted);
    moment.expires_ms = moment.now_ms + VIP_PAUSE_LIFETIME_S * 1000;
    assert_int_equal(vip_step_next(&claim, &moment).lifetime_s, 0);
    claim = (struct vip_claim){.tenure = VIP_LEASED, .remove_ms = 52700, .until_ms = 52900};
    assert_int_equal(vip_step_next(&claim, &moment).lifetime_s, 2); /* resumed: the lifetime is cut to the lease */
}

/* One keeper, woken only when it asks to be, under a lease that is renewed until `last_renewal_ms`. */
static void run_lease(uint32_t ttl_ms, uint64_t last_renewal_ms, bool backup)
{
    struct vip_claim claim = {.tenure = VIP_LEASED};
    struct vip_moment m = {.now_ms = 100000, .backup = backup};
    uint64_t every_ms = ttl_ms < 3000 ? ttl_ms / 7 : 400;
    unsigned renewals = 0;

    for (;;) {
        uint64_t sent_ms = (m.now_ms < last_renewal_ms ? m.now_ms : last_renewal_ms) / every_ms * every_ms;
        struct vip_step step;

        claim.until_ms = sent_ms + ttl_ms;
        claim.remove_ms = guard_times(claim.until_ms, ttl_ms).kill_ms;
        step = vip_step_next(&claim, &m);
        if (!step.wanted)
            break;
        if (step.lifetime_s != 0) {
            m.expires_ms = m.now_ms + step.lifetime_s * UINT64_C(1000);
            assert_true(++renewals < 100);
            assert_true(m.expires_ms <= claim.until_ms + (ttl_ms < 2000 ? 1000 : 0));
            continue;
        }
        assert_true(step.due_ms > m.now_ms);
        assert_true(step.due_ms <= m.expires_ms); /* it never lapses */
        m.now_ms = step.due_ms;
    }
    assert_int_equal(m.now_ms, claim.remove_ms);
}

static void test_the_lifetime_covers_the_lease_and_no_more(void **state)
{
    static const uint32_t ttls_ms[] = {1000, 2000, 3000, 5000, 16000, 30000};

    (void)state;
    for (size_t i = 0; i < sizeof(ttls_ms) / sizeof(ttls_ms[0]); i++) {
        for (uint64_t last_ms = 100000; last_ms < 108000; last_ms += 37) {
            run_lease(ttls_ms[i], last_ms, false);
            run_lease(ttls_ms[i], last_ms, true);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_a_serving_holder_claims),
        cmocka_unit_test(test_a_claim_lasts_as_long_as_server_lock_and_lease),
        cmocka_unit_test(test_a_restarted_agent_leaves_the_claim_as_it_is),
        cmocka_unit_test(test_pause),
        cmocka_unit_test(test_the_lifetime_covers_the_lease_and_no_more),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
