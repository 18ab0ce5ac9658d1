#include "jobs/backup/survivor.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/raft/timeline.h"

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
#define MARK(timeline, count, generation) \
    "# pgquorum: timeline " #timeline " follows recovery " #count " of cluster AB, generation " #generation "\n"
#define FORK "1\t0/5000100" FAILOVER
#define TAKEOVER MARK(2, 1, 7) FORK

/* A full backup that ends in this segment, and at as many seconds. */
static json_t *backup_at(unsigned timeline, unsigned segment)
{
    return json_pack("{s:s, s:i, s:o, s:i}", "type", "full", "timeline", timeline, "lsn_stop",
                     json_sprintf("0/%X000100", segment), "stop", segment);
}

/* With these histories of the timelines 2 to 4. Timeline 1 has gone on after FORK. */
static json_t *archive_with(const char *second, const char *third, const char *fourth)
{
    return json_pack("{s:s*, s:s*, s:s*, s:b}", "00000002.history", second, "00000003.history", third,
                     "00000004.history", fourth, "000000010000000000000009", true);
}

/* One backup from before FORK, and from second 10 on one for each digit, on that timeline. */
static json_t *backups_on(const char *timelines)
{
    json_t *backups = json_pack("[o]", backup_at(1, 3));

    for (unsigned i = 0; timelines[i] != '\0'; i++)
        json_array_append_new(backups, backup_at((unsigned)(timelines[i] - '0'), 10 + i));
    return backups;
}

/* 0 if the operator must choose. */
static uint32_t head_of(const json_t *files, const json_t *backups)
{
    json_auto_t *heads = timeline_heads(&(struct histories){.files = files, .backups = backups}, SEGMENT);

    assert_true(json_array_size(heads) > 0);
    return json_array_size(heads) == 1 ? (uint32_t)json_integer_value(json_array_get(heads, 0)) : 0;
}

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
    json_t *files = json_pack("{s:s, s:s, s:s, s:s}", "00000002.history", "1\t0/300" FAILOVER, "00000003.history",
                              "1\t0/200" RESTORE(2, 1000), "00000004.history", "1\t0/100" RESTORE(3, 2000),
                              "00000006.history", "1\t0/100" RESTORE(3, 2000) "\n4\t0/180" FAILOVER);

    (void)state;
    assert_int_equal(timeline_at_time(files, 6, 2000, 1 << 24), 6);
    assert_int_equal(timeline_at_time(files, 6, 1999, 1 << 24), 3);
    assert_int_equal(timeline_at_time(files, 6, 999, 1 << 24), 2);
    json_object_del(files, "00000003.history"); /* it was undone before it had archived anything */
    assert_int_equal(timeline_at_time(files, 6, 999, 1 << 24), 6);
    json_decref(files);
}

static void test_a_note_tells_a_failover_from_a_copy(void **state)
{
    json_auto_t *files = archive_with(FORK, NULL, NULL), *backups = backups_on("");
    char name[FAILOVER_NOTE_LEN];
    struct ancestry own;

    (void)state;
    assert_int_equal(head_of(files, backups), 0);
    assert_true(ancestry_read(files, 2, &own));
    assert_true(ancestry_lacks_note(&own, 0, files, name));
    assert_string_equal(name, "00000002.failover");
    json_object_set_new(files, name, json_true());
    assert_false(ancestry_lacks_note(&own, 0, files, name));
    assert_int_equal(head_of(files, backups), 2);
    json_array_append_new(backups, backup_at(1, 8)); /* the lost primary's last backup ended beyond the fork */
    assert_int_equal(head_of(files, backups), 0);
    free(own.lines);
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
    json_auto_t *backups = backups_on("");

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        json_t *files = json_pack("{s:s, s:s*, s:b}", "00000002.history", cases[i].second, "00000003.history",
                                  cases[i].third, cases[i].last_of_first, true);

        assert_int_equal(head_of(files, backups), cases[i].head);
        json_decref(files);
    }
}

static void test_backups_do_not_tell_a_clone_from_the_cluster(void **state)
{
    static const char *const taken[] = {"2", "22", "122", "1", "11", "211"};
    json_auto_t *files = archive_with(FORK, NULL, NULL);
    json_auto_t *both_promoted = archive_with(FORK, "1\t0/8000000" FAILOVER, NULL);
    json_auto_t *after_expiry = json_pack("[o]", backup_at(1, 9));

    (void)state;
    for (size_t i = 0; i < sizeof(taken) / sizeof(taken[0]); i++) {
        json_auto_t *backups = backups_on(taken[i]);

        assert_int_equal(head_of(files, backups), 0);
        assert_int_equal(head_of(both_promoted, backups), 0);
    }
    assert_int_equal(head_of(files, after_expiry), 1);
}

static void test_one_commit_beyond_the_fork_is_a_doubt(void **state)
{
    static const char segment[] = "000000010000000000000005";
    json_auto_t *files = json_pack("{s:s, s:i}", "00000002.history", FORK, segment, 0x50000D0);
    json_auto_t *backups = backups_on("2");

    (void)state;
    assert_int_equal(head_of(files, backups), 2);
    json_add(files, segment, json_integer(0x5000100));
    assert_int_equal(head_of(files, backups), 0);
    json_add_true(files, "00000002.failover", true);
    assert_int_equal(head_of(files, backups), 2);
}

static void test_the_most_recoveries_win(void **state)
{
    static const struct {
        const char *second, *third, *fourth, *backups;
        uint32_t head;
    } cases[] = {
        {TAKEOVER, NULL, NULL, "", 2},
        {TAKEOVER, NULL, NULL, "1", 2},
        {TAKEOVER, NULL, NULL, "211", 2},
        /* The abandoned side has had a failover, and then the surviving side. */
        {TAKEOVER, "1\t0/8000000" FAILOVER, NULL, "23", 2},
        {TAKEOVER, TAKEOVER "\n2\t0/8000000" FAILOVER, NULL, "1", 3},
        /* Both have taken over, and then one of them again. */
        {TAKEOVER, MARK(3, 1, 8) FORK, NULL, "3", 0},
        {MARK(2, 2, 9) FORK, MARK(3, 1, 8) FORK, NULL, "3", 2},
        /* The first promotion after the takeover was lost, or the second is a clone's. */
        {TAKEOVER, MARK(3, 1, 7) FORK, NULL, "3", 0},
        /* A restore to before the takeover, also of a timeline that was never archived. */
        {TAKEOVER, "1\t0/4000000" RESTORE(2, 99), NULL, "21", 3},
        {MARK(2, 3, 9) FORK, NULL, "1\t0/4000000" RESTORE(3, 99), "21", 4},
        /* A restore on a clone replaces only the clone's timeline, also if the cluster has had a switchover since. */
        {FORK, "1\t0/4000000" RESTORE(2, 99), NULL, "", 0},
        {FORK, "1\t0/4000000" RESTORE(2, 99), "1\t0/9000100" FAILOVER, "", 0},
        /* A restore after a failover, and its undo. */
        {"1\t0/9000100" FAILOVER, "1\t0/4000000" RESTORE(2, 99), NULL, "2", 3},
        {"1\t0/9000100" FAILOVER, "1\t0/4000000" RESTORE(2, 99),
         "1\t0/9000100" FAILOVER "\n2\t0/B000000" RESTORE(3, 100), "23", 4},
        /* Trials count for nothing, also with the mark of a timeline that they have not reached. */
        {"1\t0/4000000" RESTORE(0, 99), NULL, NULL, "1", 0},
        {TAKEOVER, MARK(2, 1, 7) "1\t0/4000000" RESTORE(0, 99), NULL, "", 2},
        /* The owner has gone on with such a trial in the same stanza, or with a restore of the abandoned side. */
        {TAKEOVER, "1\t0/4000000" RESTORE(0, 99), NULL, "23", 0},
        {MARK(2, 2, 9) FORK, "1\t0/8000000" RESTORE(1, 99), NULL, "23", 0},
        /* An older release has left no mark. */
        {FORK, NULL, NULL, "21", 0},
        {FORK, NULL, NULL, "2", 0},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        json_auto_t *files = archive_with(cases[i].second, cases[i].third, cases[i].fourth);
        json_auto_t *backups = backups_on(cases[i].backups);
        uint32_t head = head_of(files, backups);

        if (head != cases[i].head)
            fail_msg("case %zu: timeline %u", i, head);
    }
}

static void test_no_record_ends_a_history_that_commits_after_it(void **state)
{
    static const struct {
        const char *second, *third;
        uint64_t began_s[2], commit_s[3]; /* from timeline 2 on, and from timeline 1 on */
        const char *heads;
    } cases[] = {
        /* A failover with its note, a takeover and a restore, or the same on a clone. */
        {FORK, NULL, {50}, {50, 90}, "[2]"},
        {FORK, NULL, {50}, {51, 90}, "[1, 2]"},
        {TAKEOVER, NULL, {50}, {49, 90}, "[2]"},
        {TAKEOVER, NULL, {50}, {51, 90}, "[1, 2]"},
        {"1\t0/4000000" RESTORE(1, 50), NULL, {50}, {49, 90}, "[2]"},
        {"1\t0/4000000" RESTORE(1, 50), NULL, {50}, {51, 90}, "[1, 2]"},
        /* The archive does not show when the takeover was. */
        {TAKEOVER, NULL, {0}, {49}, "[1, 2]"},
        /* The clone has been restarted, or restored, after the cluster's last commit. */
        {TAKEOVER, TAKEOVER "\n2\t0/8000000" FAILOVER, {50, 70}, {60, 55, 90}, "[1, 3]"},
        {TAKEOVER, "1\t0/4000000" RESTORE(2, 70), {50, 70}, {60, 55, 90}, "[1, 3]"},
        /* The other side has had a switchover, and has stopped before the takeover or after it. */
        {TAKEOVER, "1\t0/A000000" FAILOVER, {50, 40}, {30, 90, 45}, "[2]"},
        {TAKEOVER, "1\t0/A000000" FAILOVER, {50, 70}, {60, 55, 90}, "[2, 3]"},
        /* A restore and its undo. */
        {"1\t0/4000000" RESTORE(1, 50), "1\t0/A000000" RESTORE(2, 70), {50, 70}, {49, 69, 90}, "[3]"},
    };
    json_auto_t *backups = backups_on("");

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        json_auto_t *files = archive_with(cases[i].second, cases[i].third, NULL);
        struct timeline_use uses[] = {{1, 0, cases[i].commit_s[0], 0x9000100},
                                      {2, cases[i].began_s[0], cases[i].commit_s[1], 0x7000100},
                                      {3, cases[i].began_s[1], cases[i].commit_s[2], 0xB000100}};
        json_auto_t *heads = NULL;
        text_auto *text = NULL;

        json_add_true(files, "00000002.failover", true);
        heads = timeline_heads(&(struct histories){files, backups, uses, 3}, SEGMENT);
        text = json_dumps(heads, 0);
        if (strcmp(text, cases[i].heads) != 0)
            fail_msg("case %zu: %s", i, text);
    }
}

static void test_expiry_spares_the_survivor(void **state)
{
    json_auto_t *marked = archive_with(TAKEOVER, NULL, NULL);
    json_auto_t *tied = archive_with(TAKEOVER, MARK(3, 1, 8) FORK, NULL);
    json_auto_t *backups = backups_on("2121");
    json_auto_t *of_both = backups_on("323");
    struct histories h = {.files = marked, .backups = backups};

    (void)state;
    assert_true(expiry_spares_survivor(&h, 2, 11));
    assert_false(expiry_spares_survivor(&h, 2, 12)); /* pgBackRest would keep the abandoned side's backup */
    assert_true(expiry_spares_survivor(&h, 2, 13));
    assert_false(expiry_spares_survivor(&h, 1, 14));
    h = (struct histories){.files = tied, .backups = of_both};
    assert_false(expiry_spares_survivor(&h, 3, 11));
    assert_true(expiry_spares_survivor(&h, 3, 13)); /* the other side has been silent for the whole retention */
}

static void test_a_second_writer(void **state)
{
    json_auto_t *files = archive_with(TAKEOVER, NULL, NULL);
    json_auto_t *backups = backups_on("21");
    struct histories h = {.files = files, .backups = backups};

    (void)state;
    assert_ptr_equal(backup_of_second_writer(&h, 2, 9), json_array_get(backups, 2));
    assert_null(backup_of_second_writer(&h, 2, 11));
    json_array_append_new(backups, backup_at(2, 20));
    assert_null(backup_of_second_writer(&h, 2, 9));
    assert_int_equal(timeline_outranking(&h, 1), 2);
    assert_int_equal(timeline_outranking(&h, 2), 0);
}

static void test_a_mark_is_no_part_of_the_parents_file(void **state)
{
    struct recovery_mark mark = {.count = 1, .cluster = 0xAB, .generation = 7};
    buf_auto first = {.max = 1024};
    buf_auto again = {.max = 1024};
    size_t len;

    (void)state;
    history_text_mark(FORK, 3, &mark, &first);
    assert_false(history_text_has_mark(buf_cstr(&first), 2, &mark));
    history_text_mark(buf_cstr(&first), 4, &mark, &again);
    buf_printf(&again, "\n2\t0/6000000" FAILOVER);
    assert_string_equal(buf_cstr(&again), FORK MARK(4, 1, 7) "2\t0/6000000" FAILOVER);
    assert_true(history_text_has_mark(buf_cstr(&again), 4, &mark));
    assert_true(history_text_ancestor(buf_cstr(&again), 2, &len));
    assert_int_equal(len, strlen(FORK));
    mark.generation++;
    assert_false(history_text_has_mark(buf_cstr(&again), 4, &mark));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_owner),
        cmocka_unit_test(test_history_of_a_restore_names_the_real_parent),
        cmocka_unit_test(test_the_branch_that_led_at_a_time),
        cmocka_unit_test(test_a_note_tells_a_failover_from_a_copy),
        cmocka_unit_test(test_the_head_is_never_guessed),
        cmocka_unit_test(test_backups_do_not_tell_a_clone_from_the_cluster),
        cmocka_unit_test(test_one_commit_beyond_the_fork_is_a_doubt),
        cmocka_unit_test(test_the_most_recoveries_win),
        cmocka_unit_test(test_no_record_ends_a_history_that_commits_after_it),
        cmocka_unit_test(test_expiry_spares_the_survivor),
        cmocka_unit_test(test_a_second_writer),
        cmocka_unit_test(test_a_mark_is_no_part_of_the_parents_file),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
