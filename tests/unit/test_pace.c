/* How long work shows its progress, and tells slow from stuck. */

#include "cli/join/progress.h"
#include "jobs/common/archive_wait.h"
#include "jobs/common/pace.h"
#include "os/tcp_window.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/param.h>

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

static void an_estimate_that_has_run_out_is_dropped(void **state)
{
    struct pace p = {0};

    (void)state;
    pace_text(&p, 10, 16 << 20);
    p.first_ms -= 630000;
    assert_string_equal(pace_text(&p, 55, 16 << 20), "55% of 16 MB, about 11 min left");
    assert_false(pace_lapsed(&p));
    p.lapse_ms = 1;
    assert_true(pace_lapsed(&p));
    assert_string_equal(pace_text(&p, 55, 16 << 20), "55% of 16 MB");
    assert_false(pace_lapsed(&p));
    assert_string_equal(pace_text(&p, 56, 16 << 20), "56% of 16 MB, about 11 min left");
}

static void an_archive_that_is_behind_is_told_from_a_dead_one(void **state)
{
    struct archive_wait w = {0};

    (void)state;
    assert_false(archive_wait_needs_sample(&w, 100000));
    archive_wait_line(&w, "P00   INFO: check archive for prior segment 000000010000000000000009\n", 1000);
    assert_int_equal(w.phase, ARCHIVE_BEFORE_FILES);
    assert_false(archive_wait_needs_sample(&w, 2000));
    assert_true(archive_wait_needs_sample(&w, 6000));
    assert_false(archive_wait_sample(&w, "1", 6000));
    assert_false(archive_wait_sample(&w, "", 30000)); /* the repository does not answer */
    assert_true(archive_wait_sample(&w, "1", 61000));
    assert_false(archive_wait_sample(&w, "2", 62000));
    assert_false(archive_wait_sample(&w, "2", 121000));
    assert_true(archive_wait_sample(&w, "2", 122000));
    archive_wait_line(&w, "P00   INFO: check archive for segment(s) 1:2\n", 200000);
    assert_int_equal(w.phase, ARCHIVE_AFTER_FILES);
    archive_wait_line(&w, "P00   INFO: new backup label = 20270104-130252F\n", 201000);
    assert_false(archive_wait_needs_sample(&w, 900000));
}

static const char *join_says(struct join_progress *p, unsigned second, const char *row)
{
    static char message[CLI_TEXT_LEN];
    json_auto_t *given = json_from_text(row);
    document_auto struct api_member own = api_member_take(json_incref(given));

    join_describe_task(p, &own, message);
    join_add_signs_of_work(p, &own, member_text(given, "segment"), 1000 + second * 1000, message);
    return message;
}

#define STARTING(idle_ms) "{\"reason\": \"starting\", \"pgquorum\": {\"operation\": {\"idle_ms\": " #idle_ms "}}}"
#define REPLAYING(lag) "{\"reason\": \"following\", \"replay_lag\": " #lag "}"

static void join_has_news_only_while_a_start_advances(void **state)
{
    struct join_progress p = {.timeout_s = 120};

    (void)state;
    for (unsigned began = 0; began < 200; began += 100) { /* a start that fails again says nothing new */
        assert_string_equal(join_says(&p, began, STARTING(0)), "starting");
        assert_string_equal(join_says(&p, began + 10, STARTING(900)), "starting (still working after 10 s)");
        assert_string_equal(join_says(&p, began + 11, STARTING(900)), "starting");
        assert_string_equal(join_says(&p, began + 21, STARTING(900)), "starting (still working after 20 s)");
        assert_string_equal(join_says(&p, began + 40, STARTING(15000)), "starting");
        assert_string_equal(join_says(&p, began + 90, "{\"reason\": \"failed\"}"), "failed");
    }
}

static void join_has_news_only_while_replay_catches_up(void **state)
{
    struct join_progress p = {.timeout_s = 120};

    (void)state;
    join_says(&p, 0, REPLAYING(102400000));
    assert_string_equal(join_says(&p, 10, REPLAYING(102400000)), "replaying WAL, 100000 kB behind the primary");
    assert_string_equal(join_says(&p, 20, REPLAYING(102400000)), "following");
    assert_string_equal(join_says(&p, 30, REPLAYING(307200000)),
                        "the primary writes WAL faster than this standby receives or replays it");
    assert_string_equal(join_says(&p, 40, REPLAYING(204800000)), "replaying WAL, 200000 kB behind the primary");
    assert_string_equal(join_says(&p, 50, REPLAYING(1024)), "replaying WAL, 1 kB behind the primary");
    assert_string_equal(join_says(&p, 60, REPLAYING(4096)), "following");
    assert_string_equal(join_says(&p, 61, REPLAYING(2048)), "following");
    assert_string_equal(join_says(&p, 70, "{\"reason\": \"following\", \"segment\": \"2\"}"),
                        "replaying WAL segment 2; the standby accepts no connections yet");
    assert_string_equal(join_says(&p, 80, "{\"reason\": \"following\", \"segment\": \"2\"}"), "following");
}

struct download {
    struct tcp_window window;
    struct tcp_sample sample;
};

/* Runs for half a minute on a link of `rate` bytes a second, whose round trip is now `rtt_us`. Returns the last rate.
 * The download begins at 100 kB a second. */
static uint64_t download(struct download *d, uint64_t rate, uint32_t rtt_us)
{
    uint64_t received = 0;

    for (unsigned second = 0; second < 30; second++) {
        received = d->window.bytes == 0 ? 100000 : MIN(rate, d->window.bytes * 1000000 / rtt_us);
        d->sample.now_ms += 1000;
        d->sample.received += received;
        tcp_window_next(&d->window, d->sample);
    }
    return received;
}

static void the_window_fills_the_link_but_not_its_queue(void **state)
{
    struct download near = {.sample = {.min_rtt_us = 200, .segment_size = 1448}};
    struct download far = {.sample = {.min_rtt_us = 100000, .segment_size = 1448}};

    (void)state;
    assert_int_equal(download(&far, 125000000, 100000), 125000000);
    assert_in_range(far.window.bytes, 12500000, 2 * 12500000);
    assert_int_equal(download(&near, 5000000, 200), 5000000);
    assert_in_range(near.window.bytes, 1000, 5000000 / 50);
    assert_in_range(download(&near, 5000000, 110000), 2400000, 2600000); /* other traffic fills the queue */
    assert_int_equal(download(&near, 5000000, 200), 5000000);
    assert_in_range(near.window.bytes, 1000, 5000000 / 50);
}

/* Older kernels would keep the window closed for good. */
static void no_limit_is_set_while_the_window_may_be_closed(void **state)
{
    struct tcp_window window = {0};
    struct tcp_sample sample = {.now_ms = 1000, .min_rtt_us = 200, .segment_size = 1448, .buffer_size = 131072};
    const uint32_t unread[] = {0, 131072, 65536, 4096};

    (void)state;
    for (unsigned i = 0; i < 4; i++) {
        sample.now_ms += 1000;
        sample.received += 5000000;
        sample.unread = unread[i];
        assert_int_equal(tcp_window_next(&window, sample) != 0, i == 3);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_time_left_follows_from_the_speed),
        cmocka_unit_test(an_estimate_that_has_run_out_is_dropped),
        cmocka_unit_test(an_archive_that_is_behind_is_told_from_a_dead_one),
        cmocka_unit_test(join_has_news_only_while_a_start_advances),
        cmocka_unit_test(join_has_news_only_while_replay_catches_up),
        cmocka_unit_test(the_window_fills_the_link_but_not_its_queue),
        cmocka_unit_test(no_limit_is_set_while_the_window_may_be_closed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
