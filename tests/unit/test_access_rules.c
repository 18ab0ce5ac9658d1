/* Rules of pg_hba.conf: reading those of a server that is adopted, and those that stand for the members. */

#include "cli/setup/rules.h"
#include "pgquorum/err.h"
#include "pgquorum/member_rules.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static char directory[PATH_MAX];

static int enter_directory(void **state)
{
    (void)state;
    snprintf(directory, sizeof(directory), "/tmp/pgquorum-rules-[*]-XXXXXX");
    return mkdtemp(directory) == NULL || chdir(directory) != 0;
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *ftw)
{
    (void)st, (void)type, (void)ftw;
    return remove(path);
}

static int remove_directory(void **state)
{
    (void)state;
    return chdir("/") != 0 || nftw(directory, remove_entry, 8, FTW_DEPTH | FTW_PHYS) != 0;
}

static void put(const char *name, const char *text)
{
    FILE *file = fopen(name, "we");

    assert_non_null(file);
    fputs(text, file);
    fclose(file);
}

/* Takes `list`; `expected` has one line for each of its texts. */
static void expect_lines(json_t *list, const char *expected)
{
    char text[1024] = "";
    json_t *line;
    size_t i;

    assert_non_null(list);
    json_array_foreach(list, i, line)
    {
        snprintf(text + strlen(text), sizeof(text) - strlen(text), "%s\n", json_string_value(line));
    }
    json_decref(list);
    assert_string_equal(text, expected);
}

static json_t *read_text(const char *text, unsigned major, char *errmsg)
{
    char path[PATH_MAX + 16];

    put("hba", text);
    snprintf(path, sizeof(path), "%s/hba", directory);
    return rules_read(&(struct setup){.major = major}, path, errmsg);
}

static void expect_refusal(const char *text, const char *words)
{
    char errmsg[ERRMSG_LEN] = "";

    assert_null(read_text(text, 16, errmsg));
    assert_non_null(strstr(errmsg, words));
}

static void test_comments_and_blanks_go_and_quoted_text_stays(void **state)
{
    static const char text[] = "# caf\xe9\r\n\r\n \tlocal\t all   \"a  #b\",\"@c\"  peer# why\r\nlocal all @ peer";

    (void)state;
    expect_lines(read_text(text, 15, NULL), "local all \"a  #b\",\"@c\" peer\nlocal all @ peer\n");
    expect_lines(read_text("", 15, NULL), "");
}

static void test_a_backslash_continues_a_line_from_14(void **state)
{
    static const char text[] = "# C:\\\nlocal all all reject\nlocal all a\\\r\nb peer\n";

    (void)state;
    expect_lines(read_text(text, 14, NULL), "local all ab peer\n");
    expect_lines(read_text(text, 13, NULL), "local all all reject\nlocal all a\\\nb peer\n");
}

static void test_name_files_are_relative_to_the_file_that_names_them(void **state)
{
    (void)state;
    assert_int_equal(mkdir("lists", 0700), 0);
    put("lists/my users", "ann, bob # staff\n\"c d\" @more\n");
    put("lists/more", "+eve\n");
    expect_lines(read_text("local all zoe,@\"lists/my users\" peer\n", 12, NULL),
                 "local all zoe,ann,bob,\"c d\",+eve peer\n");
}

static void test_includes_keep_their_order_from_16(void **state)
{
    static const char text[] = "include one\ninclude_if_exists none\ninclude_dir d\nlocal last all peer\n";

    (void)state;
    assert_int_equal(mkdir("d", 0700), 0);
    put("one", "local one all peer\n");
    put("d/b.conf", "local b all peer\n");
    put("d/C.conf", "local C all peer\n");
    put("d/.hidden.conf", "local hidden all trust\n");
    put("d/a.conf.old", "local old all trust\n");
    expect_lines(read_text(text, 16, NULL),
                 "local one all peer\nlocal C all peer\nlocal b all peer\nlocal last all peer\n");
    expect_lines(read_text(text, 15, NULL), text);
}

static void test_what_cannot_be_copied_is_refused(void **state)
{
    (void)state;
    put("empty", "# nobody\n");
    expect_refusal("local all @empty peer\n", "lists no names");
    expect_refusal("local all @missing peer\n", "cannot read");
    expect_refusal("include_dir missing\n", "cannot read");
    expect_refusal("include hba\n", "include each other");
    expect_refusal("local all caf\xe9 peer\n", "not UTF-8");
}

static void test_a_rule_is_repeated_for_each_host(void **state)
{
    static const char *const urls[] = {
        "postgres://10.0.0.1:5432/postgres", "postgres://10.0.0.1:5433/postgres", "" /* a witness */,
        "postgres://[fd00::2]:5432/postgres", "postgres://all:5432/postgres", "postgres://.example.org:5432/postgres",
        "postgres://a trust #:5432/postgres", "postgres://0:5432/postgres"};
    struct state *cluster = calloc(1, sizeof(*cluster));
    json_t *hosts, *rules = json_pack("[s, s, s]", "host all all {members} md5",
                                      "host all \"a {members} b\" ::1/128 md5",
                                      "local all all peer # not {members} here");

    (void)state;
    assert_non_null(cluster);
    for (size_t i = 0; i < sizeof(urls) / sizeof(urls[0]); i++)
        snprintf(cluster->members[cluster->members_nr++].conn_url, URL_LEN, "%s", urls[i]);
    hosts = member_rules_hosts(cluster);
    free(cluster);
    expect_lines(member_rules_expand(rules, hosts),
                 "host all all 10.0.0.1/32 md5\nhost all all fd00::2/128 md5\nhost all all \"all\" md5\n"
                 "host all \"a {members} b\" ::1/128 md5\nlocal all all peer # not {members} here\n");
    expect_lines(member_rules_expand(rules, NULL),
                 "host all \"a {members} b\" ::1/128 md5\nlocal all all peer # not {members} here\n");
    json_decref(hosts);
    json_decref(rules);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_comments_and_blanks_go_and_quoted_text_stays),
        cmocka_unit_test(test_a_backslash_continues_a_line_from_14),
        cmocka_unit_test(test_name_files_are_relative_to_the_file_that_names_them),
        cmocka_unit_test(test_includes_keep_their_order_from_16),
        cmocka_unit_test(test_what_cannot_be_copied_is_refused),
        cmocka_unit_test(test_a_rule_is_repeated_for_each_host),
    };

    return cmocka_run_group_tests(tests, enter_directory, remove_directory);
}
