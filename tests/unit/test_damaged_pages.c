/* The checksum of a page, a member's record of damage (S73), and the findings about it. */

#include "judge_scene.h"
#include "pgquorum/damage.h"
#include "pgquorum/pgparse.h"
#include "pgquorum/procedure.h"

enum { PAGE = 8192,
       SECTOR = 512 };

static const uint64_t day_us = UINT64_C(86400000000);

/* ---- pages ---- */

/* Block 0 of a table with one row, as PostgreSQL 15 wrote it on a little-endian host. Its checksum is 0xC870. */
static uint8_t *real_page(void)
{
    static const char head[] = "\x00\x00\x00\x00\x30\x36\x76\x01\x70\xc8\x00\x00\x1c\x00\xd8\x1f"
                               "\x00\x20\x04\x20\x00\x00\x00\x00\xd8\x9f\x42";
    static const char row[] = "\xd4\x02\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00"
                              "\x01\x00\x01\x00\x02\x08\x18\x00\x13pgquorum";
    static uint8_t page[PAGE];

    memset(page, 0, PAGE);
    memcpy(page, head, sizeof(head));
    memcpy(page + 8152, row, sizeof(row));
    return page;
}

static void test_a_real_page_is_intact_only_in_its_place(void **state)
{
    (void)state;
    assert_true(page_is_intact(real_page(), PAGE, 0));
    assert_false(page_is_intact(real_page(), PAGE, 1));
    assert_false(page_is_intact(real_page(), PAGE, 131072)); /* the same place in the next file */
}

static void test_a_flipped_bit_is_found(void **state)
{
    (void)state;
    for (unsigned at = 0; at < PAGE; at++) {
        uint8_t *page = real_page();

        page[at] ^= (uint8_t)(1U << at % 8);
        if (page_is_intact(page, PAGE, 0))
            fail_msg("byte %u is not checked", at);
    }
}

static void test_only_a_whole_page_of_zeroes_is_new(void **state)
{
    uint8_t *page = memset(real_page(), 0, PAGE);

    (void)state;
    assert_true(page_is_intact(page, PAGE, 7));
    page[PAGE - 1] = 1;
    assert_false(page_is_intact(page, PAGE, 7));
    assert_false(page_is_intact(memset(real_page(), 0, SECTOR), PAGE, 0));
}

/* ---- the record ---- */

static struct damage_record record;
static struct damage_news news;

static enum damage_state advance(void)
{
    news.wall_us++;
    record = damage_advance(record, &news);
    return (enum damage_state)record.state;
}

static void begin(void)
{
    record = damage_record_of(NULL);
    news = (struct damage_news){.wall_us = 100 * day_us, .failure = ""};
    assert_int_equal(advance(), DAMAGE_NONE);
}

static enum damage_state scrub(uint64_t pages)
{
    news.scrubbing = true;
    advance();
    news.scrubbing = false;
    news.scrub = (struct scrub_result){.ended_us = news.wall_us, .pages = pages, .what = pages != 0 ? "table t" : ""};
    return advance();
}

static enum damage_state replace(void)
{
    news.replacing = true;
    advance();
    news.replacing = false;
    return advance();
}

static void test_the_schedule_counts_from_the_first_look(void **state)
{
    (void)state;
    begin();
    advance();
    assert_int_equal(record.scrubbed_us, 100 * day_us + 1);
    assert_int_equal(scrub(0), DAMAGE_NONE);
    assert_int_equal(record.scrubbed_us, news.scrub.ended_us);
    assert_int_equal(replace(), DAMAGE_NONE);
    assert_int_equal(record.healed_us, 0);
}

static void test_each_report_counts_once(void **state)
{
    (void)state;
    for (unsigned kind = 0; kind < 3; kind++) {
        begin();
        for (unsigned nth = 1; nth <= 2; nth++) {
            news.failure = kind != 0 ? "" : nth == 1 ? "at noon"
                                                     : "at night";
            news.backup = kind == 1 ? nth : 0;
            news.clone = kind == 2 ? nth : 0;
            assert_int_equal(advance(), DAMAGE_SUSPECTED);
            assert_int_equal(scrub(0), DAMAGE_NONE);
            assert_int_equal(advance(), DAMAGE_NONE);
        }
        assert_int_equal(record.healed_us, 0); /* nothing was confirmed */
    }
}

static void test_damage_outlasts_its_report_and_a_restart(void **state)
{
    json_auto_t *stored = NULL;

    (void)state;
    begin();
    scrub(0);
    news.failure = "at noon";
    advance();
    news.failure = ""; /* the statistics were reset, and the job's result is still there */
    assert_int_equal(advance(), DAMAGE_SUSPECTED);
    stored = damage_record_json(record);
    record = damage_record_of(stored);
    news.scrub = (struct scrub_result){0};
    assert_int_equal(advance(), DAMAGE_SUSPECTED);
    assert_string_equal(record.what, "at noon");
    assert_int_equal(replace(), DAMAGE_REPLACED);
}

static void test_a_report_during_a_scrub_needs_another(void **state)
{
    (void)state;
    begin();
    news.scrubbing = true;
    news.backup = 1;
    advance();
    assert_int_equal(scrub(0), DAMAGE_SUSPECTED);
    assert_int_equal(scrub(0), DAMAGE_NONE);
}

static void test_a_report_leaves_confirmed_damage(void **state)
{
    (void)state;
    begin();
    assert_int_equal(scrub(1), DAMAGE_CONFIRMED);
    news.failure = "at noon";
    assert_int_equal(advance(), DAMAGE_CONFIRMED);
    assert_string_equal(record.what, "table t");
}

static void test_damage_returns_in_the_new_copy_or_soon_after(void **state)
{
    (void)state;
    begin();
    scrub(1);
    assert_int_equal(scrub(1), DAMAGE_CONFIRMED);
    assert_int_equal(replace(), DAMAGE_REPLACED);
    assert_int_equal(scrub(1), DAMAGE_RETURNED);
    assert_int_equal(scrub(1), DAMAGE_RETURNED);
    assert_int_equal(replace(), DAMAGE_REPLACED);
    assert_int_equal(scrub(0), DAMAGE_NONE);
    news.wall_us += (DAMAGE_RETURN_DAYS - 1) * day_us;
    assert_int_equal(scrub(1), DAMAGE_RETURNED);
    assert_int_equal(scrub(0), DAMAGE_NONE);
    news.wall_us += DAMAGE_RETURN_DAYS * day_us;
    assert_int_equal(scrub(1), DAMAGE_CONFIRMED);
}

/* ---- findings ---- */

static void test_findings_of_one_member(void **state)
{
    struct judge_scene *t = *state;
    struct damage_status *d = &t->s[1].damage;

    strcpy(t->s[1].name, "n1");
    expect_none(t, "pages_damaged");
    *d = (struct damage_status){.state = DAMAGE_SUSPECTED, .what = "table t in database d"};
    expect(t, "pages_damaged", "n1", FINDING_WRONG, "table t in database d");
    d->state = DAMAGE_CONFIRMED;
    expect_none(t, "disk_failing");
    d->state = DAMAGE_RETURNED;
    expect(t, "pages_damaged", "n1", FINDING_WRONG, "table t");
    expect(t, "disk_failing", "n1", FINDING_WRONG, "n1");
    d->state = DAMAGE_REPLACED;
    expect_none(t, "pages_damaged");
    expect(t, "copy_unscrubbed", "n1", FINDING_RISK, "n1");
    d->state = DAMAGE_NONE;
    d->healed_us = t->f.view.wall_us;
    expect(t, "damage_healed", "n1", FINDING_RISK, "table t");
    t->f.view.wall_us += day_us;
    expect_none(t, "damage_healed");
}

static void test_no_clean_member_names_the_proven_backup(void **state)
{
    struct judge_scene *t = *state;

    t->s[0].damage.state = t->s[1].damage.state = DAMAGE_CONFIRMED;
    t->s[2].damage.state = DAMAGE_SUSPECTED;
    expect_none(t, "no_clean_member");
    t->s[2].damage.state = DAMAGE_RETURNED;
    expect(t, "no_clean_member", "", FINDING_WRONG, "no backup is proven");
    t->state.procedures.nr = 1;
    t->state.procedures.list[0] = (struct state_procedure){.kind = PROCEDURE_BACKUP_VERIFY,
                                                           .state = PROCEDURE_SUCCEEDED,
                                                           .data = "{\"result\": {\"backup\": \"20261227F\"}}"};
    expect(t, "no_clean_member", "", FINDING_WRONG, "20261227F");
    t->f.members[2].shown.absent = true; /* it may have been repaired */
    expect_none(t, "no_clean_member");
}

static void test_findings_of_the_schedule(void **state)
{
    struct judge_scene *t = *state;

    strcpy(t->s[1].name, "n1");
    for (unsigned i = 0; i < JUDGE_MEMBERS; i++)
        strcpy(t->state.members[i].version, "0.4.0");
    t->scene.dynconf.scrub_every_ms = 7 * day_us / 1000;
    t->s[1].damage.scrubbed_us = t->f.view.wall_us - 15 * day_us;
    expect_none(t, "scrub_overdue");
    t->f.view.wall_us++;
    expect(t, "scrub_overdue", "n1", FINDING_RISK, "n1");
    strcpy(t->state.members[2].version, "0.3.0"); /* no scrub can run */
    expect_none(t, "scrub_overdue");
    strcpy(t->state.members[2].version, "0.4.0");
    strcpy(t->s[1].traits.of[TRAIT_CHECKSUMS], "off");
    expect_none(t, "scrub_overdue");
    expect(t, "no_checksums", "n1", FINDING_NOTE, "n1");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_real_page_is_intact_only_in_its_place),
        cmocka_unit_test(test_a_flipped_bit_is_found),
        cmocka_unit_test(test_only_a_whole_page_of_zeroes_is_new),
        cmocka_unit_test(test_the_schedule_counts_from_the_first_look),
        cmocka_unit_test(test_each_report_counts_once),
        cmocka_unit_test(test_damage_outlasts_its_report_and_a_restart),
        cmocka_unit_test(test_a_report_during_a_scrub_needs_another),
        cmocka_unit_test(test_a_report_leaves_confirmed_damage),
        cmocka_unit_test(test_damage_returns_in_the_new_copy_or_soon_after),
        JUDGE_TEST(test_findings_of_one_member),
        JUDGE_TEST(test_no_clean_member_names_the_proven_backup),
        JUDGE_TEST(test_findings_of_the_schedule),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
