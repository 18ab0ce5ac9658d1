#include "pgquorum/agent/known_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

static char path[] = "/tmp/known-members-XXXXXX";
static char found[VOTERS_MAX][ADDR_LEN];

static void put(const char *text)
{
    FILE *file = fopen(path, "w");

    assert_non_null(file);
    assert_int_equal(fputs(text, file) >= 0, 1);
    assert_int_equal(fclose(file), 0);
}

static void member(struct state *s, const char *name, enum member_role role)
{
    struct state_member *m = &s->members[s->members_nr++];

    m->role = role;
    snprintf(m->name, sizeof m->name, "%s", name);
    snprintf(m->raft_addr, sizeof m->raft_addr, "%s:7008", name);
}

static void test_voters_but_oneself(void **unused)
{
    struct state *s = calloc(1, sizeof *s);
    char *text;

    (void)unused;
    assert_non_null(s);
    member(s, "n1", MEMBER_VOTER);
    member(s, "n2", MEMBER_NONVOTER);
    member(s, "n3", MEMBER_WITNESS);
    member(s, "n4", MEMBER_VOTER);
    text = known_members_text(s, "demo", "/service/");
    assert_non_null(text);
    put(text);
    assert_int_equal(known_members_read(path, "demo", "/service/", "n1", found), 2);
    assert_string_equal(found[0], "n3:7008");
    assert_string_equal(found[1], "n4:7008");
    assert_int_equal(known_members_read(path, "demo", "/service/", "restored", found), 3);
    assert_int_equal(known_members_read(path, "other", "/service/", "n1", found), 0);
    assert_int_equal(known_members_read(path, "demo", "/other/", "n1", found), 0);
    assert_true(known_members_lists(path, "demo", "/service/", "n1", "n1:7008"));
    assert_false(known_members_lists(path, "demo", "/service/", "n1", "copy:7008"));
    assert_false(known_members_lists(path, "other", "/service/", "n1", "n1:7008"));
    free(text);
    free(s);
}

/* Somebody's file, or half of one: as if there was none. */
static void test_damaged(void **unused)
{
    static const char *const texts[] = {
        "", "{", "[]", "null", "{\"scope\": \"demo\", \"namespace\": \"/service/\"}",
        "{\"scope\": \"demo\", \"namespace\": \"/service/\", \"members\": [\"n2:7008\"]}",
        "{\"scope\": \"demo\", \"namespace\": \"/service/\", \"members\": {\"n2\": 7, \"n3\": \"\"}}",
    };

    (void)unused;
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        put(texts[i]);
        assert_int_equal(known_members_read(path, "demo", "/service/", "n1", found), 0);
    }
    assert_int_equal(known_members_read("/nowhere/at/all", "demo", "/service/", "n1", found), 0);
}

static int make_file(void **unused)
{
    int fd = mkstemp(path);

    (void)unused;
    return fd < 0 ? -1 : close(fd);
}

static int remove_file(void **unused)
{
    (void)unused;
    return unlink(path);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_voters_but_oneself), cmocka_unit_test(test_damaged)};

    return cmocka_run_group_tests(tests, make_file, remove_file);
}
