/* Rules of pg_hba.conf: reading those of a server that is adopted, and those that stand for the members. */

#include "cli/setup/rules.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/pgdata/member_rules.h"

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
    static const char *const urls[] = {"postgres://10.0.0.1:5432/postgres",
                                       "postgres://10.0.0.1:5433/postgres",
                                       "" /* a witness */,
                                       "postgres://[fd00::2]:5432/postgres",
                                       "postgres://all:5432/postgres",
                                       "postgres://.example.org:5432/postgres",
                                       "postgres://a trust #:5432/postgres",
                                       "postgres://0:5432/postgres"};
    struct state *cluster = calloc(1, sizeof(*cluster));
    json_t *hosts,
        *rules = json_pack("[s, s, s]", "host all all {members} md5", "host all \"a {members} b\" ::1/128 md5",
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

/* Why a cluster of two may not change to the rules of `list`, divided by semicolons, in `section`; "" if it may. */
static const char *lock_out(const char *list, const char *section)
{
    static char errmsg[ERRMSG_LEN];
    char replicator[] = "rep", superuser[] = "boss", mode[] = "verify-ca";
    struct config config = {.postgresql = {.use_unix_socket = true,
                                           .replication = {.username = replicator, .sslmode = mode},
                                           .superuser = {.username = superuser},
                                           .rewind = {.username = superuser}}};
    struct state *cluster = calloc(1, sizeof(*cluster));
    json_auto_t *before = json_pack("{s:[s, s]}", "pg_hba", "local all all md5", "host all,replication all all md5");
    json_auto_t *next = json_loads(section, 0, NULL);
    bool refused;

    assert_non_null(cluster);
    for (unsigned i = 0; i < 2; i++)
        snprintf(cluster->members[cluster->members_nr++].conn_url, URL_LEN, "postgres://10.0.%u.1:5432/postgres", i);
    json_object_set_new(next, "pg_hba", json_array());
    for (size_t len; *list != '\0'; list += len + (list[len] != '\0'))
        json_array_append_new(json_object_get(next, "pg_hba"), json_stringn(list, len = strcspn(list, ";")));
    assert_false(member_rules_lock_out(&config, cluster, next, next, errmsg)); /* it was so before */
    refused = member_rules_lock_out(&config, cluster, before, next, errmsg);
    free(cluster);
    return refused ? errmsg : "";
}

#define LOCAL "local all boss md5;"

static void test_a_list_that_shuts_the_members_out_is_refused(void **state)
{
    static const char *const refused[][2] = {
        {LOCAL "host all all all md5", "replication (database replication, user rep) from 10.0.0.1/32"},
        {LOCAL "host replication rep 10.0.0.0/24 md5", "from 10.0.1.1/32"},
        {LOCAL "host replication rep ::/0 md5", "for replication"},
        {LOCAL "host replication replica,re all md5", "for replication"},
        {LOCAL "hostnossl replication rep all md5", "for replication"},
        {LOCAL "# host replication rep all md5;", "for replication"},
        {LOCAL "hostssl replication all 10.0.1.0/31 reject;host replication rep all md5", "from 10.0.1.1/32"},
        {LOCAL "host replication +group all reject", "for replication"},
        {"host all,replication all all md5", "for the agent (database postgres, user boss)"},
        {"local all all reject;" LOCAL "host replication all all md5", "for the agent"},
    };

    (void)state;
    for (size_t i = 0; i < sizeof(refused) / sizeof(refused[0]); i++) {
        if (strstr(lock_out(refused[i][0], "{}"), refused[i][1]) == NULL)
            fail_msg("%s: '%s'", refused[i][0], lock_out(refused[i][0], "{}"));
    }
    assert_non_null(strstr(lock_out(LOCAL "host replication rep all md5", "{\"use_pg_rewind\": true}"), "pg_rewind"));
    assert_non_null(strstr(lock_out("", "{\"pg_hba_primary\": [\"local all all md5\"]}"), "--no-check"));
}

static void test_a_list_that_may_admit_the_members_is_stored(void **state)
{
    static const char *const stored[] = {
        "",
        LOCAL "hostssl replication rep {members} md5",
        LOCAL "host app, replication a, rep 10.0.0.7/23 md5",
        LOCAL "host replication \"rep\" 10.0.0.0 255.0.0.0 md5",
        LOCAL "host replication +group samenet cert",
        LOCAL "host @databases /^r .example.org md5",
        LOCAL "host replication +group all reject;host replication all all md5",
        LOCAL "host replication \\;all all md5",
        "include more.conf",
    };

    (void)state;
    for (size_t i = 0; i < sizeof(stored) / sizeof(stored[0]); i++)
        assert_string_equal(lock_out(stored[i], "{}"), "");
    assert_string_equal(lock_out("host all all all reject", "{\"agent_rules\": true}"), "");
    assert_string_equal(lock_out("host all all all reject", "{\"parameters\": {\"hba_file\": \"/own\"}}"), "");
}

/* `list` has its rules between semicolons. */
static bool asks_for_scram(const char *list, const char *section, const char *host, const char *role)
{
    const struct config config = {0};
    json_auto_t *dynamic = json_loads(section, 0, NULL);

    json_object_set_new(dynamic, "pg_hba", json_array());
    while (*list != '\0') {
        size_t len = strcspn(list, ";");

        json_array_append_new(json_object_get(dynamic, "pg_hba"), json_stringn(list, len));
        list += len + strspn(list + len, ";");
    }
    return member_rules_ask_for_scram(&config, dynamic, host, "app", role);
}

#define SCRAM "hostssl all all 10.0.0.0/8 scram-sha-256"

static void test_channel_binding_needs_scram_in_each_rule_that_may_apply(void **state)
{
    static const char *const with[] = {
        SCRAM,
        "local all all peer;hostssl replication all all cert;hostnossl all all all md5;# a comment;" SCRAM,
        "host other all all trust;host all staff all ldap;host all all 10.1.0.0/16 reject;" SCRAM,
        "host all all 127.0.0.1/32 trust;host all all ::1/128 trust;" SCRAM,
        "host all all 10.0.0.0 255.0.0.0 scram-sha-256 clientcert=verify-full",
        "hostssl app app all scram-sha-256;host all all all md5",
    };
    static const char *const without[] = {
        "",
        "hostssl replication all all scram-sha-256",
        SCRAM ";host all all 192.168.0.0/16 md5",
        "hostssl all +staff all ldap;" SCRAM,
        "hostssl app app 10.0.0.0 255.0.0.0 cert;" SCRAM,
        "include more.conf;" SCRAM,
        "host all all \\;all trust;" SCRAM,
    };

    (void)state;
    EACH_OF(with, LENGTH_OF(with), list)
        assert_true(asks_for_scram(*list, "{}", "10.0.0.1", "app"));
    EACH_OF(without, LENGTH_OF(without), list)
        assert_false(asks_for_scram(*list, "{}", "10.0.0.1", "app"));
    assert_false(asks_for_scram("host all staff all ldap;" SCRAM, "{}", "10.0.0.1", NULL));
    assert_false(asks_for_scram("host all all 127.0.0.1/32 trust;" SCRAM, "{}", "node1", "app"));
    assert_false(asks_for_scram(SCRAM, "{\"pg_hba_replica\": [\"host all all all md5\"]}", "10.0.0.1", "app"));
    assert_false(asks_for_scram(SCRAM, "{\"parameters\": {\"hba_file\": \"/own\"}}", "10.0.0.1", "app"));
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
        cmocka_unit_test(test_a_list_that_shuts_the_members_out_is_refused),
        cmocka_unit_test(test_a_list_that_may_admit_the_members_is_stored),
        cmocka_unit_test(test_channel_binding_needs_scram_in_each_rule_that_may_apply),
    };

    return cmocka_run_group_tests(tests, enter_directory, remove_directory);
}
