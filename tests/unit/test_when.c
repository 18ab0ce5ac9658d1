/* Times as people type them: examples, and random times with `date` as the oracle. */

#include "cli/internal.h"
#include "pgquorum/base/timestamp.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define NOW_S INT64_C(1783767600) /* Saturday, 2026-07-11 11:00 UTC */
#define UNKNOWN "It should be in an unambiguous format"
enum { SAMPLES = 150 };

static const char *const zones[] = {"UTC",
                                    "Europe/Berlin",
                                    "Europe/Dublin",
                                    "America/Chicago",
                                    "America/St_Johns",
                                    "America/Sao_Paulo",
                                    "America/Havana",
                                    "Asia/Kolkata",
                                    "Asia/Kathmandu",
                                    "Asia/Manila",
                                    "Australia/Lord_Howe",
                                    "Pacific/Auckland"};

static bool parse(const char *zone, const char *text, struct when *ret)
{
    struct cli cli = {.io = {.wall_us = NOW_S * 1000000 + 5}};
    bool ok;

    setenv("TZ", zone, 1);
    tzset();
    ok = when_parse(&cli, text, ret);
    assert_string_equal(getenv("TZ"), zone);
    return ok;
}

/* On a host in Berlin. */
static void examples_are_read(void **state)
{
    static const char *const cases[][2] = {
        {"2030-01-01T10:00", "2030-01-01T10:00:00+01:00"},
        {"2030-01-01 10:00:05", "2030-01-01T10:00:05+01:00"},
        {"2030-01-01T10:00:05.25Z", "2030-01-01T10:00:05.250000+00:00"},
        {" 2030-01-01t10:00:05,1234567z ", "2030-01-01T10:00:05.123456+00:00"},
        {"2030-01-01T10:00 +02:30", "2030-01-01T10:00:00+02:30"},
        {"2030-01-01T10:00-0800", "2030-01-01T10:00:00-08:00"},
        {"2030-01-01T10:00-00:30", "2030-01-01T10:00:00-00:30"},
        {"2030-01-01T10:00+01", "2030-01-01T10:00:00+01:00"},
        {"20300101T1000Z", "2030-01-01T10:00:00+00:00"},
        {"20301231T235905.5+0100", "2030-12-31T23:59:05.500000+01:00"},
        {"2030-01-01", "2030-01-01T00:00:00+01:00"},
        {"2030-01-01-08", "2030-01-01T00:00:00-08:00"},
        {"2028-02-29 GMT", "2028-02-29T00:00:00+00:00"},
        {"10:30", "2026-07-11T10:30:00+02:00"},
        {"10:30:05.5UTC", "2026-07-11T10:30:05.500000+00:00"},
        {"9:10", "2026-07-11T09:10:00+02:00"},
        {"8:10 PM", "2026-07-11T20:10:00+02:00"},
        {"12am", "2026-07-11T00:00:00+02:00"},
        {"12:30 pm", "2026-07-11T12:30:00+02:00"},
        {"10 minutes ago", "2026-07-11T12:50:00+02:00"},
        {"1 Hour 30 min ago ", "2026-07-11T11:30:00+02:00"},
        {"in 2h", "2026-07-11T15:00:00+02:00"},
        {"yesterday 14:00", "2026-07-10T14:00:00+02:00"},
        {"Tomorrow at 3 AM", "2026-07-12T03:00:00+02:00"},
        {"14:00 yesterday America/New_York", "2026-07-10T14:00:00-04:00"},
        {"yesterday 14:00 Pacific/Kiritimati", "2026-07-11T14:00:00+14:00"},
        {"2026-03-14T10:30 Asia/Kolkata", "2026-03-14T10:30:00+05:30"},
        {"2026-03-14 10:30 est", "2026-03-14T10:30:00-05:00"},
        {"2026-10-25 02:30 CEST", "2026-10-25T02:30:00+02:00"},
        {"2026-10-25 02:30 CET", "2026-10-25T02:30:00+01:00"},
        {"2026-03-14 10:30:05.123 CET [412] LOG:  statement: DROP TABLE t", "2026-03-14T10:30:05.123000+01:00"},
        {"Sat 14 Mar 2026 08:10:05 PM CET\r\n", "2026-03-14T20:10:05+01:00"},
        {"Mar 14 10:30:05", "2026-03-14T10:30:05+01:00"},
        {"March 14, 2026", "2026-03-14T00:00:00+01:00"},
        {"14.03.2026 10:30", "2026-03-14T10:30:00+01:00"},
        {"03/14/2026", "2026-03-14T00:00:00+01:00"},
        {"03/03/2026", "2026-03-03T00:00:00+01:00"},
    };
    struct when w;

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        if (!parse("Europe/Berlin", cases[i][0], &w))
            fail_msg("%s: %s", cases[i][0], w.text);
        assert_string_equal(w.iso, cases[i][1]);
    }
    assert_true(parse("Europe/Berlin", "10:30Z", &w));
    assert_string_equal(w.text, "2026-07-11 12:30:00.000000+0200");
}

static void each_reading_is_named(void **state)
{
    static const char *const cases[][2] = {
        {"03/04/2026", "It is ambiguous: write 2026-04-03T00:00:00+02:00 or 2026-03-04T00:00:00+01:00"},
        {"2026-10-25 02:30", "It is ambiguous: write 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00"},
        {"2026-03-29 02:30", "The clocks skip that time: write 2026-03-29T02:30:00+01:00 or 2026-03-29T02:30:00+02:00"},
        {"10:00 CET", "It is ambiguous: write 2026-07-11T10:00:00+02:00 or 2026-07-11T10:00:00+01:00"},
        {"10:00 CDT", "It is ambiguous: write 2026-07-11T10:00:00-05:00 or 2026-07-11T10:00:00-04:00"},
    };
    struct when w;

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_false(parse("Europe/Berlin", cases[i][0], &w));
        assert_string_equal(w.text, cases[i][1]);
    }
}

static void nonsense_is_refused(void **state)
{
    static const char *const cases[] = {"",
                                        "now",
                                        "tomorrow",
                                        "1893488400",
                                        "103000",
                                        "1030",
                                        "2030-02-29",
                                        "2030-13-01",
                                        "2030-01-01T24:00",
                                        "10:75",
                                        "10:00:60",
                                        "14:00 PM",
                                        "10:00+99:00",
                                        "10:00 later",
                                        "10:00 UTC+02",
                                        "10:00+01 CET",
                                        "10:00 11:00",
                                        "10:00 Europe",
                                        "10:00 Europe/Berln",
                                        "10:00 zone.tab",
                                        "03/04/26",
                                        "3/4",
                                        "Monday 10:00",
                                        "1969-12-31",
                                        "Sun 14 Mar 2026",
                                        "yesterday 2026-03-14",
                                        "10 minutes",
                                        "in 10 minutes ago",
                                        "10 ms ago",
                                        "1 month ago",
                                        "-5 min ago",
                                        "1.5 hours ago",
                                        "999999 weeks ago",
                                        "2026-03-14 10",
                                        "10:00 \xff"};
    struct when w;

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        if (parse("Europe/Berlin", cases[i], &w) || strstr(w.text, UNKNOWN) == NULL)
            fail_msg("%s: %s", cases[i], w.text);
    }
}

static void the_api_takes_only_a_whole_date(void **state)
{
    static const char *const refused[] = {"10:00Z", "03/04/2030 10:00Z", "2030-02-30T10:00Z", "2030-01-01 10:00 CET",
                                          "Jan 1 10:00Z"};
    struct timestamp t;
    int64_t us;

    (void)state;
    assert_true(timestamp_parse("2026-07-11T12:00:00.5+01:00", &t, &us));
    assert_int_equal(us, NOW_S * 1000000 + 500000);
    for (size_t i = 0; i < sizeof(refused) / sizeof(refused[0]); i++)
        assert_false(timestamp_parse(refused[i], &t, &us));
}

/* From 2016 to 2035. Every second time is within two hours of a change of the clocks, if the zone has one. */
static time_t random_time(unsigned short seed[3], bool near_change)
{
    time_t at = 1451606400 + nrand48(seed) % (INT64_C(20) * 365 * 86400);
    long offset = localtime(&at)->tm_gmtoff;
    time_t step = 1 << 21;
    time_t limit = at + (1 << 25);

    while (near_change && step > 0 && at < limit) {
        if (localtime(&(time_t){at + step})->tm_gmtoff == offset)
            at += step;
        else
            step /= 2;
    }
    return at + nrand48(seed) % 14400 - 7200;
}

/* What `date` prints in `zone`, followed by `suffix`, is that time on a host in `host`; or, unless it is `certain`, it
 * is refused with that time among the readings. */
static void check_format(const char *zone, const char *format, const char *suffix, const char *host, bool certain)
{
    unsigned short seed[3] = {1, (unsigned short)strlen(zone), (unsigned short)strlen(format)};
    char command[SAMPLES * 16 + 256] = "printf '@%s\\n'", line[128], text[256], iso[TIMESTAMP_LEN];
    long offsets[SAMPLES];
    time_t times[SAMPLES];
    struct when w;
    FILE *date;

    setenv("TZ", zone, 1);
    for (unsigned i = 0; i < SAMPLES; i++) {
        times[i] = random_time(seed, i % 2 == 0);
        offsets[i] = localtime(&times[i])->tm_gmtoff;
        snprintf(command + strlen(command), 16, " %lld", (long long)times[i]);
    }
    snprintf(command + strlen(command), 128, " | LC_ALL=C date -f - %s", format);
    date = popen(command, "r"); /* NOLINT(cert-env33-c) */
    for (unsigned i = 0; i < SAMPLES; i++) {
        uint64_t us = (uint64_t)times[i] * 1000000;

        assert_non_null(fgets(line, sizeof(line), date));
        snprintf(text, sizeof(text), "%s%s", line, suffix);
        if (parse(host, text, &w) ? w.us != us
                                  : certain || strstr(w.text, timestamp_text(us, offsets[i], 'T', iso)) == NULL)
            fail_msg("%s of %s on a host in %s: %s", text, zone, host, w.text);
    }
    assert_int_equal(pclose(date), 0);
}

static void the_output_of_date_is_read(void **state)
{
    (void)state;
    for (size_t i = 0; i < sizeof(zones) / sizeof(zones[0]); i++) {
        check_format(zones[i], "", "", zones[i], true);
        check_format(zones[i], "", "", "Asia/Tokyo", false);
        check_format(zones[i], "'+%a %b %e %r %Z %Y'", "", zones[i], true);
        check_format(zones[i], "-R", "", "Europe/Berlin", true);
        check_format(zones[i], "-Is", "", "Europe/Berlin", true);
        check_format(zones[i], "'+%F %T'", "", zones[i], false);
        check_format(zones[i], "'+%m/%d/%Y %l:%M:%S %p'", zones[i], "Europe/Berlin", false);
    }
}

static void a_time_without_a_zone_is_shown_in_another(void **state)
{
    static const char *const named[] = {"10:30Z", "10:30 UTC", "10:30+02", "10:30 Asia/Manila", "10 minutes ago"};
    static const char *const shown[][2] = {{"Etc/UTC", "2030-01-01 09:00:00.000000+0000"},
                                           {"America/Chicago", "2030-01-01 03:00:00.000000-0600"},
                                           {"<+03>-03", "2030-01-01 12:00:00.000000+0300"}};
    char text[CLI_TEXT_LEN];
    struct when time;

    (void)state;
    for (size_t i = 0; i < sizeof(named) / sizeof(named[0]); i++)
        assert_true(parse("Europe/Berlin", named[i], &time) && !time.zone_assumed);
    assert_true(parse("Europe/Berlin", "2030-01-01 10:00", &time) && time.zone_assumed);
    for (size_t i = 0; i < sizeof(shown) / sizeof(shown[0]); i++) {
        assert_true(when_in_zone(&time, shown[i][0], text));
        assert_string_equal(text, shown[i][1]);
    }
    assert_false(when_in_zone(&time, "Mars/Olympus", text));
    assert_false(when_in_zone(&time, "../zoneinfo/UTC", text));
    assert_string_equal(getenv("TZ"), "Europe/Berlin");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(examples_are_read),          cmocka_unit_test(each_reading_is_named),
        cmocka_unit_test(nonsense_is_refused),        cmocka_unit_test(the_api_takes_only_a_whole_date),
        cmocka_unit_test(the_output_of_date_is_read), cmocka_unit_test(a_time_without_a_zone_is_shown_in_another),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
