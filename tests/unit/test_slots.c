/* The policy for replication slots, clause by clause (docs/reference/slots.md). */

#include "pgquorum/raft/recovery.h"
#include "pgquorum/agent/slots.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { MB = 1 << 20, GENERATION = 40 };

/* A member n1 with one declared slot of each kind, and another member n2. */
struct rig {
    struct pg_facts pg;
    struct slot_want wanted[3];
    struct slots_view view;
    struct slots_memory memory;
    struct slots_plan plan;
    struct member_status primary;
    struct slot_status theirs[3];
    struct state_slot recorded[2];
    struct state_status status;
};

static struct rig *rig(bool holder)
{
    struct rig *r = calloc(1, sizeof(*r));

    assert_non_null(r);
    r->wanted[0] = (struct slot_want){.name = "n2"};
    r->wanted[1] = (struct slot_want){.name = "wal", .declared = true};
    r->wanted[2] = (struct slot_want){
        .name = "cdc", .declared = true, .logical = true, .database = "postgres", .plugin = "pgoutput"};
    r->theirs[0] = (struct slot_status){.name = "n1", .restart_lsn = 900 * MB, .catalog_xmin = 700};
    r->theirs[1] = (struct slot_status){.name = "wal", .restart_lsn = 500 * MB, .generation = GENERATION};
    r->theirs[2] = (struct slot_status){.name = "cdc",
                                        .logical = true,
                                        .restart_lsn = 780 * MB,
                                        .confirmed_lsn = 800 * MB,
                                        .catalog_xmin = 710,
                                        .generation = GENERATION};
    r->primary.slots = r->theirs;
    r->primary.slots_nr = 3;
    r->recorded[0] = (struct state_slot){.name = "cdc",
                                         .generation = GENERATION,
                                         .lsn = 700 * MB,
                                         .declaration = {.database = "postgres", .plugin = "pgoutput"}};
    r->recorded[1] = (struct state_slot){.name = "wal", .generation = GENERATION};
    r->pg.recovery = !holder;
    r->pg.replayed_lsn = 1000 * MB;
    r->view = (struct slots_view){.pg = &r->pg,
                                  .status = &r->status,
                                  .holder = holder,
                                  .epoch = 3,
                                  .self = "n1",
                                  .logical = true,
                                  .wanted = r->wanted,
                                  .wanted_nr = 3,
                                  .primary = holder ? NULL : &r->primary,
                                  .recorded = r->recorded,
                                  .recorded_nr = 2,
                                  .next_generation = 99};
    return r;
}

/* The slots that the server has, as a healthy member would. */
static struct pg_slot *have(struct rig *r, const char *name)
{
    struct pg_slot *slot = &r->pg.slots[r->pg.slots_nr++];

    *slot = (struct pg_slot){.restart_lsn = 500 * MB, .generation = GENERATION, .wal = SLOT_WAL_RESERVED};
    strcpy(slot->name, name);
    if (strcmp(name, "n2") == 0) {
        slot->generation = SLOT_MEMBER;
        slot->restart_lsn = 995 * MB;
    }
    if (strcmp(name, "cdc") == 0) {
        slot->logical = true;
        strcpy(slot->database, "postgres");
        strcpy(slot->plugin, "pgoutput");
        slot->restart_lsn = 780 * MB;
        slot->confirmed_lsn = 800 * MB;
        slot->catalog_xmin = 710;
    }
    return slot;
}

/* All that are wanted. */
static struct pg_slot *have_all(struct rig *r)
{
    have(r, "n2");
    have(r, "wal");
    return have(r, "cdc");
}

static void plan(struct rig *r)
{
    slots_plan(&r->view, &r->memory, &r->plan);
}

static const struct slot_step *find_step(const struct rig *r, enum slot_action action, const char *name)
{
    for (unsigned i = 0; i < r->plan.steps_nr; i++) {
        if (r->plan.steps[i].action == action && strcmp(r->plan.steps[i].name, name) == 0)
            return &r->plan.steps[i];
    }
    return NULL;
}

static enum slot_condition condition(const struct rig *r, const char *name)
{
    for (unsigned i = 0; i < r->plan.slots_nr; i++) {
        if (strcmp(r->plan.slots[i].name, name) == 0)
            return r->plan.slots[i].condition;
    }
    fail_msg("%s is not told", name);
    return SLOT_CONDITIONS;
}

/* S241 */
static bool records_loss(const struct rig *r)
{
    return r->plan.record && strcmp(r->plan.slot.name, "cdc") == 0 && r->plan.slot.generation > GENERATION &&
           r->plan.slot.lsn == 0 && find_step(r, SLOT_CREATE, "cdc") == NULL;
}

/* A copy is ready as soon as it has its note, not before: a promotion would drop it. */
static void plan_noted(struct rig *r, struct pg_slot *cdc)
{
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, GENERATION);
    cdc->generation = GENERATION;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
}

/* 1: what is missing is made; a healthy cluster has nothing to do. */
static void test_present(void **state)
{
    struct rig *r = rig(true);

    (void)state;
    r->view.recorded_nr = 0;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 3);
    assert_non_null(find_step(r, SLOT_CREATE, "n2"));
    assert_string_equal(find_step(r, SLOT_CREATE, "cdc")->plugin, "pgoutput");
    assert_int_equal(condition(r, "wal"), SLOT_ABSENT);
    have(r, "n2")->generation = 0;
    have(r, "wal")->generation = 0;
    have(r, "cdc")->generation = 0;
    plan(r);
    assert_int_equal(find_step(r, SLOT_NOTE, "n2")->generation, SLOT_MEMBER);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 99);
    r->pg.slots[0].generation = SLOT_MEMBER;
    r->pg.slots[1].generation = r->pg.slots[2].generation = GENERATION;
    r->view.recorded_nr = 2;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    assert_false(r->plan.record);
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
    free(r);
}

/* S19: a crashed primary names the timeline of its last checkpoint, which may be from before its promotion. */
static void test_timeline_of_a_crashed_primary(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc = have(r, "cdc");

    (void)state;
    r->pg.timeline = r->primary.timeline = cdc->timeline = 1;
    r->view.timeline_top = 2;
    r->theirs[2].confirmed_lsn = 810 * MB;
    r->primary.state = PG_CRASHED;
    plan(r);
    assert_null(find_step(r, SLOT_ADVANCE, "cdc"));
    r->primary.state = PG_RUNNING;
    plan(r);
    assert_non_null(find_step(r, SLOT_ADVANCE, "cdc"));
    free(r);
}

/* 2: copies follow the consumer, and never pass it or what is replayed here. */
static void test_never_ahead(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *wal, *cdc;

    (void)state;
    have(r, "n2");
    wal = have(r, "wal");
    cdc = have(r, "cdc");
    r->theirs[1].restart_lsn = 600 * MB;
    r->theirs[2].confirmed_lsn = 810 * MB;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 2);
    assert_true(find_step(r, SLOT_ADVANCE, "wal")->lsn == 600 * MB);
    assert_true(find_step(r, SLOT_ADVANCE, "cdc")->lsn == 810 * MB);
    assert_string_equal(find_step(r, SLOT_ADVANCE, "cdc")->database, "postgres");
    r->pg.replayed_lsn = 805 * MB;
    plan(r);
    assert_true(find_step(r, SLOT_ADVANCE, "cdc")->lsn == 805 * MB);
    r->primary.timeline++; /* what is here may be another history */
    plan(r);
    assert_null(find_step(r, SLOT_ADVANCE, "cdc"));
    r->primary.timeline--;
    wal->restart_lsn = 600 * MB;
    cdc->confirmed_lsn = 810 * MB;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    /* A physical slot made here after its consumer had stopped begins too late. */
    wal->restart_lsn = 700 * MB;
    wal->generation = 0;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    assert_int_equal(condition(r, "wal"), SLOT_AHEAD);
    free(r);
}

/* 2: a former primary's own slot, ahead of where its consumer goes on now, is not served until that has passed it. */
static void test_former_primary_ahead(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc;

    (void)state;
    cdc = have_all(r);
    cdc->confirmed_lsn = 805 * MB;
    plan(r);
    assert_null(find_step(r, SLOT_NOTE, "cdc")); /* nobody has read the changes between again */
    r->theirs[2].active = true;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_AHEAD);
    assert_non_null(find_step(r, SLOT_NOTE, "cdc"));
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 0);
    cdc->generation = 0;
    r->theirs[2].active = false;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_AHEAD);
    r->theirs[2].confirmed_lsn = 805 * MB;
    r->theirs[0].catalog_xmin = 710;
    plan_noted(r, cdc);
    free(r);
}

/* Whatever the positions: no step moves a slot beyond what its consumer has confirmed or beyond the replay. */
static void test_walk_never_ahead(void **state)
{
    static const uint64_t at[] = {0, 400 * MB, 800 * MB, 801 * MB, 2000 * MB};
    struct rig *r = rig(false);
    struct pg_slot *cdc = have(r, "cdc"), *wal = have(r, "wal");

    (void)state;
    for (unsigned i = 0; i < 5 * 5 * 5 * 2; i++) {
        uint64_t theirs = at[i % 5], ours = at[i / 5 % 5];

        r->pg.replayed_lsn = at[i / 25 % 5];
        r->theirs[1].restart_lsn = r->theirs[2].confirmed_lsn = theirs;
        wal->restart_lsn = cdc->confirmed_lsn = ours;
        r->memory.epoch = i; /* proven, and not */
        plan(r);
        for (unsigned k = 0; k < r->plan.steps_nr; k++) {
            const struct slot_step *step = &r->plan.steps[k];

            if (step->action != SLOT_ADVANCE)
                continue;
            assert_true(step->lsn <= theirs);
            assert_true(step->lsn <= r->pg.replayed_lsn);
            assert_true(step->lsn >= ours);
        }
    }
    free(r);
}

/* 3: a slot that was made anew gets a new generation, and is recorded with what was lost. */
static void test_generations(void **state)
{
    struct rig *r = rig(true);
    struct pg_slot *cdc;

    (void)state;
    cdc = have_all(r);
    plan(r);
    assert_false(r->plan.record);
    cdc->generation = 0; /* dropped and made anew by somebody */
    cdc->confirmed_lsn = 950 * MB;
    plan(r);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 99);
    cdc->generation = 99;
    plan(r);
    assert_true(r->plan.record);
    assert_string_equal(r->plan.slot.name, "cdc");
    assert_int_equal(r->plan.slot.generation, 99);
    assert_true(r->plan.slot.lost_lsn == 800 * MB);
    assert_true(r->plan.slot.lsn == 950 * MB);
    assert_non_null(strstr(r->plan.slot.reason, "was dropped"));
    cdc->generation = 0; /* once more, before the log has got a new entry */
    plan(r);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 100);
    plan(r);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 100);
    cdc->generation = 99;
    r->recorded[0].generation = 99;
    plan(r);
    assert_false(r->plan.record);
    /* Declared no more: dropped, then forgotten. */
    r->view.wanted_nr = 2;
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "cdc"));
    r->pg.slots_nr = 2;
    plan(r);
    assert_true(r->plan.record);
    assert_int_equal(r->plan.slot.generation, 0);
    free(r);
}

/* 4: ready only when the primary keeps the catalogs' rows for the copy, and the copy needs none that went. */
static void test_decodable(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc;

    (void)state;
    cdc = have_all(r);
    cdc->generation = 0;
    cdc->catalog_xmin = 705;
    r->theirs[0].catalog_xmin = 0; /* no feedback yet */
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    assert_true(find_step(r, SLOT_ADVANCE, "cdc")->lsn == 800 * MB); /* looked at once more */
    r->theirs[0].catalog_xmin = 706; /* kept for a younger one */
    plan(r);
    assert_int_equal(r->memory.proofs[0].xmin, 0);
    r->theirs[0].catalog_xmin = 705;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN); /* the primary's own may have let go of 705..709 */
    r->theirs[2].catalog_xmin = 720;                       /* it moves on; what it kept at that moment counts */
    cdc->catalog_xmin = 710;
    r->pg.replayed_lsn = cdc->confirmed_lsn - CONFIRMED_EXCESS - 1; /* copied from further ahead than what has come here */
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    assert_null(find_step(r, SLOT_NOTE, "cdc"));
    r->pg.replayed_lsn = 990 * MB;
    r->primary.timeline++;
    plan(r);
    assert_null(find_step(r, SLOT_NOTE, "cdc"));
    r->primary.timeline--;
    plan_noted(r, cdc);
    r->view.epoch++; /* another primary: to be seen again */
    r->theirs[0].catalog_xmin = 0;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    r->theirs[0].catalog_xmin = cdc->catalog_xmin = 720;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
    assert_false(r->plan.uncovered);
    /* The primary's was made anew, and the copy of it needs older rows than the one before: not covered, and the server
     * there never goes back to them but from nothing. */
    cdc->generation = 0;
    r->theirs[2].catalog_xmin = cdc->catalog_xmin = 719;
    plan(r);
    assert_false(r->plan.uncovered); /* nobody listens */
    r->theirs[0].active = true;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    assert_null(find_step(r, SLOT_NOTE, "cdc"));
    assert_true(r->plan.uncovered);
    r->theirs[0].catalog_xmin = 0;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    assert_false(r->plan.uncovered);
    r->theirs[0].catalog_xmin = 719;
    plan_noted(r, cdc);
    r->view.logical = false;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_NOT_LOGICAL);
    free(r);
}

/* 4: a cascading standby's copy is covered by the slot on its upstream, and that one's on the primary. */
static void test_cascading(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc = have_all(r);
    struct slot_status on_upstream = {.name = "n1", .active = true, .catalog_xmin = 710};
    struct member_status upstream = {.slots = &on_upstream, .slots_nr = 1};

    (void)state;
    strcpy(r->theirs[0].name, "n3"); /* the upstream's slot on the primary; there is none for us */
    r->theirs[0].catalog_xmin = 711;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    r->view.upstream = &upstream;
    r->view.upstream_slot = "n3";
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN); /* the primary does not keep 710 for it */
    assert_false(r->plan.uncovered);
    r->theirs[0].catalog_xmin = 710;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
    on_upstream.catalog_xmin = 711;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    assert_true(r->plan.uncovered);
    assert_int_equal(cdc->generation, GENERATION);
    free(r);
}

/* 4: the primary had no slot for a moment, and the one it made has inherited the catalog_xmin of our feedback. */
static void test_made_anew_with_old_xmin(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc = have_all(r);

    (void)state;
    r->pg.timeline = 2;
    cdc->generation = 0;
    r->pg.replayed_lsn = cdc->confirmed_lsn = 790 * MB;
    plan(r);
    assert_null(find_step(r, SLOT_NOTE, "cdc"));
    r->pg.replayed_lsn = 1000 * MB;
    plan(r);
    assert_null(find_step(r, SLOT_NOTE, "cdc"));
    cdc->confirmed_lsn = find_step(r, SLOT_ADVANCE, "cdc")->lsn;
    r->theirs[2].confirmed_lsn += MB; /* it need not keep up with a busy consumer */
    plan_noted(r, cdc);
    free(r);
}

/* 4: ready under one primary, and not proven under the next. It loses its note, and with that its place after a failover,
 * once rows that it needs may be gone: that primary's own slot does not need them any more, or nobody was here to see. */
static void test_doubted(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc = have_all(r);

    (void)state;
    r->pg.timeline = cdc->timeline = 2;
    plan(r);
    r->view.epoch++;
    r->pg.timeline = 3;
    r->theirs[0].catalog_xmin = 0; /* no feedback yet */
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    assert_null(find_step(r, SLOT_NOTE, "cdc")); /* what it needs the primary's own slot needs, too */
    r->theirs[2].catalog_xmin = 711;
    plan(r);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 0);
    r->view.primary = NULL; /* it dies now */
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 0);
    r->view.primary = &r->primary;
    r->theirs[0].catalog_xmin = cdc->catalog_xmin = 711;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, GENERATION);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->timeline, 3);

    /* The agent was away, and so is the primary. */
    r->view.primary = NULL;
    memset(&r->memory, 0, sizeof(r->memory));
    cdc->timeline = 3;
    plan(r);
    assert_null(find_step(r, SLOT_NOTE, "cdc"));
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
    memset(&r->memory, 0, sizeof(r->memory));
    r->pg.timeline = 4;
    plan(r);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 0);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);

    /* The agent stood still while two others were primary one after the other; what it reads first is of the former one. */
    r->view.primary = &r->primary;
    r->primary.timeline = r->pg.timeline = 4;
    r->theirs[0].catalog_xmin = cdc->catalog_xmin;
    cdc->timeline = 0;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
    cdc->timeline = 4;
    r->pg.timeline = 5;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 0);
    r->view.epoch++;
    r->view.primary = NULL; /* and then nobody */
    plan(r);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 0);
    free(r);
}

/* 4: the next primary dies so soon that its WAL is first seen here when the lock is another's. What it said of itself
 * counts. */
static void test_second_failover(void **state)
{
    for (uint32_t needed = 710; needed <= 711; needed++) {
        struct rig *r = rig(false);
        struct pg_slot *cdc = have_all(r);

        (void)state;
        r->pg.timeline = r->primary.timeline = cdc->timeline = 2;
        plan(r);
        assert_int_equal(condition(r, "cdc"), SLOT_READY);
        r->view.epoch += 2;
        r->view.primary = NULL;
        r->view.former = &r->primary;
        r->pg.timeline = r->primary.timeline = 3;
        r->theirs[2].catalog_xmin = needed;
        plan(r);
        if (needed == cdc->catalog_xmin) {
            assert_int_equal(condition(r, "cdc"), SLOT_READY);
            assert_null(find_step(r, SLOT_NOTE, "cdc"));
        } else {
            assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
            assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 0);
        }
        free(r);
    }
}

static void test_second_failover_without_sql(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc = have_all(r);

    (void)state;
    r->pg.timeline = r->primary.timeline = cdc->timeline = 2;
    plan(r);
    r->view.epoch += 2;
    r->view.primary = NULL;
    r->view.former = &r->primary;
    r->pg.timeline = r->primary.timeline = 3;
    r->theirs[2].catalog_xmin = cdc->catalog_xmin;
    strcpy(r->primary.query_error, "too many connections"); /* so that is from before its promotion */
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
    free(r);
}

/* 4: the primary has dropped the slot of a member that was removed, and with it the rows that its copies need. */
static void test_joined_again(void **state)
{
    (void)state;
    for (int newcomer = 0; newcomer <= 1; newcomer++) {
        struct rig *r = rig(false);

        have_all(r);
        r->view.newcomer = newcomer;
        r->view.primary = NULL;
        plan(r);
        assert_int_equal(condition(r, "cdc"), newcomer ? SLOT_UNPROVEN : SLOT_READY);
        r->view.primary = &r->primary;
        plan(r);
        assert_int_equal(condition(r, "cdc"), SLOT_READY);
        free(r);
    }
}

/* 1 and 4: a missing copy comes with a restart, where that helps. */
static void test_copy(void **state)
{
    struct rig *r = rig(false);

    (void)state;
    have(r, "n2");
    have(r, "wal");
    r->pg.checkpoint.redo_lsn = 780 * MB + SLOT_WAL_FETCH + 1;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_WAL_MISSING);
    assert_false(r->plan.restart);
    r->pg.checkpoint.redo_lsn--;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_TURN);
    assert_true(r->plan.restart);
    assert_int_equal(r->plan.restart_generation, GENERATION);
    r->theirs[2].generation = 0; /* the primary has just made it */
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_ABSENT);
    r->view.primary = NULL;
    plan(r);
    assert_false(r->plan.restart);
    assert_int_equal(r->plan.steps_nr, 0);
    free(r);
}

/* 1: PostgreSQL shows a logical slot while it waits for the transactions that were open: that has no position, and nothing
 * to copy. It gets its generation when it is there. */
static void test_being_made(void **state)
{
    struct rig *r = rig(true);
    struct pg_slot *cdc;

    (void)state;
    cdc = have_all(r);
    r->view.recorded_nr = 0;
    cdc->generation = cdc->confirmed_lsn = 0;
    cdc->active = true;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_MAKING);
    assert_null(find_step(r, SLOT_NOTE, "cdc"));
    assert_null(find_step(r, SLOT_CREATE, "cdc"));
    cdc->confirmed_lsn = 800 * MB;
    cdc->active = false;
    plan(r);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 99);
    free(r);

    r = rig(false);
    have(r, "n2");
    have(r, "wal");
    r->theirs[2].confirmed_lsn = 0; /* as a primary of an earlier version tells it */
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_ABSENT);
    assert_false(r->plan.restart);
    free(r);
}

/* 2, 4: a copy that was not ready at the promotion is not served, and the slot is lost. */
static void test_promoted_unready(void **state)
{
    struct rig *r = rig(false);

    (void)state;
    have_all(r)->generation = 0;
    r->theirs[0].catalog_xmin = 0;
    plan(r);
    r->view.holder = true;
    r->pg.recovery = false;
    r->view.primary = NULL;
    r->view.epoch++;
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "cdc"));
    assert_null(find_step(r, SLOT_NOTE, "cdc"));
    r->pg.slots_nr = 2;
    plan(r);
    assert_true(records_loss(r));
    assert_non_null(strstr(r->plan.slot.reason, "not ready"));
    /* One of an earlier generation neither. */
    have(r, "cdc")->generation = 99;
    r->recorded[0].generation = 100;
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "cdc"));
    free(r);
}

/* Promoted without SQL: a copy is served only if it was verified on the standby's last timeline. */
static void test_promoted_unseen(void **state)
{
    enum { VERIFIED, NOT_READY, OLD_TIMELINE, MEMBER_SLOT_DROPPED, CASES };

    (void)state;
    for (unsigned i = 0; i < CASES; i++) {
        struct rig *r = rig(false);
        struct pg_slot *copy = have_all(r);

        r->pg.timeline = 5;
        copy->timeline = i == OLD_TIMELINE ? 4 : 5;
        if (i == NOT_READY)
            copy->generation = 0;
        r->view.dropped = i == MEMBER_SLOT_DROPPED;
        slots_unseen(&r->view, &r->memory);
        r->view.holder = true;
        r->pg.recovery = false;
        r->pg.timeline++;
        r->view.primary = NULL;
        plan(r);
        assert_int_equal(find_step(r, SLOT_DROP, "cdc") != NULL, i != VERIFIED);
        free(r);
    }
}

/* 3: it went right after its generation was recorded, before its position was looked at: where it began is told. */
static void test_gone_at_once(void **state)
{
    struct rig *r = rig(true);

    (void)state;
    r->recorded[0].lsn = 700 * MB;
    have_all(r)->generation = 99;
    plan(r);
    assert_true(r->plan.record);
    assert_true(r->plan.slot.lost_lsn == 700 * MB);
    free(r);
}

/* 3: the successor had no copy at all: the gap is told with its reason and with what the consumer had confirmed. */
static void test_promoted_without_copy(void **state)
{
    struct rig *r = rig(false);

    (void)state;
    have(r, "n2");
    have(r, "wal");
    plan(r);
    r->view.holder = true;
    r->pg.recovery = false;
    r->view.primary = NULL;
    r->view.epoch++;
    r->pg.timeline++;
    plan(r);
    assert_true(records_loss(r));
    assert_non_null(strstr(r->plan.slot.reason, "no usable copy"));
    assert_true(r->plan.slot.lost_lsn == 800 * MB);
    free(r);
}

/* Between two primaries nobody says what a member needs. Its slot moves only if the WAL goes on without a word. */
static void test_a_handover_moves_no_member_slot(void **state)
{
    struct rig *r = rig(false);

    (void)state;
    have(r, "n2")->restart_lsn = 500 * MB;
    r->view.primary = NULL;
    plan(r);
    assert_null(find_step(r, SLOT_ADVANCE, "n2"));
    r->pg.replayed_lsn += 64 * MB;
    plan(r);
    assert_true(find_step(r, SLOT_ADVANCE, "n2")->lsn == 1000 * MB);
    free(r);
}

/* A former primary's slot has an xmin, but a new slot would not keep the WAL that its member has missed. */
static void test_xmin_stays_while_its_member_is_behind(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *n2 = have(r, "n2");

    (void)state;
    n2->has_xmin = true;
    r->pg.checkpoint.redo_lsn = 999 * MB;
    r->theirs[0] = (struct slot_status){.name = "n2", .restart_lsn = n2->restart_lsn};
    plan(r);
    assert_null(find_step(r, SLOT_DROP, "n2"));
    r->view.primary = NULL;
    plan(r);
    assert_null(find_step(r, SLOT_DROP, "n2"));
    r->view.primary = &r->primary;
    n2->catalog_xmin = 700;
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "n2"));
    n2->catalog_xmin = 0;
    r->theirs[0].restart_lsn = 999 * MB;
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "n2"));
    free(r);
}

/* 8: nothing is left on a standby that blocks somebody; `ignore_slots`, pause and clients are respected. */
static void test_hygiene(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *other, *n2;

    (void)state;
    n2 = have(r, "n2");
    have(r, "wal");
    have(r, "cdc");
    plan(r);
    n2->has_xmin = true; /* from when this member was the primary */
    other = have(r, "by_hand");
    other->generation = 0;
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "n2"));
    assert_non_null(find_step(r, SLOT_DROP, "by_hand"));
    assert_int_equal(condition(r, "by_hand"), SLOT_FOREIGN);
    n2->has_xmin = false;
    other->active = true;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    other->active = false;
    r->view.paused = true;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    r->view.paused = false;
    r->view.ignore = json_pack("[{s:s}]", "name", "by_hand");
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    json_decref((json_t *)r->view.ignore);
    r->view.ignore = NULL;
    r->theirs[2].generation = 41; /* the primary's was made anew */
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "cdc"));
    /* On the primary a slot made by hand is its owner's business. */
    r->view.holder = true;
    r->pg.recovery = false;
    plan(r);
    assert_null(find_step(r, SLOT_DROP, "by_hand"));
    assert_string_equal(r->plan.undeclared, "by_hand"); /* who does not need it any more is told */
    other->active = true;
    plan(r);
    assert_string_equal(r->plan.undeclared, "");
    free(r);
}

/* Declared for the other kind of cluster, which this one was until now. */
static void test_elsewhere(void **state)
{
    struct rig *r = rig(true);

    (void)state;
    have_all(r);
    have(r, "standby_only")->generation = 0;
    r->view.wanted_nr = 2;
    r->view.elsewhere = json_pack("{s:{}, s:{}}", "cdc", "standby_only");
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "cdc"));
    assert_non_null(find_step(r, SLOT_DROP, "standby_only"));
    r->pg.slots_nr = 2;
    plan(r);
    assert_false(r->plan.record); /* 3: when it comes back, that is told */
    json_decref((json_t *)r->view.elsewhere);
    r->view.elsewhere = NULL;
    plan(r);
    assert_true(r->plan.record);
    assert_string_equal(r->plan.slot.name, "cdc");
    free(r);
}

/* All slots may be in use: what goes makes room for what comes. */
static void test_drops_first(void **state)
{
    struct rig *r = rig(true);

    (void)state;
    have(r, "n2");
    have(r, "wal");
    have(r, "old"); /* declared before, by its note */
    r->view.recorded_nr = 0;
    plan(r);
    assert_int_equal(r->plan.steps[0].action, SLOT_DROP);
    assert_string_equal(r->plan.steps[0].name, "old");
    assert_int_equal(r->plan.steps[1].action, SLOT_CREATE);
    assert_string_equal(r->plan.steps[1].plugin, "pgoutput");
    assert_int_equal(r->plan.steps_nr, 2);
    free(r);
}

/* 3: a slot that somebody made, and a slip in its declaration: what it keeps for its consumer is not thrown away. */
static void test_mismatch(void **state)
{
    struct rig *r = rig(true);
    struct pg_slot *cdc = have_all(r);

    (void)state;
    r->view.recorded_nr = 0;
    cdc->generation = 0;
    strcpy(cdc->plugin, "test_decoding");
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_MISMATCH);
    assert_null(find_step(r, SLOT_DROP, "cdc"));
    assert_null(find_step(r, SLOT_NOTE, "cdc"));
    strcpy(cdc->plugin, "pgoutput");
    plan(r);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, 99);
    /* Nor is a consumer's slot whose name a new member needs. */
    cdc->generation = 99;
    r->wanted[2] = (struct slot_want){.name = "cdc"};
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_MISMATCH);
    assert_null(find_step(r, SLOT_DROP, "cdc"));
    free(r);
}

/* 10: a logical slot that has lost its WAL is recorded as lost, and stays so that its consumer gets an error. */
static void test_lost(void **state)
{
    struct rig *r = rig(true);
    struct pg_slot *cdc;

    (void)state;
    cdc = have_all(r);
    cdc->wal = SLOT_WAL_LOST;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_LOST);
    assert_true(records_loss(r));
    assert_int_equal(r->plan.steps_nr, 0);
    cdc->active = true;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    cdc->active = false;
    cdc->wal = SLOT_WAL_RESERVED;
    strcpy(cdc->plugin, "test_decoding");
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "cdc"));
    free(r);
}

/* 10, 12: a slot that keeps too much is told, and made anew only where that is configured, while nobody reads. */
static void test_budget(void **state)
{
    struct rig *r = rig(true);
    struct pg_slot *cdc;

    (void)state;
    cdc = have_all(r);
    r->pg.flush_lsn = 900 * MB;
    plan(r);
    assert_int_equal(r->plan.alarm, SLOTS_QUIET);
    cdc->wal = SLOT_WAL_EXTENDED; /* 10: told before any limit is met */
    plan(r);
    assert_string_equal(r->plan.over, "cdc");
    assert_int_equal(r->plan.alarm, SLOTS_EXTENDED);
    cdc->wal = SLOT_WAL_RESERVED;
    r->wanted[1].keep_max = r->wanted[2].keep_max = 120 * MB;
    r->wanted[2].keep_drop = true;
    plan(r);
    assert_string_equal(r->plan.over, "wal");
    assert_true(r->plan.over_bytes == 400 * MB);
    assert_int_equal(r->plan.steps_nr, 0);
    assert_int_equal(r->plan.alarm, SLOTS_OVER);
    r->wanted[1].keep_max = 0; /* no limit */
    r->pg.slots[1].wal = SLOT_WAL_UNRESERVED; /* max_slot_wal_keep_size has one */
    plan(r);
    assert_string_equal(r->plan.over, "wal");
    assert_int_equal(r->plan.alarm, SLOTS_LOSING);
    r->pg.slots[1].wal = SLOT_WAL_RESERVED;
    r->pg.flush_lsn += MB;
    cdc->active = true;
    plan(r);
    assert_string_equal(r->plan.over, "cdc");
    assert_int_equal(r->plan.steps_nr, 0);
    cdc->active = false;
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "cdc"));
    r->pg.slots_nr = 2;
    plan(r);
    assert_string_equal(r->plan.over, "");
    cdc = have(r, "cdc");
    cdc->generation = 99;
    cdc->restart_lsn = cdc->confirmed_lsn = 900 * MB;
    plan(r);
    assert_true(r->plan.record);
    assert_non_null(strstr(r->plan.slot.reason, "keep_max"));
    free(r);
}

/* A restart that brought no copy is repeated ever later, but soon for a slot that was made anew since, and at once under
 * another primary. */
static void test_restart_due(void **state)
{
    struct slots_plan plan = {.restart = true, .restart_generation = 40};
    struct slots_restart last = {.ms = 0};

    (void)state;
    assert_true(slots_restart_due(&plan, 1000, 3, &last));
    last = (struct slots_restart){.ms = 1000, .epoch = 3, .generation = 40, .times = 1};
    assert_false(slots_restart_due(&plan, 21000, 3, &last));
    assert_true(slots_restart_due(&plan, 21001, 3, &last));
    last.times = 40;
    assert_false(slots_restart_due(&plan, 641000, 3, &last));
    assert_true(slots_restart_due(&plan, 641001, 3, &last));
    assert_true(slots_restart_due(&plan, 1001, 4, &last)); /* the former primary may have gone before it was asked */
    last.generation = 39;
    assert_false(slots_restart_due(&plan, 11000, 3, &last));
    assert_true(slots_restart_due(&plan, 11001, 3, &last));
    plan.restart = false;
    assert_false(slots_restart_due(&plan, 601001, 4, &last));
}

/* ---- 5: consumers do not get ahead of who is relied upon ---- */

/* S90: the slots stay, and the state machine counts a gap for each. */
static void test_a_recovery_starts_new_generations(void **state)
{
    struct rig *r = rig(true);
    struct pg_slot *cdc = have_all(r);
    struct state *s = calloc(1, sizeof(*s));

    (void)state;
    assert_non_null(s);
    r->recorded[0].lsn = r->recorded[1].lsn = 100 * MB;
    s->slots = r->recorded;
    s->slots_nr = 2;
    state_recover(s, &(struct recovery_self){.name = "n1"}, 2);
    cdc->active = true;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 2);
    assert_int_equal(find_step(r, SLOT_NOTE, "wal")->generation, 99);
    assert_int_equal(condition(r, "cdc"), SLOT_BEHIND);
    cdc->generation = find_step(r, SLOT_NOTE, "cdc")->generation;
    plan(r);
    assert_true(r->plan.record);
    assert_int_equal(r->plan.slot.generation, 99);
    assert_int_equal(r->plan.slot.lost_lsn, r->plan.slot.lsn);
    assert_non_null(strstr(r->plan.slot.reason, "takeover"));
    free(s);
    free(r);
}

/* Whether the slot is dropped, or first recorded as lost. */
static bool ends(struct rig *r)
{
    plan(r);
    assert_null(find_step(r, SLOT_NOTE, "wal"));
    return records_loss(r) || find_step(r, SLOT_DROP, "cdc") != NULL;
}

/* S91 */
static void test_a_promotion_behind_the_consumer(void **state)
{
    struct state_status status = {.slots_nr = 2, .slots = {{.name = "n2"}, {.name = "cdc", .lsn = 800 * MB}}};
    struct rig *r = rig(true);
    struct pg_slot *cdc = have_all(r);

    (void)state;
    r->pg.timeline = 2;
    r->view.status = &status;
    r->view.promotion = (struct slots_promotion){.lsn = 800 * MB, .former = &r->primary};
    assert_false(ends(r));
    r->theirs[2].confirmed_lsn++; /* some consumers confirm one byte more than they have read */
    assert_false(ends(r));
    r->theirs[2].confirmed_lsn++;
    assert_true(ends(r));
    r->view.promotion.former = NULL;
    status.slots[1].lsn += 2;
    assert_true(ends(r));
    status.slots[1].lsn--;
    r->view.behind = true;
    assert_true(ends(r));
    cdc->timeline = 2;
    assert_false(ends(r));
    cdc->synced = true; /* PostgreSQL's own copy, still without a marker */
    cdc->generation = cdc->timeline = 0;
    assert_true(ends(r));
    r->view.promotion.lsn = 0; /* a switchover */
    assert_false(ends(r));
    free(r);
}

/* S91 */
static void test_a_consumer_that_resumes_beyond_the_wal(void **state)
{
    struct rig *r = rig(true);
    struct pg_slot *cdc = have_all(r);
    struct pg_sender *sender = &r->pg.senders[r->pg.senders_nr++];

    (void)state;
    r->view.granted_index = GENERATION + 1;
    r->pg.insert_lsn = 900 * MB;
    cdc->active = true;
    cdc->active_pid = 77;
    *sender = (struct pg_sender){.pid = 77, .sent_lsn = 800 * MB, .write_lsn = 900 * MB + 100};
    assert_false(ends(r));
    sender->write_lsn = 901 * MB;
    assert_true(ends(r));
    sender->sent_lsn = 901 * MB; /* written while the status query ran */
    assert_false(ends(r));
    sender->sent_lsn = 800 * MB;
    sender->pid = 78;
    assert_false(ends(r));
    sender->pid = 77;
    r->view.granted_index = GENERATION;
    assert_false(ends(r));
    free(r);
}

struct awaiting {
    struct pg_facts pg;
    struct slot_want wanted[2];
    struct state_status recorded;
    struct awaited_view view;
    struct awaited_memory memory;
    struct awaited_plan plan;
};

static void awaiting_init(struct awaiting *w)
{
    memset(w, 0, sizeof(*w));
    for (unsigned i = 0; i < 2; i++) {
        w->pg.slots[i] = (struct pg_slot){.active = true, .restart_lsn = 1000 * MB};
        snprintf(w->pg.slots[i].name, NAME_LEN, "n%u", i + 2);
        w->wanted[i].awaited = true;
        memcpy(w->wanted[i].name, w->pg.slots[i].name, NAME_LEN);
    }
    w->pg.slots_nr = 2;
    w->pg.flush_lsn = 1000 * MB;
    w->view = (struct awaited_view){.pg = &w->pg, .wanted = w->wanted, .wanted_nr = 2, .recorded = &w->recorded,
                                    .self = "n1", .managed = true, .now_ms = 1000};
}

static void await(struct awaiting *w)
{
    slots_await(&w->view, &w->memory, &w->plan);
}

/* What is proposed is applied. */
static void awaiting_record(struct awaiting *w)
{
    w->recorded.slots_nr = 1;
    w->recorded.slots[0] = (struct slot_position){.name = "n1", .generation = SLOT_AWAITED};
    for (unsigned i = 0; i < w->plan.record_nr; i++) {
        struct slot_position *to = &w->recorded.slots[w->recorded.slots_nr++];

        to->generation = SLOT_AWAITED;
        snprintf(to->name, NAME_LEN, "%s", w->plan.record[i]);
    }
    w->view.settled = true;
}

static void test_awaited(void **state)
{
    struct awaiting w;

    (void)state;
    awaiting_init(&w);
    w.pg.slots[1].restart_lsn = 900 * MB; /* far behind: consumers do not wait for it to catch up */
    await(&w);
    assert_int_equal(w.plan.wait_nr, 1);
    assert_int_equal(w.plan.record_nr, 0); /* PostgreSQL does not wait for it yet */
    assert_true(w.plan.propose);
    awaiting_record(&w);
    strcpy(w.pg.awaited_slots, "n2");
    await(&w);
    assert_int_equal(w.plan.record_nr, 0); /* some process may have sent more by the former list */
    w.pg.flush_lsn += MB;
    await(&w);
    assert_int_equal(w.plan.record_nr, 0); /* until here */
    assert_false(w.plan.propose);
    w.pg.slots[0].restart_lsn += MB;
    await(&w);
    assert_int_equal(w.plan.record_nr, 1);
    assert_true(w.plan.propose);
    awaiting_record(&w);
    assert_true(slots_awaited(&w.recorded, "n2"));
    assert_false(slots_behind(&w.recorded, "n2", "n1"));
    assert_true(slots_behind(&w.recorded, "n3", "n1"));
    assert_false(slots_behind(&w.recorded, "n1", "n1")); /* the holder itself, ... */
    assert_true(slots_behind(&w.recorded, "n1", "n2"));  /* ... until another one has opened */
    await(&w);
    assert_false(w.plan.propose);
    /* It dies: consumers wait, then it leaves the record, and only then PostgreSQL's list. */
    w.pg.slots[0].active = false;
    w.view.now_ms += AWAITED_MS - 1;
    await(&w);
    assert_int_equal(w.plan.record_nr, 1);
    w.view.now_ms++;
    await(&w);
    assert_int_equal(w.plan.record_nr, 0);
    assert_true(w.plan.propose);
    assert_int_equal(w.plan.wait_nr, 1);
    awaiting_record(&w);
    await(&w);
    assert_int_equal(w.plan.wait_nr, 0);
    /* Declared no more: nobody keeps account. */
    w.view.managed = false;
    await(&w);
    assert_true(w.plan.propose);
}

/* Members die, come back and lag, proposals are lost or take effect late, the agent forgets: whoever the replicated
 * state relies on has all that the consumer has seen. */
static void test_awaited_walk(void **state)
{
    struct state_status late;
    struct awaiting w;
    char shown[AWAITED_LEN] = "", used[AWAITED_LEN] = "";
    uint64_t seen = 0, x = 88172645463325252u;
    unsigned relied = 0, left = 0;
    bool under_way = false;

    (void)state;
    awaiting_init(&w);
    for (unsigned step = 0; step < 200000; step++) {
        uint64_t most = w.pg.flush_lsn += MB;

        x ^= x << 13, x ^= x >> 7, x ^= x << 17;
        w.view.now_ms += 1000;
        for (unsigned i = 0; i < 2; i++) {
            struct pg_slot *slot = &w.pg.slots[i];

            if ((x >> (8 * i) & 31) == 0)
                slot->active = !slot->active;
            if (slot->active && (x >> (8 * i + 5) & 3) != 0)
                slot->restart_lsn = w.pg.flush_lsn - (x >> (20 + i) & 1) * MB;
            if (strstr(used, slot->name) != NULL && slot->restart_lsn < most)
                most = slot->restart_lsn;
        }
        seen = most > seen ? most : seen; /* the consumer reads by the list that its process uses */
        memcpy(used, shown, sizeof(used));
        if (under_way && (x >> 30 & 1) != 0) { /* the proposal takes effect; whether we hear of it is another matter */
            left += late.slots_nr < w.recorded.slots_nr;
            w.recorded = late;
            w.view.settled = (x >> 31 & 3) != 0;
            under_way = false;
        }
        if ((x >> 40 & 255) == 0) {
            memset(&w.memory, 0, sizeof(w.memory));
            w.view.settled = false;
        }
        for (unsigned i = 1; i < w.recorded.slots_nr; i++) {
            const struct pg_slot *slot = &w.pg.slots[w.recorded.slots[i].name[1] - '2'];

            assert_true(slot->restart_lsn >= seen);
            relied++;
        }
        memcpy(w.pg.awaited_slots, shown, sizeof(shown));
        await(&w);
        shown[0] = '\0';
        for (unsigned i = 0; i < w.plan.wait_nr; i++)
            strcat(strcat(shown, i > 0 ? "," : ""), w.plan.wait[i]);
        if (w.plan.propose && !under_way) {
            struct state_status now = w.recorded;

            awaiting_record(&w);
            late = w.recorded;
            w.recorded = now;
            w.view.settled = false;
            under_way = true;
        }
    }
    assert_true(relied > 10000); /* the walk is worth something */
    assert_true(left > 100);
}

/* A member's slot is known for one as soon as it is there: it goes with the member, however soon that leaves. */
static void test_member_gone_at_once(void **state)
{
    struct rig *r = rig(true);
    struct pg_slot *n2;

    (void)state;
    r->view.wanted_nr = 1;
    plan(r);
    assert_int_equal(r->plan.steps[0].action, SLOT_CREATE);
    n2 = have(r, "n2");
    n2->generation = r->plan.steps[0].generation;
    r->view.wanted_nr = 0;
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "n2"));
    free(r);
}

/* A declared one is known for ours just as soon. Its number waits for it, however often it is tried in vain: numbers that
 * run ahead of the log would meet those of another primary. */
static void test_declared_gone_at_once(void **state)
{
    struct rig *r = rig(true);

    (void)state;
    r->view.recorded_nr = 0;
    for (unsigned i = 0; i < 3; i++) {
        plan(r);
        assert_int_equal(find_step(r, SLOT_CREATE, "wal")->generation, 99);
        assert_int_equal(find_step(r, SLOT_CREATE, "cdc")->generation, 99);
    }
    have(r, "wal")->generation = 99;
    have(r, "cdc")->generation = 99;
    r->view.wanted_nr = 0;
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "wal"));
    assert_non_null(find_step(r, SLOT_DROP, "cdc"));
    free(r);
}

/* Members' slots on a standby: behind what the primary says they need, in large steps; else well behind. */
static void test_members(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *n2 = have(r, "n2");

    (void)state;
    r->view.wanted_nr = 1;
    n2->restart_lsn = 920 * MB + 1;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    n2->restart_lsn = 920 * MB;
    plan(r);
    assert_true(find_step(r, SLOT_ADVANCE, "n2")->lsn == 936 * MB);
    r->theirs[0] = (struct slot_status){.name = "n2", .restart_lsn = 930 * MB};
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    r->theirs[0].restart_lsn = 940 * MB;
    plan(r);
    assert_true(find_step(r, SLOT_ADVANCE, "n2")->lsn == 940 * MB);
    free(r);
}

/* PostgreSQL 17 brings the copies itself. */
static void test_synced(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc;

    (void)state;
    r->pg.server_version = 170002;
    have(r, "n2");
    have(r, "wal");
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_ABSENT);
    assert_false(r->plan.restart);
    cdc = have(r, "cdc");
    cdc->synced = cdc->temporary = true;
    cdc->generation = 0;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_IDLE);
    assert_int_equal(r->plan.steps_nr, 0);
    cdc->temporary = false;
    r->view.behind = true; /* clause 5 */
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_BEHIND);
    r->view.behind = false;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, GENERATION);
    r->view.holder = true; /* promoted before it was noted */
    r->pg.recovery = false;
    plan(r);
    assert_null(find_step(r, SLOT_DROP, "cdc"));
    assert_int_equal(find_step(r, SLOT_NOTE, "cdc")->generation, GENERATION);
    free(r);
}

/* Whether a restart is wanted after so many more seconds. */
static bool restart_after(struct rig *r, unsigned seconds)
{
    r->view.now_ms += seconds * 1000;
    plan(r);
    return r->plan.restart;
}

/* A standby of PostgreSQL 17 with a current, synchronized copy. */
static struct pg_slot *have_synced(struct rig *r)
{
    struct pg_slot *cdc = have_all(r);

    r->pg.server_version = 170002;
    r->primary.slots_read_ms = 1000;
    cdc->failover = cdc->synced = true;
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
    assert_null(find_step(r, SLOT_SYNC, "cdc"));
    return cdc;
}

/* The copy's condition when the primary has read its slots again, so many seconds later. */
static enum slot_condition published_after(struct rig *r, unsigned seconds)
{
    r->primary.slots_read_ms += seconds * 1000ULL;
    (void)restart_after(r, seconds);
    return condition(r, "cdc");
}

/* 11: a copy may trail a busy consumer, but not stand still. */
static void test_copy_is_judged_by_position(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc = have_synced(r);

    (void)state;
    for (unsigned i = 0; i < 40; i++) {
        cdc->confirmed_lsn = r->theirs[2].confirmed_lsn;
        r->theirs[2].confirmed_lsn += MB;
        assert_int_equal(published_after(r, 1), SLOT_READY);
        assert_non_null(find_step(r, SLOT_SYNC, "cdc"));
    }
    assert_false(restart_after(r, 100)); /* the primary is silent */
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
    assert_int_equal(published_after(r, 3), SLOT_LAGGING);
    cdc->confirmed_lsn = r->theirs[2].confirmed_lsn;
    assert_int_equal(published_after(r, 1), SLOT_READY);
    free(r);
}

/* 11: a restart passes the copies to the agent, but only if PostgreSQL's worker is what holds them up. */
static void test_stuck_worker(void **state)
{
    enum { WORKER, REPLAY, SKIPPED, USER, CAUSES };

    (void)state;
    for (unsigned cause = 0; cause < CAUSES; cause++) {
        struct rig *r = rig(false);
        struct pg_slot *cdc = have_synced(r);
        json_t *ignore = json_pack("[{s:s}]", "name", "mine");

        r->view.ignore = ignore;
        r->theirs[2].confirmed_lsn = cause == REPLAY ? r->pg.replayed_lsn + 1 : 810ULL * MB;
        cdc->restart_lsn += cause == SKIPPED;
        if (cause == USER)
            have(r, "mine")->synced = true;
        assert_int_equal(published_after(r, 1), SLOT_READY);
        assert_int_equal(published_after(r, 24), SLOT_LAGGING);
        assert_false(r->plan.restart);
        assert_int_equal(published_after(r, 1), SLOT_LAGGING);
        assert_int_equal(r->plan.restart, cause == WORKER);
        assert_int_equal(r->plan.sync_stuck, cause == WORKER);
        if (cause == WORKER) {
            r->memory.sync_stuck = true;
            cdc->synced = false;
            assert_false(restart_after(r, 1));
            assert_false(restart_after(r, 100)); /* it is not handed back */
            assert_true(find_step(r, SLOT_ADVANCE, "cdc")->lsn == 810ULL * MB);
        }
        json_decref(ignore);
        free(r);
    }
}

/* Carries out the plan's change of the marker. True: the copy would be dropped at a promotion. */
static bool marked_superseded(struct rig *r, struct pg_slot *cdc)
{
    const struct slot_step *step = find_step(r, SLOT_NOTE, "cdc");

    if (step != NULL)
        cdc->generation = step->generation;
    return slot_superseded(cdc, &r->recorded[0]);
}

/* 2: as test_former_primary_ahead. A copy that is only newer than the primary's last status is not ahead. */
static void test_synced_copy_ahead(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc = have_synced(r);

    (void)state;
    cdc->confirmed_lsn = 850ULL * MB;
    assert_int_equal(published_after(r, 1), SLOT_READY);
    assert_int_equal(published_after(r, 60), SLOT_READY); /* the consumer has not gone back */
    r->theirs[2].confirmed_lsn += MB;
    assert_int_equal(published_after(r, 1), SLOT_READY);
    assert_false(restart_after(r, 60)); /* the primary reads nothing new */
    assert_false(marked_superseded(r, cdc));
    assert_int_equal(published_after(r, 2), SLOT_AHEAD);
    assert_true(marked_superseded(r, cdc));
    memset(&r->memory, 0, sizeof(r->memory)); /* the agent restarts */
    assert_int_equal(published_after(r, 1), SLOT_AHEAD);
    assert_true(marked_superseded(r, cdc));
    r->theirs[2].active = true;
    for (unsigned i = 0; i < 10; i++) {
        cdc->confirmed_lsn += MB; /* by the worker, so the consumer has passed it */
        assert_int_equal(published_after(r, 1), i == 0 ? SLOT_UNPROVEN : SLOT_READY);
        assert_false(marked_superseded(r, cdc));
    }
    free(r);
}

/* 3: a primary whose status query fails publishes the generation of a slot that may have been recreated since. */
static void test_synced_copy_of_unknown_generation(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc = have_synced(r);

    (void)state;
    strcpy(r->primary.query_error, "too many connections");
    plan(r);
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
    cdc->generation = 0; /* the worker has dropped the copy and made a new one */
    for (unsigned i = 0; i < 2; i++) {
        plan(r);
        assert_int_equal(condition(r, "cdc"), SLOT_UNPROVEN);
        assert_true(marked_superseded(r, cdc));
    }
    r->primary.query_error[0] = '\0';
    plan(r);
    assert_false(marked_superseded(r, cdc));
    free(r);
}

/* The slot that holds consumers back exists for as long as PostgreSQL's list names it. */
static void test_barrier(void **state)
{
    struct rig *r = rig(false);

    (void)state;
    (void)have_synced(r);
    assert_null(find_step(r, SLOT_CREATE, SLOT_BARRIER));
    r->view.superseded = true;
    plan(r);
    assert_true(find_step(r, SLOT_CREATE, SLOT_BARRIER)->unreserved);
    have(r, SLOT_BARRIER)->generation = 0;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    r->view.superseded = false;
    strcpy(r->pg.awaited_slots, SLOT_BARRIER ",n2");
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    strcpy(r->pg.awaited_slots, "n2");
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, SLOT_BARRIER));
    free(r);
}

/* PostgreSQL 17 cannot finish the copy of an idle slot: a restart brings it, later if a consumer may still move it. */
static void test_synchronisation_stalls(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc = have_all(r);

    (void)state;
    r->pg.server_version = 170002;
    cdc->failover = cdc->synced = cdc->temporary = true;
    r->theirs[2].active = true;
    assert_false(restart_after(r, 1));
    assert_false(restart_after(r, 59));
    assert_true(restart_after(r, 1));
    assert_int_equal(condition(r, "cdc"), SLOT_TURN);
    cdc->temporary = false;
    assert_false(restart_after(r, 100));
    r->pg.slots_nr--;
    r->theirs[2].active = false;
    assert_false(restart_after(r, 1));
    assert_true(restart_after(r, 5));
    assert_true(r->plan.replayed_lsn == r->pg.replayed_lsn);
    r->primary.timeline++; /* the WAL here may be of another history */
    plan(r);
    assert_true(r->plan.replayed_lsn == 0);
    r->view.nostream = true;
    assert_false(restart_after(r, 100));
    free(r);
}

/* A restart cannot help a standby that has not replayed up to the slot. */
static void test_no_restart_for_lag(void **state)
{
    struct rig *r = rig(false);

    (void)state;
    r->pg.server_version = 170002;
    r->pg.replayed_lsn = r->theirs[2].confirmed_lsn - 1;
    assert_false(restart_after(r, 1));
    assert_false(restart_after(r, 100));
    r->pg.replayed_lsn++;
    assert_false(restart_after(r, 1));
    assert_true(restart_after(r, 5));
    free(r);
}

/* A promoted standby's slot keeps the flag `synced`, but can be dropped like any other. */
static void test_undeclared_after_promotion(void **state)
{
    struct rig *r = rig(true);

    (void)state;
    have_all(r)->synced = true;
    r->view.wanted_nr = 2;
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "cdc"));
    free(r);
}

/* PostgreSQL 17 synchronises nothing on a cascading standby: the agent takes the copy over, and later hands it back. */
static void test_own_copy_on_17(void **state)
{
    struct rig *r = rig(false);
    struct pg_slot *cdc = have_all(r);
    struct member_status upstream = {.slots = r->theirs, .slots_nr = 1};

    (void)state;
    r->pg.server_version = 170002;
    r->view.upstream = &upstream;
    r->view.upstream_slot = "n1";
    r->view.behind = true;
    cdc->failover = cdc->synced = true;
    assert_false(restart_after(r, 1));
    assert_true(restart_after(r, 5));
    assert_null(find_step(r, SLOT_ADVANCE, "cdc"));
    cdc->synced = false;
    r->theirs[2].confirmed_lsn = 810 * MB;
    assert_false(restart_after(r, 100));
    assert_true(find_step(r, SLOT_ADVANCE, "cdc")->lsn == 810 * MB);
    assert_int_equal(condition(r, "cdc"), SLOT_READY);
    r->view.upstream = NULL;
    assert_false(restart_after(r, 1));
    assert_null(find_step(r, SLOT_DROP, "cdc"));
    assert_int_equal(condition(r, "cdc"), SLOT_BEHIND);
    assert_true(restart_after(r, 30));
    cdc->failover = false; /* PostgreSQL would never take it */
    assert_false(restart_after(r, 100));
    free(r);
}

/* The replicated status stops listing a member's slot before the primary drops it, for whatever reason. */
static void test_drop_is_recorded_first(void **state)
{
    static struct state_status status = {.slots = {{"n1", 1, SLOT_MEMBER}, {"n2", 1, SLOT_RETAINED}}};

    (void)state;
    for (unsigned lost = 0; lost < 2; lost++) {
        struct rig *r = rig(true);

        have(r, "n2")->wal = lost ? SLOT_WAL_LOST : SLOT_WAL_RESERVED;
        r->view.wanted_nr = lost;
        r->view.status = &status;
        status.slots_nr = 2;
        plan(r);
        assert_int_equal(r->plan.steps_nr, 0);
        assert_int_equal(r->plan.entries[0], ENTRY_NONE);
        status.slots_nr = 1;
        r->view.unsettled = true;
        plan(r);
        assert_int_equal(r->plan.steps_nr, 0);
        r->view.unsettled = false;
        plan(r);
        assert_non_null(find_step(r, SLOT_DROP, "n2"));
        free(r);
    }
}

/* Member n2 has not used its slot for 3 GB of WAL, and 1 of 100 GB is free. */
static struct rig *rig_short_of_space(bool holder)
{
    struct rig *r = rig(holder);

    have(r, "n2");
    r->view.wanted_nr = 1;
    r->view.protect_disk = true;
    r->view.wal_disk = (struct volume){.size = UINT64_C(100) << 30, .free = 1 << 30};
    r->pg.flush_lsn = r->pg.replayed_lsn = UINT64_C(4000) * MB;
    return r;
}

static bool gives_up(struct rig *r)
{
    const struct slot_step *create;

    plan(r);
    create = find_step(r, SLOT_CREATE, "n2");
    assert_int_equal(find_step(r, SLOT_DROP, "n2") != NULL, create != NULL);
    assert_true(create == NULL || (create->unreserved && condition(r, "n2") == SLOT_GIVEN_UP));
    assert_string_equal(r->plan.given_up, create != NULL ? "n2" : "");
    return create != NULL;
}

static void test_unused_member_slot_is_given_up(void **state)
{
    (void)state;
    for (unsigned holder = 0; holder < 2; holder++) {
        struct rig *r = rig_short_of_space(holder), before = *r;

        assert_true(gives_up(r));
        r->view.protect_disk = false;
        assert_false(gives_up(r));
        *r = before;
        r->pg.slots[0].active = true;
        assert_false(gives_up(r));
        *r = before;
        r->wanted[0].permanent = true;
        assert_false(gives_up(r));
        *r = before;
        r->wanted[0].declared = true;
        assert_false(gives_up(r));
        *r = before;
        r->view.wal_disk.free = UINT64_C(4) << 30; /* more than the slot keeps */
        assert_false(gives_up(r));
        r->pg.flush_lsn = r->pg.replayed_lsn = UINT64_C(50) << 30;
        assert_true(gives_up(r));
        r->view.wal_disk.free = UINT64_C(30) << 30; /* far from full */
        assert_false(gives_up(r));
        *r = before;
        r->view.wal_disk = (struct volume){0}; /* not measured */
        assert_false(gives_up(r));
        *r = before;
        r->view.wal_disk.free = 0; /* something else has filled the disk */
        r->pg.flush_lsn = r->pg.replayed_lsn = 1050 * MB;
        assert_false(gives_up(r));
        free(r);
    }
}

static void test_given_up_slot_waits_for_its_member(void **state)
{
    static struct state_status status = {.slots = {{"n1", 1, SLOT_MEMBER}, {"n2", 1, SLOT_MEMBER}}, .slots_nr = 2};
    struct rig *r = rig_short_of_space(true);

    (void)state;
    r->view.status = &status;
    assert_false(gives_up(r)); /* S19 */
    assert_false(slots_given_up(&status, "n2"));
    status.slots[1].generation = 0; /* a cascading member's slot has only a position */
    assert_false(gives_up(r));
    assert_false(slots_given_up(&status, "n2"));
    status.slots[1] = (struct slot_position){.name = "n2"};
    assert_true(gives_up(r));
    assert_true(slots_given_up(&status, "n2"));

    r->pg.slots[0] = (struct pg_slot){.name = "n2", .generation = SLOT_MEMBER};
    r->view.wal_disk.free = UINT64_C(90) << 30;
    r->memory = (struct slots_memory){0};
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    assert_int_equal(condition(r, "n2"), SLOT_GIVEN_UP);
    r->wanted[0].unused = true; /* it cascades */
    r->wanted[0].member_lsn = 1000 * MB;
    plan(r);
    assert_int_equal(condition(r, "n2"), SLOT_GIVEN_UP);
    r->wanted[0].member_lsn = r->pg.flush_lsn - MB;
    plan(r);
    assert_int_equal(condition(r, "n2"), SLOT_LOST);
    r->wanted[0] = (struct slot_want){.name = "n2", .resumes = true};
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "n2"));
    r->pg.slots_nr = 0;
    plan(r);
    assert_false(find_step(r, SLOT_CREATE, "n2")->unreserved);
    free(r);
}

static void test_member_without_data_keeps_no_wal(void **state)
{
    (void)state;
    for (unsigned holder = 0; holder < 2; holder++) {
        struct rig *r = rig_short_of_space(holder);

        r->view.protect_disk = false;
        r->wanted[0].needs_backup = true;
        assert_true(gives_up(r));
        r->pg.slots[0] = (struct pg_slot){.name = "n2", .generation = SLOT_MEMBER};
        assert_false(gives_up(r));
        r->wanted[0].needs_backup = false;
        plan(r);
        assert_non_null(find_step(r, SLOT_DROP, "n2"));
        free(r);
    }
}

static void test_copies_follow_a_given_up_slot(void **state)
{
    struct rig *r = rig_short_of_space(false);

    (void)state;
    r->view.wal_disk.free = UINT64_C(90) << 30;
    r->theirs[0] = (struct slot_status){.name = "n2", .condition = SLOT_GIVEN_UP};
    assert_true(gives_up(r));
    r->pg.slots_nr = 0; /* a new standby */
    plan(r);
    assert_true(find_step(r, SLOT_CREATE, "n2")->unreserved);
    free(r);
}

static void test_switchover_waits_for_a_copy_that_is_new(void **state)
{
    const struct slot_position goal = {.lsn = 500, .generation = 13};

    (void)state;
    assert_true(copy_trails(&(struct slot_status){.condition = SLOT_IDLE}, &goal));
    assert_true(copy_trails(&(struct slot_status){.confirmed_lsn = 498, .generation = 13}, &goal));
    assert_false(copy_trails(&(struct slot_status){.confirmed_lsn = 500}, &goal));
    assert_false(copy_trails(&(struct slot_status){.confirmed_lsn = 498, .generation = 12}, &goal));
    assert_false(copy_trails(NULL, &goal));
}

/* A slot declared under a member's name follows that member, and is an ordinary declared slot after its removal. */
static void test_permanent_member_slot(void **state)
{
    struct rig *r = rig(true);
    struct pg_slot *n2 = have(r, "n2");

    (void)state;
    r->view.wanted_nr = r->view.recorded_nr = 1;
    strcpy(r->recorded[0].name, "n2"); /* from before the member joined */
    r->pg.flush_lsn = 1000 * MB;
    r->wanted[0] = (struct slot_want){.name = "n2", .permanent = true, .unused = true};
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    assert_true(r->plan.record && r->plan.slot.generation == 0);
    assert_int_equal(r->plan.entries[0], ENTRY_POSITION);
    r->wanted[0].member_lsn = 997 * MB;
    plan(r);
    assert_true(find_step(r, SLOT_ADVANCE, "n2")->lsn == 997 * MB);
    n2->catalog_xmin = 700;
    plan(r);
    assert_non_null(find_step(r, SLOT_DROP, "n2"));
    r->view.recorded_nr = 0;
    r->wanted[0] = (struct slot_want){.name = "n2", .declared = true};
    plan(r);
    assert_false(r->plan.record);
    assert_int_equal(find_step(r, SLOT_NOTE, "n2")->generation, 99);
    free(r);
}

static void test_members_when_idle(void **state)
{
    struct rig *r = rig(false);

    (void)state;
    have(r, "n2");
    r->view.wanted_nr = 1;
    r->primary.flush_lsn = r->pg.replayed_lsn;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0); /* nobody knows what n2 needs */
    strcpy(r->primary.name, "n2");
    plan(r);
    assert_true(find_step(r, SLOT_ADVANCE, "n2")->lsn == 1000 * MB);
    strcpy(r->primary.name, "n3");
    r->theirs[0] = (struct slot_status){.name = "n2", .restart_lsn = 996 * MB};
    plan(r);
    assert_true(find_step(r, SLOT_ADVANCE, "n2")->lsn == 996 * MB);
    free(r);
}

static void test_a_released_reserve_frees_only_the_wal_of_the_primarys_slot(void **state)
{
    struct rig *r = rig(false);

    (void)state;
    have(r, "n2")->restart_lsn = 960 * MB;
    r->view.wanted_nr = 1;
    r->view.reserve_released = true;
    r->primary.flush_lsn = r->pg.replayed_lsn + MB;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0); /* n2 may be down, and need its WAL */
    strcpy(r->primary.name, "n2");
    plan(r);
    assert_true(find_step(r, SLOT_ADVANCE, "n2")->lsn == 1000 * MB);
    r->view.primary = NULL;
    plan(r);
    assert_int_equal(r->plan.steps_nr, 0);
    free(r);
}

static void test_ignored(void **state)
{
    struct pg_slot slot = {.name = "a", .logical = true, .database = "d", .plugin = "p"};
    static const struct {
        const char *ignore;
        bool ignored;
    } cases[] = {
        {"[]", false},
        {"[{}]", false},
        {"[{\"name\": \"b\"}, {\"name\": \"a\"}]", true},
        {"[{\"name\": \"a\", \"type\": \"physical\"}]", false},
        {"[{\"type\": \"logical\", \"database\": \"d\"}]", true},
        {"[{\"name\": \"a\", \"plugin\": \"q\"}]", false},
        {"[{\"name\": \"a\", \"type\": \"logical\", \"database\": \"d\", \"plugin\": \"p\"}]", true},
    };

    (void)state;
    assert_false(slot_ignored(NULL, &slot));
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        json_t *ignore = json_loads(cases[i].ignore, 0, NULL);

        assert_int_equal(slot_ignored(ignore, &slot), cases[i].ignored);
        json_decref(ignore);
    }
}

static bool clears_xmin_after(struct rig *r, uint64_t ms)
{
    r->view.now_ms += ms;
    plan(r);
    assert_null(find_step(r, SLOT_CLEAR_XMIN, "wal"));
    return find_step(r, SLOT_CLEAR_XMIN, "n2") != NULL;
}

/* S186, on the primary and on a standby that keeps older WAL for a cascading one. */
static void test_xmin_of_an_unused_member_slot(void **state)
{
    (void)state;
    for (int holder = 0; holder <= 1; holder++) {
        struct rig *r = rig(holder);
        struct pg_slot *member = have(r, "n2");

        strcpy(r->theirs[0].name, "n2");
        r->pg.checkpoint.redo_lsn = 999 * MB;
        have(r, "wal")->has_xmin = member->has_xmin = true;
        assert_false(clears_xmin_after(r, 50000));
        member->active = true;
        assert_false(clears_xmin_after(r, 10000));
        member->active = false;
        assert_false(clears_xmin_after(r, 1000));
        assert_false(clears_xmin_after(r, 9999));
        assert_true(clears_xmin_after(r, 1));
        assert_null(find_step(r, SLOT_DROP, "n2"));
        assert_false(clears_xmin_after(r, 1000)); /* it has failed */
        assert_true(clears_xmin_after(r, 9000));
        member->catalog_xmin = 700; /* the primary keeps that for the member's copies; a standby drops the slot */
        assert_int_equal(clears_xmin_after(r, 10000), holder);
        member->has_xmin = false;
        assert_false(clears_xmin_after(r, 10000));
        assert_false(clears_xmin_after(r, 10000));
        free(r);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_present),
        cmocka_unit_test(test_timeline_of_a_crashed_primary),
        cmocka_unit_test(test_never_ahead),
        cmocka_unit_test(test_walk_never_ahead),
        cmocka_unit_test(test_generations),
        cmocka_unit_test(test_decodable),
        cmocka_unit_test(test_cascading),
        cmocka_unit_test(test_doubted),
        cmocka_unit_test(test_made_anew_with_old_xmin),
        cmocka_unit_test(test_second_failover),
        cmocka_unit_test(test_second_failover_without_sql),
        cmocka_unit_test(test_joined_again),
        cmocka_unit_test(test_copy),
        cmocka_unit_test(test_being_made),
        cmocka_unit_test(test_promoted_unready),
        cmocka_unit_test(test_promoted_unseen),
        cmocka_unit_test(test_promoted_without_copy),
        cmocka_unit_test(test_xmin_stays_while_its_member_is_behind),
        cmocka_unit_test(test_a_handover_moves_no_member_slot),
        cmocka_unit_test(test_hygiene),
        cmocka_unit_test(test_elsewhere),
        cmocka_unit_test(test_gone_at_once),
        cmocka_unit_test(test_drops_first),
        cmocka_unit_test(test_mismatch),
        cmocka_unit_test(test_lost),
        cmocka_unit_test(test_members),
        cmocka_unit_test(test_member_gone_at_once),
        cmocka_unit_test(test_declared_gone_at_once),
        cmocka_unit_test(test_synced),
        cmocka_unit_test(test_copy_is_judged_by_position),
        cmocka_unit_test(test_stuck_worker),
        cmocka_unit_test(test_xmin_of_an_unused_member_slot),
        cmocka_unit_test(test_synced_copy_ahead),
        cmocka_unit_test(test_synced_copy_of_unknown_generation),
        cmocka_unit_test(test_barrier),
        cmocka_unit_test(test_synchronisation_stalls),
        cmocka_unit_test(test_no_restart_for_lag),
        cmocka_unit_test(test_undeclared_after_promotion),
        cmocka_unit_test(test_own_copy_on_17),
        cmocka_unit_test(test_drop_is_recorded_first),
        cmocka_unit_test(test_unused_member_slot_is_given_up),
        cmocka_unit_test(test_given_up_slot_waits_for_its_member),
        cmocka_unit_test(test_member_without_data_keeps_no_wal),
        cmocka_unit_test(test_copies_follow_a_given_up_slot),
        cmocka_unit_test(test_switchover_waits_for_a_copy_that_is_new),
        cmocka_unit_test(test_permanent_member_slot),
        cmocka_unit_test(test_members_when_idle),
        cmocka_unit_test(test_a_released_reserve_frees_only_the_wal_of_the_primarys_slot),
        cmocka_unit_test(test_ignored),
        cmocka_unit_test(test_former_primary_ahead),
        cmocka_unit_test(test_budget),
        cmocka_unit_test(test_restart_due),
        cmocka_unit_test(test_a_recovery_starts_new_generations),
        cmocka_unit_test(test_a_promotion_behind_the_consumer),
        cmocka_unit_test(test_a_consumer_that_resumes_beyond_the_wal),
        cmocka_unit_test(test_awaited),
        cmocka_unit_test(test_awaited_walk),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
