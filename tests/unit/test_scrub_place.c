/* The stored place of an interrupted scrub (S160), in a directory that stands for the data directory. */

#include "jobs/common/job.h"
#include "jobs/scrub/place.h"
#include "os/fs.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"

#include <fcntl.h>
#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

enum { PAGE = 8192, SIZE = 10 * PAGE, REPORTED_US = 7 };

static const uint64_t day_us = UINT64_C(86400000000);
static char top[PG_PATH_LEN];
static struct backup_job job = {.major = 15};
static struct pg_control control;
static struct place place;
static uint64_t now_us, scrubbed_us, reported_us, request;

static void place_free(struct place *p)
{
    json_decref(p->directories);
    free(p->bad.all);
    free(p->zeroes.all);
}

static void write_file(const char *path, const char *text)
{
    FILE *file = fopen(path, "we");

    assert_non_null(file);
    fputs(text, file);
    assert_int_equal(fclose(file), 0);
}

static struct relation_path file_at(const char *path)
{
    struct relation_path file;

    assert_true(relation_path_parse(path, job.major, &file));
    return file;
}

static uint64_t passed(const char *path)
{
    struct relation_path file = file_at(path);
    char directory[PLACE_DIRECTORY_LEN];

    place_directory_of(&file, directory);
    return place_passed(&place, directory, &file, SIZE);
}

/* Returns why the stored place does not count, "" if it does. */
static const char *load(void)
{
    char identity[PLACE_IDENTITY_LEN];
    const char *why;

    place_free(&place);
    place_identify(&control, scrubbed_us, identity);
    place = place_load(&job, identity, request, reported_us, now_us, &why);
    return why != NULL ? why : "";
}

static void read_half_and_save(void)
{
    struct relation_path file = file_at("base/5/200");
    char directory[PLACE_DIRECTORY_LEN];

    place_directory_of(&file, directory);
    assert_true(suspects_add(&job, &place.bad, (struct suspect){file, 1, .blocks = 1}));
    assert_true(suspects_add(&job, &place.zeroes, (struct suspect){file_at("base/5/100.2"), 2, .blocks = 3}));
    place.overflow = true;
    place_move(&place, directory, &file, SIZE / 2);
    assert_true(place_save(&job, &place, now_us));
}

static void expect_start(const char *why)
{
    assert_non_null(strstr(load(), why));
    assert_int_equal(passed("base/5/100") + passed("base/5/200"), 0);
    assert_int_equal(place.bad.nr + place.zeroes.nr + place.overflow, 0);
    assert_int_equal(place.reported_us, reported_us);
    read_half_and_save();
}

static int setup(void **state)
{
    (void)state;
    strcpy(top, "/tmp/pgquorum-place-XXXXXX");
    assert_int_equal(chdir(mkdtemp(top)), 0);
    assert_int_equal(mkdir("global", 0700) | mkdir("base", 0700) | mkdir("base/1", 0700) | mkdir("base/5", 0700), 0);
    write_file("global/pg_control", "");
    write_file("PG_VERSION", "15\n");
    control = (struct pg_control){.system_id = 1, .checksums = true};
    place = (struct place){0};
    now_us = 100 * day_us;
    scrubbed_us = 90 * day_us;
    reported_us = REPORTED_US;
    request = 0;
    assert_string_equal(load(), "");
    read_half_and_save();
    return 0;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *at)
{
    (void)st;
    (void)type;
    (void)at;
    return remove(path);
}

static int teardown(void **state)
{
    (void)state;
    place_free(&place);
    return chdir("/") | nftw(top, remove_entry, 4, FTW_DEPTH | FTW_PHYS);
}

static void it_keeps_the_bad_and_the_zeroed_pages(void **state)
{
    (void)state;
    write_file("global/pg_control", "a checkpoint, a restart or a promotion");
    now_us += day_us;
    assert_string_equal(load(), "");
    assert_int_equal(place.began_us, 100 * day_us);
    assert_true(place.bad.nr == 1 && place.bad.all->block == 1 && place.overflow);
    assert_true(place.zeroes.nr == 1 && place.zeroes.all->block == 2 && place.zeroes.all->blocks == 3);
    assert_int_equal(place.zeroes.all->file.segment, 2);
    assert_int_equal(passed("base/5/100_vm"), SIZE);
    assert_int_equal(passed("base/5/200"), SIZE / 2);
    assert_int_equal(passed("base/5/200.1"), 0);
}

static void a_moved_database_is_read_again(void **state)
{
    (void)state;
    assert_string_equal(load(), "");
    assert_int_equal(passed("base/1/100"), 0);
    assert_int_equal(rename("base/5", "base/gone") | mkdir("base/5", 0700), 0);
    assert_int_equal(passed("base/5/100"), 0);
}

static void it_counts_only_for_its_own_data(void **state)
{
    (void)state;
    assert_int_equal(rename("global/pg_control", "old"), 0); /* a copy, or a restore in place */
    write_file("global/pg_control", "");
    expect_start("replaced");
    assert_int_equal(utimensat(AT_FDCWD, "PG_VERSION", (struct timespec[]){{1, 0}, {1, 0}}, 0), 0); /* a rewind */
    expect_start("replaced");
    write_file("backup_label.old", "");
    expect_start("replaced");
    control.system_id++; /* an upgrade */
    expect_start("replaced");
    control.checksums = false;
    expect_start("replaced");
    scrubbed_us++; /* as by a release that leaves the file */
    expect_start("scrubbed");
    assert_string_equal(load(), "");
}

static void a_damaged_place_does_not_count(void **state)
{
    text_auto *text = file_read(KEPT_SCRUB_FILE, NULL);

    (void)state;
    strstr(text, "base/5/200")[strlen("base/5/")] = '3';
    write_file(KEPT_SCRUB_FILE, text);
    expect_start("cannot be read");
    for (size_t length = strlen(text); length-- > 0;) {
        text[length] = '\0';
        write_file(KEPT_SCRUB_FILE, text);
        assert_string_equal(load(), "its place cannot be read");
    }
}

static void an_old_place_does_not_count(void **state)
{
    (void)state;
    now_us += PLACE_IDLE_DAYS * day_us + 1;
    expect_start("days ago");
    now_us--;
    expect_start("clock");
}

/* After the second report, the place's old `reported_us` keeps the scrub from being clean. */
static void a_report_restarts_it_once(void **state)
{
    (void)state;
    reported_us++;
    expect_start("damage has been reported");
    reported_us++;
    assert_string_equal(load(), "");
    assert_int_equal(place.reported_us, REPORTED_US + 1);
}

static void a_request_takes_only_its_own_place(void **state)
{
    (void)state;
    request = 10;
    expect_start("requested");
    assert_string_equal(load(), "");
    request = 11;
    expect_start("requested");
    request = 0; /* the schedule */
    assert_string_equal(load(), "");
    assert_int_equal(passed("base/5/200"), SIZE / 2);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        TEST(it_keeps_the_bad_and_the_zeroed_pages), TEST(a_moved_database_is_read_again),
        TEST(it_counts_only_for_its_own_data),       TEST(a_damaged_place_does_not_count),
        TEST(an_old_place_does_not_count),           TEST(a_report_restarts_it_once),
        TEST(a_request_takes_only_its_own_place),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
