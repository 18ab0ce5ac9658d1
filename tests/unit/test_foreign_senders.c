/* A sender with a member's name is reported only on proof, and then for as long as it may be there (S137). */

#include "pgquorum/agent/findings/foreign_senders.h"
#include "pgquorum/base/scoped.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

enum { LONG_S = 30 };

static struct pg_facts pg;
static struct member_status primary, standby;
static struct named_member members[3];
static struct foreign_senders all;
static bool stuck[MEMBERS_MAX]; /* by PID: the sender confirms nothing more */

static int healthy(void **state)
{
    (void)state;
    pg = (struct pg_facts){.run = PG_RUN_UP, .flush_lsn = 1000, .query_ms = 100000};
    primary = (struct member_status){.state = PG_RUNNING, .data_known = true};
    standby = (struct member_status){.state = PG_RUNNING, .data_known = true, .streaming = true, .streams_from = "n1"};
    members[0] = (struct named_member){"n1", &primary};
    members[1] = (struct named_member){"n2", &standby};
    members[2] = (struct named_member){"n3", &standby};
    all = (struct foreign_senders){0};
    memset(stuck, 0, sizeof(stuck));
    return 0;
}

static void connect_as(int pid, const char *name)
{
    struct pg_sender *sender = &pg.senders[pg.senders_nr++];

    *sender = (struct pg_sender){.pid = pid};
    snprintf(sender->application_name, NAME_LEN, "%s", name);
    snprintf(sender->client_addr, NAME_LEN, "10.0.0.%d", pid);
}

static void disconnect(int pid)
{
    for (unsigned i = 0; i < pg.senders_nr; i++) {
        if (pg.senders[i].pid == pid)
            pg.senders[i] = pg.senders[--pg.senders_nr];
    }
}

static void one_second(uint64_t wal_bytes)
{
    const struct foreign_senders_input in = {&pg, "n1", members, 3, 1000};

    pg.query_ms += 1000;
    pg.flush_lsn += wal_bytes;
    for (unsigned i = 0; i < pg.senders_nr; i++) {
        if (!stuck[pg.senders[i].pid])
            pg.senders[i].write_lsn = pg.senders[i].flush_lsn = pg.flush_lsn;
    }
    foreign_senders_advance(&all, &in);
}

static void expect(const char *expected)
{
    text_auto *text = foreign_senders_text(&all);

    assert_string_equal(text != NULL ? text : "", expected);
}

static void write_for(unsigned seconds)
{
    for (unsigned i = 0; i < seconds; i++)
        one_second(100);
}

static void stays(unsigned seconds, const char *expected)
{
    for (unsigned i = 0; i < seconds; i++) {
        one_second(100);
        expect(expected);
    }
}

static void test_two_senders_of_one_name(void **state)
{
    (void)state;
    connect_as(2, "n2");
    connect_as(3, "n3");
    connect_as(4, "other/n2");
    stays(LONG_S, "");
    connect_as(9, "N2");
    write_for(3);
    expect("{\"n2\":\"10.0.0.2 or 10.0.0.9\"}");
    for (unsigned i = 0; i < LONG_S; i++)
        one_second(0);
    expect("{\"n2\":\"10.0.0.2 or 10.0.0.9\"}");
    disconnect(9);
    write_for(LONG_S);
    expect("");
}

static void test_abandoned_connections_are_not_foreign(void **state)
{
    (void)state;
    for (int pid = 2; pid < 5; pid++) {
        connect_as(pid, "n2");
        stays(LONG_S, "");
        stuck[pid] = true;
        standby.state = PG_STOPPED;
        stays(LONG_S, "");
        standby.state = PG_RUNNING;
    }
}

static void test_a_late_confirmation_proves_nothing(void **state)
{
    uint64_t received_lsn;

    (void)state;
    connect_as(2, "n2");
    write_for(3);
    stuck[2] = true;
    write_for(3);
    received_lsn = pg.flush_lsn;
    connect_as(3, "n2");
    stays(LONG_S, "");
    pg.senders[0].write_lsn = pg.senders[0].flush_lsn = received_lsn;
    stays(LONG_S, "");
}

static void test_a_member_that_does_not_stream_from_here(void **state)
{
    const struct member_status denials[] = {
        {.state = PG_STOPPED, .data_known = true},
        {.state = PG_RUNNING, .data_known = true},
        {.state = PG_RUNNING, .data_known = true, .streaming = true, .streams_from = "n3"},
    };

    for (size_t i = 0; i < sizeof(denials) / sizeof(denials[0]); i++) {
        healthy(state);
        standby = denials[i];
        connect_as(9, "n2");
        stays(SENDER_CLAIM_MS / 1000, "");
        write_for(4);
        expect("{\"n2\":\"10.0.0.9\"}");
        disconnect(9);
        stays(1, "");
    }
}

static void test_the_primarys_own_name(void **state)
{
    (void)state;
    connect_as(9, "n1");
    write_for(LONG_S);
    expect("{\"n1\":\"10.0.0.9\"}");
    pg.recovery = true;
    stays(LONG_S, "");
}

static void test_a_member_that_cannot_tell(void **state)
{
    const struct member_status unsure[] = {
        {.state = PG_STOPPED},
        {.state = PG_STARTING, .data_known = true},
        {.state = PG_CREATING_REPLICA, .data_known = true},
        {.state = PG_RUNNING, .data_known = true, .query_error = "no answer"},
        /* One of 0.5.0, or one whose PostgreSQL has not moved to its new upstream. */
        {.state = PG_RUNNING, .data_known = true, .streaming = true, .upstream = "n3"},
    };

    for (size_t i = 0; i < sizeof(unsure) / sizeof(unsure[0]); i++) {
        healthy(state);
        standby = unsure[i];
        connect_as(2, "n2");
        stays(LONG_S, "");
    }
}

static void test_a_late_status_is_no_denial(void **state)
{
    (void)state;
    connect_as(2, "n2");
    for (unsigned i = 0; i < 3; i++) {
        standby.streaming = false;
        stays(SENDER_CLAIM_MS / 1000, "");
        standby.streaming = true;
        stays(1, "");
    }
}

static void test_a_member_that_is_down(void **state)
{
    (void)state;
    members[1].status = NULL;
    connect_as(2, "n2");
    stays(LONG_S, ""); /* its PostgreSQL may run without the agent */
    connect_as(9, "n2");
    write_for(3);
    expect("{\"n2\":\"10.0.0.2 or 10.0.0.9\"}");
}

static void test_the_loss_of_the_member_ends_no_report(void **state)
{
    (void)state;
    connect_as(2, "n2");
    connect_as(9, "n2");
    write_for(LONG_S);
    disconnect(2);
    stays(2, "{\"n2\":\"10.0.0.9\"}"); /* its last status is still current */
    members[1].status = NULL;
    stays(LONG_S, "{\"n2\":\"10.0.0.9\"}");
}

static void test_a_client_that_has_left_counts_until_a_member_catches_up(void **state)
{
    struct member_status stopped = {.state = PG_STOPPED, .data_known = true};
    const char *report = "{\"n2\":\"10.0.0.9\"}";

    (void)state;
    pg.sync_names_set = true;
    members[1].status = &stopped;
    connect_as(3, "n3");
    snprintf(pg.senders[0].sync_state, sizeof(pg.senders[0].sync_state), "quorum");
    stuck[3] = true;
    connect_as(9, "n2");
    write_for(LONG_S);
    expect(report);
    pg.run = PG_RUN_STARTING; /* a backend has crashed */
    disconnect(9);
    stays(2, report);
    pg.run = PG_RUN_UP;
    stays(LONG_S, report);
    stuck[3] = false;
    stays(1, "");
}

static void test_members_that_differ_in_case(void **state)
{
    (void)state;
    members[2].name = "N2";
    connect_as(2, "n2");
    connect_as(3, "N2");
    stays(LONG_S, "");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_two_senders_of_one_name, healthy),
        cmocka_unit_test_setup(test_a_client_that_has_left_counts_until_a_member_catches_up, healthy),
        cmocka_unit_test_setup(test_abandoned_connections_are_not_foreign, healthy),
        cmocka_unit_test_setup(test_a_late_confirmation_proves_nothing, healthy),
        cmocka_unit_test_setup(test_a_member_that_does_not_stream_from_here, healthy),
        cmocka_unit_test_setup(test_the_primarys_own_name, healthy),
        cmocka_unit_test_setup(test_a_member_that_cannot_tell, healthy),
        cmocka_unit_test_setup(test_a_late_status_is_no_denial, healthy),
        cmocka_unit_test_setup(test_a_member_that_is_down, healthy),
        cmocka_unit_test_setup(test_the_loss_of_the_member_ends_no_report, healthy),
        cmocka_unit_test_setup(test_members_that_differ_in_case, healthy),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
