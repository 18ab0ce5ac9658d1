/* Which standby stalls the consumers of failover slots, which consumers have stopped, and the findings. */

#include "judge_scene.h"
#include "pgquorum/agent/slots.h"
#include "pgquorum/agent/slots_laggard.h"
#include "pgquorum/agent/slots_stopped.h"
#include "pgquorum/base/json.h"

#include <stdio.h>
#include <string.h>

enum { WAL_END = 9000 };

static void add_standby(struct judge_scene *t, const char *name, uint64_t lsn, const char *sync_state)
{
    struct pg_facts *pg = &t->scene.pg;
    struct pg_sender *sender = &pg->senders[pg->senders_nr++];
    struct pg_slot *slot = &pg->slots[pg->slots_nr++];

    *sender = (struct pg_sender){.pid = (int)pg->senders_nr, .flush_lsn = lsn};
    *slot = (struct pg_slot){.active = true, .active_pid = sender->pid, .restart_lsn = lsn};
    snprintf(sender->application_name, sizeof(sender->application_name), "%s", name);
    snprintf(sender->sync_state, sizeof(sender->sync_state), "%s", sync_state);
    snprintf(slot->name, sizeof(slot->name), "%s", name);
    pg->flush_lsn = WAL_END;
}

static void expect_laggard(struct judge_scene *t, const char *list, const char *slot, uint64_t lsn, uint64_t others_lsn)
{
    struct laggard laggard;

    snprintf(t->scene.pg.awaited_slots, sizeof(t->scene.pg.awaited_slots), "%s", list);
    assert_true(slots_laggard(&t->f.view, &laggard));
    assert_string_equal(laggard.slot, slot);
    assert_int_equal(laggard.lsn, lsn);
    assert_int_equal(laggard.others_lsn, others_lsn);
}

/* So a batch job, in which all standbys are behind, is no stall. */
static void the_slowest_is_compared_with_the_fastest(void **state)
{
    struct judge_scene *t = *state;
    struct laggard laggard;

    add_standby(t, "n1", 5000, "async");
    add_standby(t, "n2", 2000, "async");
    add_standby(t, "archiver", WAL_END, "async");
    assert_false(slots_laggard(&t->f.view, &laggard));
    expect_laggard(t, "n1,n2", "n2", 2000, 5000);
    expect_laggard(t, "\"n1\", " SLOT_BARRIER, "n1", 5000, 2000);
    expect_laggard(t, "n1, gone", "gone", 0, 5000);
}

static void the_only_standby_counts_unless_commits_wait_too(void **state)
{
    struct judge_scene *t = *state;

    add_standby(t, "n1", 2000, "async");
    expect_laggard(t, "n1", "n1", 2000, WAL_END);
    t->scene.pg.sync_names_set = true;
    expect_laggard(t, "n1", "n1", 2000, 0);
    strcpy(t->scene.pg.senders[0].sync_state, "quorum");
    expect_laggard(t, "n1", "n1", 2000, 2000);
}

static void finding(void **state)
{
    struct judge_scene *t = *state;
    struct pg_slot *consumer = &t->scene.pg.slots[t->scene.pg.slots_nr++];

    *consumer = (struct pg_slot){.name = "cdc", .logical = true, .active = true, .failover = true};
    t->f.laggard = (struct laggard){.slot = "n2", .streams = true};
    t->f.laggard_s = 9;
    expect_none(t, "slot_consumer_stalled");
    t->f.laggard_s = 44;
    lasts(t, 5);
    expect(t, "slot_consumer_stalled", "n2", FINDING_RISK, "slot cdc waits for n2, which is 44 s behind");

    t->f.laggard = (struct laggard){.slot = "other"};
    lasts(t, AWAITED_MS / 1000);
    expect(t, "slot_consumer_stalled", "n3", FINDING_NOTE, "the standby of slot other, which does not stream");
    lasts(t, 5);
    expect(t, "slot_consumer_stalled", "n3", FINDING_RISK, "does not stream");

    consumer->failover = false;
    expect_none(t, "slot_consumer_stalled");
    consumer->failover = true;
    consumer->active = false;
    expect_none(t, "slot_consumer_stalled");
}

/* Returns the seconds for which the consumer then counts as stopped. Each of its connections lasts `session_s`. */
static uint64_t stands(struct judge_scene *t, struct stopped_watch *w, unsigned seconds, unsigned session_s)
{
    struct pg_facts *pg = &t->scene.pg;

    for (unsigned i = 0; i < seconds; i++) {
        pg->query_ms += 1000;
        pg->slots[0].active_pid = session_s != 0 ? (int)(pg->query_ms / 1000 / session_s) + 1 : 0;
        pg->slots[0].active = session_s != 0;
        stopped_see(w, pg);
    }
    return stopped_for_ms(w, "cdc") / 1000;
}

static void a_consumer_that_stands_still_is_a_risk(void **state)
{
    static struct stopped_watch w;
    struct judge_scene *t = *state;
    struct pg_facts *pg = &t->scene.pg;
    json_auto_t *nightly = json_pack("{s:{s:s}}", "cdc", "alarm_after", "25h");

    t->f.stopped = &w;
    t->f.view.lock.ours = true;
    pg->run = PG_RUN_UP;
    pg->recovery = false;
    pg->slots_nr = 1;
    pg->slots[0] = (struct pg_slot){.name = "cdc", .logical = true, .confirmed_lsn = WAL_END};
    pg->flush_lsn = WAL_END;
    assert_int_equal(stands(t, &w, 200, 0), 0);
    pg->flush_lsn++;
    assert_true(stands(t, &w, 400, 40) < 40);
    pg->slots[0].confirmed_lsn--;
    assert_int_equal(stands(t, &w, 180, 5), 179);
    expect_none(t, "slot_consumer_stopped");
    stands(t, &w, 1, 0);
    lasts(t, 5);
    expect(t, "slot_consumer_stopped", t->f.view.name, FINDING_RISK, "slot cdc has confirmed nothing for 3 minutes");

    t->scene.dynconf.slots = nightly;
    expect_none(t, "slot_consumer_stopped");
    t->scene.dynconf.slots = NULL;
    pg->recovery = true;
    assert_int_equal(stands(t, &w, 1, 0), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        JUDGE_TEST(the_slowest_is_compared_with_the_fastest),
        JUDGE_TEST(the_only_standby_counts_unless_commits_wait_too),
        JUDGE_TEST(finding),
        JUDGE_TEST(a_consumer_that_stands_still_is_a_risk),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
