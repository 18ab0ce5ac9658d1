#include "pgquorum/pgdata/timeline_archive.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

enum { PATH_LEN = 256, IDS = 8 };

static void make(const char *dir, const char *name, bool directory)
{
    char path[PATH_LEN];

    snprintf(path, sizeof(path), "%s/%s", dir, name);
    assert_int_equal(directory ? mkdir(path, 0700) : mknod(path, S_IFREG | 0600, 0), 0);
}

static void drop(const char *dir, const char *name)
{
    char path[PATH_LEN];

    snprintf(path, sizeof(path), "%s/%s", dir, name);
    assert_int_equal(remove(path), 0);
}

/* Whether the operator's command runs when a server in dir/cwd asks for `file`. */
static bool reaches_archive(const char *setting, const char *dir, const char *cwd, const char *file)
{
    struct buf command;
    int status;

    buf_init(&command, 4096);
    buf_printf(&command, "cd \"%s/%s\" || exit 9; ", dir, cwd);
    for (const char *at = setting; *at != '\0'; at++) {
        bool escaped = *at == '%';

        if (escaped)
            at++;
        if (escaped && *at == 'f')
            buf_printf(&command, "%s", file);
        else
            buf_append(&command, at, 1);
    }
    status = system(buf_cstr(&command));
    buf_close(&command);
    assert_in_range(WEXITSTATUS(status), 0, 1);
    return status == 0;
}

static void only_the_standby_gets_no_history_file(void **state)
{
    static const char data[] = "it's 5%f", original[] = "true %f # a comment";
    char dir[] = "/tmp/pgquorum-filter-XXXXXX", data_dir[PATH_LEN / 2];
    struct buf setting, again;

    (void)state;
    assert_non_null(mkdtemp(dir));
    snprintf(data_dir, sizeof(data_dir), "%s/%s", dir, data);
    make(dir, data, true);
    make(dir, "copy", true);
    make(data_dir, "recovery.signal", false);
    make(dir, "identity", false);
    buf_init(&setting, 4096);
    buf_init(&again, 4096);
    restore_filter_add(original, data_dir, dir, &setting);
    assert_string_equal(restore_filter_strip(buf_cstr(&setting)), original);
    assert_ptr_equal(restore_filter_strip(original), original);
    restore_filter_add(buf_cstr(&setting), data_dir, dir, &again);
    assert_string_equal(buf_cstr(&again), buf_cstr(&setting));

    assert_true(reaches_archive(buf_cstr(&setting), dir, data, "00000002.history")); /* a restore in place */
    drop(data_dir, "recovery.signal");
    assert_false(reaches_archive(buf_cstr(&setting), dir, data, "00000002.history"));
    assert_true(reaches_archive(buf_cstr(&setting), dir, data, "000000020000000000000003"));
    assert_true(reaches_archive(buf_cstr(&setting), dir, "copy", "00000002.history"));
    drop(dir, "identity"); /* a copy at the same path on another host */
    assert_true(reaches_archive(buf_cstr(&setting), dir, data, "00000002.history"));

    drop(dir, data);
    drop(dir, "copy");
    assert_int_equal(rmdir(dir), 0);
    buf_close(&setting);
    buf_close(&again);
}

static void write_marker(const char *dir, int agent, int postmaster)
{
    char path[PATH_LEN];
    FILE *file;

    snprintf(path, sizeof(path), "%s/" SKIP_SEGMENTS_FILE, dir);
    file = fopen(path, "w");
    assert_non_null(file);
    fprintf(file, "%d %d\n", agent, postmaster);
    assert_int_equal(fclose(file), 0);
}

/* This process stands for the agent and for the postmaster. */
static void segments_are_skipped_only_while_agent_and_server_run(void **state)
{
    static const char segment[] = "000000020000000000000003";
    char dir[] = "/tmp/pgquorum-filter-XXXXXX";
    struct buf setting;

    (void)state;
    assert_non_null(mkdtemp(dir));
    make(dir, "copy", true);
    assert_int_equal(chdir(dir), 0);
    buf_init(&setting, 4096);
    restore_filter_add("true %f", dir, dir, &setting);
    assert_true(reaches_archive(buf_cstr(&setting), dir, ".", segment));
    write_marker(dir, getpid(), getpid());
    assert_false(reaches_archive(buf_cstr(&setting), dir, ".", segment));
    assert_true(reaches_archive(buf_cstr(&setting), dir, "copy", segment));
    write_marker(dir, INT32_MAX, getpid());
    assert_true(reaches_archive(buf_cstr(&setting), dir, ".", segment));
    write_marker(dir, getpid(), INT32_MAX);
    assert_true(reaches_archive(buf_cstr(&setting), dir, ".", segment));

    assert_int_equal(chdir("/"), 0);
    drop(dir, SKIP_SEGMENTS_FILE);
    drop(dir, "copy");
    assert_int_equal(rmdir(dir), 0);
    buf_close(&setting);
}

/* Whether PostgreSQL gets the archive's segment. Each text follows a page header, and "_" stands for a zero byte.
 * The command ends with `last`. */
static bool replaces_with(const char *local, const char *archived, const char *last)
{
    char dir[] = "/tmp/pgquorum-filter-XXXXXX", command[PATH_LEN];
    struct buf setting;
    bool replaced;

    assert_non_null(mkdtemp(dir));
    make(dir, "pg_wal", true);
    snprintf(command, sizeof(command), "printf %024d%s | tr _ '\\0' >pg_wal/%%f; printf %024d%s | tr _ '\\0' >%%p%s",
             strcmp(local, "recycled") == 0, local, 0, archived, last);
    buf_init(&setting, 4096);
    restore_filter_add(command, dir, dir, &setting);
    replaced = reaches_archive(buf_cstr(&setting), dir, ".", "segment");
    buf_close(&setting);
    drop(dir, "p");
    drop(dir, "pg_wal/segment");
    drop(dir, "pg_wal");
    assert_int_equal(rmdir(dir), 0);
    return replaced;
}

static bool replaces(const char *local, const char *archived)
{
    return replaces_with(local, archived, "");
}

static void a_shorter_segment_replaces_no_longer_one(void **state)
{
    (void)state;
    assert_false(replaces("abcdef__", "abc_____"));
    assert_true(replaces("abc_____", "abcdef__"));
    assert_true(replaces("abcxxxxx", "abcdef__"));
    assert_true(replaces("abcdef__", "abcdef__"));
    assert_true(replaces("recycled", "________"));
}

static void no_command_escapes_the_trap(void **state)
{
    static const char *const endings[] = {"; exec true # it's done", "; cd /", "; trap : EXIT"};

    (void)state;
    for (size_t i = 0; i < sizeof(endings) / sizeof(endings[0]); i++) {
        assert_false(replaces_with("abcdef__", "abc_____", endings[i]));
        assert_true(replaces_with("abc_____", "abcdef__", endings[i]));
    }
}

static void installs_only_the_recorded_history(void **state)
{
    const struct timeline_wants cluster = {.timeline = 3, .origins_nr = 1, .origins = {{3, 1, 0x5000000}}};

    (void)state;
    assert_true(timeline_may_install(&cluster, 3, "1\t0/5000000\tno recovery target specified\n"));
    assert_false(timeline_may_install(&cluster, 3, "1\t0/4000000\tno recovery target specified\n"));
    assert_false(timeline_may_install(&cluster, 3, "1\t0/4000000\tx\n\n2\t0/5000000\tx\n"));
    assert_true(timeline_may_install(&cluster, 2, "1\t0/4000000\tx\n"));
    assert_false(timeline_may_install(&cluster, 2, history_placeholder));
    assert_false(timeline_may_install(&cluster, 2, "<html>"));
    assert_false(timeline_may_install(&cluster, 2, "2\t0/4000000\tx\n"));
}

static void removes_only_a_timeline_that_was_never_followed(void **state)
{
    const struct timeline_wants cluster = {.timeline = 2}, unknown = {0};

    (void)state;
    assert_true(timeline_must_remove(&cluster, 3, 2, false));
    assert_false(timeline_must_remove(&cluster, 2, 1, false));
    assert_false(timeline_must_remove(&cluster, 3, 2, true));
    assert_false(timeline_must_remove(&cluster, 3, 3, false));
    assert_false(timeline_must_remove(&unknown, 3, 2, false));
}

/* `archive` has a bit for each ID. */
static uint32_t promoted_to(uint32_t reserved, unsigned archive)
{
    struct timeline_search search = timeline_search_begin(1, reserved, 0);

    while (search.left > 0)
        timeline_search_answer(&search, (archive >> search.id & 1) != 0);
    return search.id;
}

static void no_id_is_used_twice(void **state)
{
    (void)state;
    for (unsigned archive = 0; archive < 1U << IDS; archive += 4) {
        for (uint32_t reserved = 2; reserved < IDS; reserved++) {
            uint32_t id = promoted_to(reserved, archive);

            assert_true(id >= reserved);
            assert_true(archive != 0 || id == reserved);
            assert_int_equal(archive >> id & 1, 0);
            /* That primary is lost, before or after it has archived its file. */
            assert_true(promoted_to(reserved + 1, archive) > id);
            assert_true(promoted_to(reserved + 1, archive | 1U << id) > id);
        }
    }
}

static void a_silent_archive_frees_no_known_id(void **state)
{
    struct timeline_search search = timeline_search_begin(1, 3, 4);

    (void)state;
    timeline_search_give_up(&search);
    assert_int_equal(search.id, 6);
    search = timeline_search_begin(5, 7, 4);
    timeline_search_give_up(&search);
    assert_int_equal(search.id, 7);
    assert_int_equal(search.found, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_the_standby_gets_no_history_file),
        cmocka_unit_test(segments_are_skipped_only_while_agent_and_server_run),
        cmocka_unit_test(a_shorter_segment_replaces_no_longer_one),
        cmocka_unit_test(no_command_escapes_the_trap),
        cmocka_unit_test(installs_only_the_recorded_history),
        cmocka_unit_test(removes_only_a_timeline_that_was_never_followed),
        cmocka_unit_test(no_id_is_used_twice),
        cmocka_unit_test(a_silent_archive_frees_no_known_id),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
