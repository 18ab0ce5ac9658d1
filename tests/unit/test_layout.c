/* Which programs and configuration files a node uses after a major upgrade. */

#include "agent/postgres/io/layout.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

static char root[64];

static const char *at(const char *name)
{
    static char paths[8][PG_PATH_LEN];
    static unsigned next;

    return path_join(paths[next++ % 8], root, name);
}

static void shell(const char *script)
{
    char line[2048];

    snprintf(line, sizeof(line), "set -e; cd %s; server() { install -D /bin/true $1/postgres; }; %s", root, script);
    assert_int_equal(system(line), 0);
}

static int set_up(void **state)
{
    (void)state;
    snprintf(root, sizeof(root), "/tmp/pgquorum-layout-XXXXXX");
    return mkdtemp(root) == NULL || setenv("PG_CLUSTER_CONF_ROOT", at("etc"), 1) != 0;
}

static int tear_down(void **state)
{
    (void)state;
    shell("rm -r \"$PWD\"");
    return 0;
}

static void expect(const char *configured, unsigned major, const char *wanted)
{
    char found[BIN_DIR_LEN];

    assert_string_equal(programs_find(at(configured), root, major, found), at(wanted));
}

static void test_programs_follow_the_version(void **state)
{
    (void)state;
    shell("server 15/bin; server 17/bin; server 18/bin; server pgsql-15/bin; server pgsql-17/bin; server own/bin;"
          "server 9.15/bin; server 9.17/bin");
    expect("15/bin", 15, "15/bin");
    expect("15/bin", 0, "15/bin");
    expect("15/bin", 17, "17/bin");
    expect("15/bin", 16, "15/bin");
    expect("pgsql-15/bin/", 17, "pgsql-17/bin/");
    expect("own/bin", 17, "own/bin");
    expect("9.15/bin", 17, "9.15/bin");

    shell("rm 15/bin/postgres"); /* a purge leaves the client's programs */
    expect("15/bin", 18, "18/bin");
    expect("15/bin", 0, "17/bin");
    expect("15/bin", 15, "17/bin"); /* enough to replace the data of a member that has missed the upgrade */
    expect("typo/15/bin", 15, "typo/15/bin");
}

static void test_record_yields_to_an_edit_and_is_not_for_root(void **state)
{
    (void)state;
    shell("server old; server new; server edited; printf \"$PWD/old\\n$PWD/new\\n\" >postgresql-17-programs");
    expect("old", 17, getuid() == 0 ? "old" : "new"); /* anyone can write to /tmp */
    expect("old", 15, "old");
    expect("edited", 17, "edited");
}

static struct layout find(void)
{
    struct layout layout = {0};

    path_join(layout.data_dir, root, "data");
    path_join(layout.config_dir, root, "etc/15/main");
    layout_find(&layout, 17);
    assert_string_equal(layout.errmsg, "");
    return layout;
}

static void test_upgraded_data_leaves_debians_cluster(void **state)
{
    (void)state;
    shell("mkdir -p data data2 etc/15/main etc/15/other etc/13/link etc/17/main; echo 17 >data/PG_VERSION;"
          "echo \"include 'postgresql.base.conf'\" >etc/15/main/postgresql.conf;"
          "echo \"data_directory = '$PWD/data/'  # here\" >etc/15/main/postgresql.base.conf;"
          "cp etc/15/main/postgresql.base.conf etc/17/main/postgresql.conf;"
          "echo \"data_directory = '$PWD/data2'\" >etc/15/other/postgresql.conf;"
          "touch etc/13/link/postgresql.conf; ln -s $PWD/data etc/13/link/pgdata");
    assert_false(find().config_moved); /* upgraded by hand, with a configuration that the operator has chosen */
    shell("test -e etc/15/main/postgresql.conf; touch data/pgquorum.upgraded");

    assert_true(find().config_moved);
    shell("test \"$(echo etc/*/*/postgresql.conf)\" = 'etc/15/other/postgresql.conf etc/17/main/postgresql.conf'");

    shell("echo 15 >data/PG_VERSION");
    assert_false(find().config_moved);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_programs_follow_the_version, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_record_yields_to_an_edit_and_is_not_for_root, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_upgraded_data_leaves_debians_cluster, set_up, tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
