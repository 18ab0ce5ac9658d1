/* The checksum of a page, a member's record of damage (S73), and the findings about it. */

#include "judge_scene.h"
#include "pgquorum/agent/policy/damage.h"
#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/pgdata/pages.h"
#include "pgquorum/pgdata/pgparse.h"

enum { PAGE = 8192, SECTOR = 512 };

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

static void test_which_pages_have_contents(void **state)
{
    struct page_header h;

    (void)state;
    memcpy(&h, real_page(), sizeof(h));
    assert_int_equal(page_lsn(&h), 0x1763630);
    assert_true(page_has_contents(&h, PAGE));
    h.upper = PAGE; /* vacuumed */
    assert_false(page_has_contents(&h, PAGE));
    h.upper = h.special = PAGE - 16; /* the first page of an index */
    assert_true(page_has_contents(&h, PAGE));
    h.lsn_low = 1;
    assert_false(page_has_contents(&h, PAGE));
    assert_false(page_has_contents(memset(&h, 0, sizeof(h)), PAGE));
    assert_false(page_has_contents(memset(&h, 0x7F, sizeof(h)), PAGE));
}

static void test_an_older_version_of_a_page(void **state)
{
    uint8_t old[PAGE] = {0}, *now = real_page();

    (void)state;
    assert_true(page_is_behind(old, now, PAGE));
    memcpy(old, now, PAGE);
    now[4]++;            /* the LSN, ... */
    now[8152 + 21] |= 1; /* ... for a hint */
    assert_false(page_is_behind(old, now, PAGE));
    now[8152 + 4] = 9; /* the row's xmax */
    assert_true(page_is_behind(old, now, PAGE));
    assert_false(page_is_behind(now, old, PAGE));
}

static void test_names_of_files(void **state)
{
    static const char *const others[] = {"",
                                         "base/5/",
                                         "base/5/t3_16384",
                                         "base/5/PG_VERSION",
                                         "base/5/1.",
                                         "base/5/1/../2",
                                         "base/5/4294967296",
                                         "base/pgsql_tmp/1",
                                         "global/pg_control",
                                         "pg_tblspc/7/PG_14_202107181/5/1",
                                         "base/5/1_x"};
    struct relation_path p;

    (void)state;
    assert_true(relation_path_parse("pg_tblspc/7/PG_15_202209061/5/4294967295_fsm.12", 15, &p));
    assert_true(p.tablespace == 7 && p.database == 5 && p.filenode == UINT32_MAX && p.fork == RELATION_FSM);
    assert_int_equal(p.segment, 12);
    assert_true(relation_path_parse("global/1262", 15, &p));
    assert_true(p.tablespace == 1664 && p.database == 0 && p.fork == RELATION_MAIN && p.segment == 0);
    for (size_t i = 0; i < sizeof(others) / sizeof(others[0]); i++)
        assert_false(relation_path_parse(others[i], 15, &p));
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

/* A scrub ends that began after the report of `reported_us`. */
static enum damage_state end_scrub(uint64_t pages, uint64_t reported_us)
{
    advance();
    news.scrub = (struct scrub_result){
        .ended_us = news.wall_us, .reported_us = reported_us, .pages = pages, .what = pages != 0 ? "table t" : ""};
    return advance();
}

static enum damage_state scrub(uint64_t pages)
{
    return end_scrub(pages, record.reported_us);
}

static enum damage_state replace(void)
{
    news.replacing = true;
    advance();
    news.replacing = false;
    return advance();
}

static void test_a_report_that_0_5_0_has_stored_counts(void **state)
{
    (void)state;
    begin();
    record = (struct damage_record){.state = DAMAGE_SUSPECTED, .what = "a read error", .failure = "", .reported = true};
    assert_int_equal(end_scrub(0, 0), DAMAGE_SUSPECTED);
    assert_int_equal(scrub(0), DAMAGE_NONE);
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
            news.failure = kind != 0 ? "" : nth == 1 ? "at noon" : "at night";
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
    news.backup = 1;
    advance();
    assert_int_equal(end_scrub(0, 0), DAMAGE_SUSPECTED);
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

static void test_a_repair_in_the_future_is_not_recent(void **state)
{
    (void)state;
    begin();
    news.wall_us += 3650 * day_us;
    scrub(1);
    replace();
    assert_int_equal(scrub(0), DAMAGE_NONE);
    news.wall_us -= 3650 * day_us;
    assert_int_equal(scrub(1), DAMAGE_CONFIRMED);
    replace();
    assert_int_equal(scrub(0), DAMAGE_NONE);
    assert_int_equal(scrub(1), DAMAGE_RETURNED);
}

static uint64_t compare_files(const char *holder)
{
    news.files = (struct comparison){.ended_us = 1, .holder = holder, .lacks = holder, .error = ""};
    advance();
    news.files = (struct comparison){0};
    return record.completeness;
}

static uint64_t compare_pages(const char *text)
{
    static json_t *comparison; /* the record borrows its texts */

    json_replace(&comparison, json_from_text(text));
    json_add(comparison, "ended_us", json_integer((json_int_t)news.wall_us));
    news.scrub = (struct scrub_result){.no_checksums = true, .comparison = comparison};
    advance();
    news.scrub.comparison = NULL;
    return record.completeness;
}

static void test_missing_pages_stay_known(void **state)
{
    (void)state;
    begin();
    assert_int_equal(record.completeness, DATA_UNCOMPARED);
    assert_int_equal(compare_files(""), DATA_COMPLETE);
    assert_int_equal(compare_files("n2"), DATA_INCOMPLETE);
    assert_int_equal(compare_files(""), DATA_INCOMPLETE);
    assert_int_equal(compare_pages("{\"failed\": true}"), DATA_INCOMPLETE);
    assert_int_equal(compare_pages("{\"uncompared\": [\"n2\"]}"), DATA_INCOMPLETE);
    assert_int_equal(compare_pages("{\"uncompared\": [\"n3\"]}"), DATA_COMPLETE);
    assert_int_equal(compare_pages("{\"failed\": true, \"error\": \"refused\"}"), DATA_UNCOMPARED);
    assert_string_equal(record.lacks, "refused");
    compare_files("n2");
    assert_int_equal(replace(), DAMAGE_NONE);
    assert_int_equal(record.completeness, DATA_UNCOMPARED);
}

static bool disputes_after(const char *holder, enum thirds thirds)
{
    news.files = (struct comparison){.ended_us = 1, .holder = holder, .lacks = holder, .error = "", .thirds = thirds};
    advance();
    news.files = (struct comparison){0};
    return record.disputes;
}

static void test_a_dispute_outlasts_the_member_that_agreed(void **state)
{
    (void)state;
    begin();
    assert_false(disputes_after("n2", THIRDS_UNKNOWN));
    assert_true(disputes_after("n2", THIRDS_LACK));
    assert_true(disputes_after("n2", THIRDS_UNKNOWN));
    assert_true(disputes_after("", THIRDS_UNKNOWN));
    assert_false(disputes_after("n2", THIRDS_HAVE));
    assert_true(disputes_after("n2", THIRDS_LACK));
    assert_false(disputes_after("n3", THIRDS_UNKNOWN));
    assert_true(disputes_after("n2", THIRDS_LACK));
    assert_int_equal(compare_pages("{}"), DATA_COMPLETE);
    assert_false(record.disputes);
}

static void test_when_files_are_compared(void **state)
{
    struct comparison_schedule s = {0};
    uint64_t now_ms = COMPARISON_SETTLE_MS;

    (void)state;
    assert_false(comparison_due(&s, 1, 1, 0));
    assert_true(comparison_due(&s, 1, 1, now_ms));
    comparison_ended(&s, &(struct comparison){0}, now_ms);
    assert_false(comparison_due(&s, 1, 1, now_ms + COMPARISON_EVERY_MS - 1));
    assert_true(comparison_due(&s, 1, 2, now_ms)); /* a restart */
    comparison_ended(&s, NULL, now_ms);
    assert_int_equal(s.next_ms, now_ms + COMPARISON_RETRY_MS);
    for (unsigned i = 0; i < 100; i++)
        comparison_ended(&s, NULL, now_ms);
    assert_int_equal(s.next_ms, now_ms + COMPARISON_EVERY_MS);
    assert_true(s.failures >= COMPARISON_FAILURES);
    assert_false(comparison_due(&s, 2, 3, now_ms)); /* a failover */
    assert_true(comparison_due(&s, 2, 3, now_ms + COMPARISON_SETTLE_MS));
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
    expect_none(t, "pages_missing");
    *d = (struct damage_status){.completeness = DATA_INCOMPLETE, .lacks = "n2 has more of table t"};
    expect(t, "pages_missing", "n1", FINDING_WRONG, "table t");
    *d = (struct damage_status){.lacks = "refused"};
    expect(t, "files_uncompared", "n1", FINDING_RISK, "refused");
}

static void test_a_disagreement_blames_and_prefers_nobody(void **state)
{
    struct judge_scene *t = *state;

    t->s[0].damage = (struct damage_status){.completeness = DATA_INCOMPLETE, .lacks = "n1 has more", .disputes = "n1"};
    t->s[1].damage = (struct damage_status){.completeness = DATA_DISPUTED, .lacks = "n1 has more"};
    t->s[2].damage = t->s[0].damage;
    expect(t, "members_disagree", "n1", FINDING_WRONG, "n1 has more");
    expect_none(t, "pages_missing");
    expect_none(t, "files_uncompared");
    expect_none(t, "no_clean_member");
    assert_int_equal(member_unfitness(&t->s[1]), member_unfitness(&t->s[0]));
    t->s[1].damage = (struct damage_status){.completeness = DATA_COMPLETE}; /* before it has learned of the dispute */
    expect(t, "members_disagree", "n1", FINDING_WRONG, "n1 has more");
}

static void test_no_clean_member_names_the_proven_backup(void **state)
{
    struct judge_scene *t = *state;

    t->s[0].damage.state = t->s[1].damage.state = DAMAGE_CONFIRMED;
    t->s[2].damage.state = DAMAGE_SUSPECTED;
    expect_none(t, "no_clean_member");
    t->s[2].damage.state = DAMAGE_RETURNED;
    expect(t, "no_clean_member", "", FINDING_WRONG, "no backup is tested");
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
    t->scene.dynconf.scrub_every_ms = 7 * day_us / 1000;
    t->s[1].damage.scrubbed_us = t->f.view.wall_us - 15 * day_us;
    expect_none(t, "scrub_overdue");
    t->f.view.wall_us++;
    expect(t, "scrub_overdue", "n1", FINDING_RISK, "n1");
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
        cmocka_unit_test(test_a_report_that_0_5_0_has_stored_counts),
        cmocka_unit_test(test_the_schedule_counts_from_the_first_look),
        cmocka_unit_test(test_each_report_counts_once),
        cmocka_unit_test(test_damage_outlasts_its_report_and_a_restart),
        cmocka_unit_test(test_a_report_during_a_scrub_needs_another),
        cmocka_unit_test(test_a_report_leaves_confirmed_damage),
        cmocka_unit_test(test_damage_returns_in_the_new_copy_or_soon_after),
        cmocka_unit_test(test_a_repair_in_the_future_is_not_recent),
        cmocka_unit_test(test_which_pages_have_contents),
        cmocka_unit_test(test_an_older_version_of_a_page),
        cmocka_unit_test(test_names_of_files),
        cmocka_unit_test(test_missing_pages_stay_known),
        cmocka_unit_test(test_a_dispute_outlasts_the_member_that_agreed),
        cmocka_unit_test(test_when_files_are_compared),
        JUDGE_TEST(test_findings_of_one_member),
        JUDGE_TEST(test_a_disagreement_blames_and_prefers_nobody),
        JUDGE_TEST(test_no_clean_member_names_the_proven_backup),
        JUDGE_TEST(test_findings_of_the_schedule),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
