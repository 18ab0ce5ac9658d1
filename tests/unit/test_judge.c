#include "raft/dcs_members.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

/* C8: a Raft directory that was wiped has forgotten its votes. Whoever comes back with the same id and another
 * incarnation is refused, wherever this node has the right one from, and however new the directory says it is. */
static void test_c8_wiped_directory(void **state)
{
    static struct state s;
    static struct identity identity;
    struct dcs_members m = {.state = &s, .identity = &identity};
    const uint64_t id = 7, incarnation = 70, another = 71;

    (void)state;
    for (unsigned fresh = 0; fresh < 2; fresh++) {
        s.members_nr = 1; /* its record */
        s.members[0].node_id = id;
        s.members[0].incarnation = incarnation;
        assert_int_equal(members_judge(&m, id, another, 0, fresh == 1), HELLO_REFUSED_INCARNATION);
        s.members_nr = 0; /* or, before it has one, the first formation */
        identity.founders_nr = 1;
        identity.founders[0].id = id;
        identity.founders[0].incarnation = incarnation;
        assert_int_equal(members_judge(&m, id, another, 0, fresh == 1), HELLO_REFUSED_INCARNATION);
        identity.founders_nr = 0;
    }
}

/* Nor may a directory vote whose turn another copy of it has passed, or that was put back to an older image. */
static void test_passed_turn(void **state)
{
    static struct state s;
    static struct identity identity;
    struct dcs_members m = {.state = &s, .identity = &identity};
    const uint64_t second = UINT64_C(2) << 32;

    (void)state;
    s.members_nr = 1;
    s.members[0] = (struct state_member){.node_id = 7, .incarnation = 70, .turn = second + 5};
    assert_int_equal(members_judge(&m, 7, 70, 0, false), HELLO_REFUSED_PASSED);
    assert_int_equal(members_judge(&m, 7, 70, second - 1, false), HELLO_REFUSED_PASSED);
    assert_int_equal(members_judge(&m, 7, 70, second + 4, false), HELLO_REFUSED_PASSED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_c8_wiped_directory), cmocka_unit_test(test_passed_turn)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
