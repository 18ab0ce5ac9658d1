/* Every transition of the machines in pooler.h, move.h and cut_off.h, and random runs against a model of PgBouncer. */

#include "agent/pooler/access.h"
#include "agent/pooler/cut_off.h"
#include "agent/pooler/include_file.h"
#include "agent/pooler/move.h"
#include "agent/pooler/pooler.h"
#include "pgquorum/base/json.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

struct rig {
    struct pooler p;
    struct pooler_input in;
};

/* The next step must be `step`; it ends with the given fields of struct pooler_result. */
#define STEP(r, step, ...)                                                          \
    do {                                                                            \
        assert_int_equal(pooler_advance(&(r).p, &(r).in), step);                    \
        pooler_finish(&(r).p, &(struct pooler_result){__VA_ARGS__}, (r).in.now_ms); \
    } while (0)
#define OK .outcome = OUTCOME_OK
#define IDLE(r, expected)                                             \
    do {                                                              \
        assert_int_equal(pooler_advance(&(r).p, &(r).in), STEP_NONE); \
        assert_int_equal((r).p.state, expected);                      \
    } while (0)

static struct rig fresh(bool remote)
{
    return (struct rig){.p = {.remote = remote},
                        .in = {.now_ms = 1, .drain_timeout_ms = 5000, .route_version = 1, .witnessed = true}};
}

static struct rig active(bool remote)
{
    struct rig r = fresh(remote);

    STEP(r, STEP_READ_RECORD, .record = RECORD_NONE);
    if (!remote)
        STEP(r, STEP_WRITE_INCLUDE, OK);
    STEP(r, STEP_INSPECT, OK);
    IDLE(r, POOLER_ACTIVE);
    return r;
}

static void request(struct rig *r, uint64_t id)
{
    r->in.request = id;
    r->in.moving = id != 0;
}

static struct rig preparing(bool remote)
{
    struct rig r = active(remote);

    request(&r, 7);
    assert_false(pooler_ready(&r.p, 7));
    STEP(r, STEP_INSPECT, OK);
    assert_true(r.p.probing);
    STEP(r, STEP_RECORD_PAUSE, OK);
    assert_false(pooler_ready(&r.p, 7));
    return r;
}

static struct rig paused(void)
{
    struct rig r = preparing(false);

    STEP(r, STEP_COUNT_LOGINS, OK);
    STEP(r, STEP_PAUSE, OK);
    IDLE(r, POOLER_PAUSED);
    assert_true(pooler_ready(&r.p, 7));
    assert_false(pooler_ready(&r.p, 8));
    assert_false(pooler_settled(&r.p));
    return r;
}

static void expect_resume(struct rig *r)
{
    STEP(*r, STEP_RESUME, OK);
    STEP(*r, STEP_ERASE_RECORD, OK);
    assert_true(pooler_settled(&r->p));
}

static void repoint(struct rig *r)
{
    r->in.route_version += 2;
    STEP(*r, STEP_WRITE_INCLUDE, OK);
    STEP(*r, STEP_INSPECT, .outdated = true, .elsewhere = true);
    STEP(*r, STEP_RELOAD, OK);
}

static void idle_only_inspects(void **state)
{
    struct rig r = active(false);

    (void)state;
    for (int i = 0; i < 10; i++) {
        r.in.now_ms = pooler_due_ms(&r.p, r.in.now_ms);
        STEP(r, STEP_INSPECT, OK);
        assert_false(r.p.probing);
        IDLE(r, POOLER_ACTIVE);
    }
    pooler_reconfigured(&r.p);
    STEP(r, STEP_WRITE_INCLUDE, OK);
}

static void the_move_waits_for_pause_only_in_transaction_pooling(void **state)
{
    (void)state;
    for (int by_session = 0; by_session <= 1; by_session++) {
        struct rig r = preparing(false);

        STEP(r, STEP_COUNT_LOGINS, .by_session = by_session);
        assert_false(pooler_ready(&r.p, 7));
        assert_int_equal(pooler_advance(&r.p, &r.in), STEP_PAUSE);
        assert_int_equal(pooler_ready(&r.p, 7), by_session);
        assert_false(pooler_ready(&r.p, 8));
        pooler_finish(&r.p, &(struct pooler_result){OK}, r.in.now_ms);
        assert_true(pooler_ready(&r.p, 7));
        request(&r, 0);
        expect_resume(&r);
    }
}

static void repoints_before_it_resumes(void **state)
{
    struct rig r = paused();

    (void)state;
    request(&r, 0);
    repoint(&r);
    STEP(r, STEP_INSPECT, OK);
    expect_resume(&r);
    STEP(r, STEP_FIND_STALE, OK);
    IDLE(r, POOLER_ACTIVE);
}

static void resumes_even_if_it_cannot_repoint(void **state)
{
    struct rig r = paused();

    (void)state;
    request(&r, 0);
    repoint(&r);
    STEP(r, STEP_INSPECT, .outdated = true);
    expect_resume(&r);
    IDLE(r, POOLER_ACTIVE);
    r.in.now_ms += 5000;
    STEP(r, STEP_WRITE_INCLUDE, OK);

    r = paused();
    request(&r, 0);
    r.in.route_version = 3;
    STEP(r, STEP_WRITE_INCLUDE, .outcome = OUTCOME_FAILED);
    expect_resume(&r);
}

static void waits_for_logins_and_witnesses_within_a_deadline(void **state)
{
    struct rig r = preparing(true);

    (void)state;
    r.in.witnessed = false;
    IDLE(r, POOLER_PREPARING);
    r.in.witnessed = true;
    STEP(r, STEP_COUNT_LOGINS, .count = 1);
    IDLE(r, POOLER_PREPARING);
    r.in.now_ms = pooler_due_ms(&r.p, r.in.now_ms);
    STEP(r, STEP_COUNT_LOGINS, .count = 1);
    r.in.now_ms += 1000;
    STEP(r, STEP_PAUSE, OK);

    r = preparing(true);
    request(&r, 0);
    STEP(r, STEP_ERASE_RECORD, OK);
    IDLE(r, POOLER_ACTIVE);
}

static void does_not_pause_without_a_record(void **state)
{
    struct rig r = active(false);

    (void)state;
    request(&r, 7);
    STEP(r, STEP_INSPECT, OK);
    STEP(r, STEP_RECORD_PAUSE, .outcome = OUTCOME_FAILED);
    IDLE(r, POOLER_PREPARING);
    assert_true(pooler_ready(&r.p, 7));
    request(&r, 0);
    r.in.now_ms += 1000;
    STEP(r, STEP_ERASE_RECORD, OK);
}

static void an_unanswered_pause_is_resumed(void **state)
{
    struct rig r = preparing(false);

    (void)state;
    STEP(r, STEP_COUNT_LOGINS, OK);
    STEP(r, STEP_PAUSE, .outcome = OUTCOME_TIMEOUT);
    assert_true(pooler_ready(&r.p, 7));
    assert_false(pooler_settled(&r.p));
    STEP(r, STEP_INSPECT, .paused = true);
    IDLE(r, POOLER_PAUSED);
    request(&r, 0);
    STEP(r, STEP_RESUME, .outcome = OUTCOME_FAILED);
    IDLE(r, POOLER_RESUMING);
    assert_false(pooler_settled(&r.p));
    r.in.now_ms += 1000;
    STEP(r, STEP_INSPECT, OK);
    expect_resume(&r);
}

static void a_dead_pooler_is_not_waited_for(void **state)
{
    struct rig r = active(false);

    (void)state;
    request(&r, 7);
    STEP(r, STEP_INSPECT, .outcome = OUTCOME_FAILED);
    assert_true(pooler_ready(&r.p, 7));
    assert_false(pooler_ready(&r.p, 8)); /* it may be back */
    request(&r, 8);
    STEP(r, STEP_INSPECT, .outcome = OUTCOME_TIMEOUT);
    assert_true(pooler_ready(&r.p, 9));
}

static void a_restarted_pooler_is_paused_again(void **state)
{
    struct rig r = paused();

    (void)state;
    pooler_disconnected(&r.p);
    STEP(r, STEP_INSPECT, .paused = true);
    IDLE(r, POOLER_PAUSED);
    r.in.now_ms += 10;
    pooler_disconnected(&r.p);
    STEP(r, STEP_INSPECT, OK);
    STEP(r, STEP_COUNT_LOGINS, OK);
    STEP(r, STEP_PAUSE, OK);
}

static void an_operators_pause_is_never_resumed(void **state)
{
    struct rig r = active(false);

    (void)state;
    request(&r, 7);
    STEP(r, STEP_INSPECT, .paused = true);
    assert_true(pooler_ready(&r.p, 7));
    request(&r, 0);
    IDLE(r, POOLER_HELD);
    r.in.now_ms = pooler_due_ms(&r.p, r.in.now_ms);
    STEP(r, STEP_INSPECT, OK);
    IDLE(r, POOLER_ACTIVE);

    r = preparing(false);
    STEP(r, STEP_COUNT_LOGINS, OK);
    STEP(r, STEP_PAUSE, .outcome = OUTCOME_ALREADY_PAUSED);
    STEP(r, STEP_ERASE_RECORD, OK);
    IDLE(r, POOLER_HELD);
    request(&r, 8);
    STEP(r, STEP_INSPECT, OK);
    assert_int_equal(r.p.state, POOLER_PREPARING);
}

static void a_restarted_agent_finishes_its_record(void **state)
{
    struct rig r = fresh(true);

    (void)state;
    r.in.moving = true;
    STEP(r, STEP_READ_RECORD, .record = RECORD_PAUSE);
    STEP(r, STEP_INSPECT, .paused = true);
    IDLE(r, POOLER_PAUSED);
    r.in.moving = false;
    expect_resume(&r);

    r = fresh(true);
    STEP(r, STEP_READ_RECORD, .record = RECORD_KILL);
    STEP(r, STEP_RESUME_KILLED, OK);
    STEP(r, STEP_ERASE_RECORD, OK);
}

static void an_unreadable_record_is_read_again(void **state)
{
    struct rig r = fresh(false);

    (void)state;
    STEP(r, STEP_READ_RECORD, .outcome = OUTCOME_FAILED);
    STEP(r, STEP_WRITE_INCLUDE, OK);
    STEP(r, STEP_INSPECT, .paused = true);
    IDLE(r, POOLER_HELD);
    r.in.now_ms = pooler_due_ms(&r.p, r.in.now_ms);
    STEP(r, STEP_READ_RECORD, .record = RECORD_PAUSE);
    STEP(r, STEP_INSPECT, .paused = true);
    expect_resume(&r);
}

static void a_failover_kills_stale_connections(void **state)
{
    for (enum pooler_outcome kill = OUTCOME_OK; kill <= OUTCOME_ALREADY_PAUSED; kill++) {
        struct rig r = active(false);

        repoint(&r);
        STEP(r, STEP_INSPECT, OK);
        STEP(r, STEP_FIND_STALE, .count = 2);
        STEP(r, STEP_RECORD_KILL, OK);
        STEP(r, STEP_KILL, .outcome = kill);
        r.in.now_ms += 1000;
        STEP(r, STEP_RESUME_KILLED, OK);
        STEP(r, STEP_ERASE_RECORD, OK);
        assert_int_equal(r.p.state, kill == OUTCOME_ALREADY_PAUSED ? POOLER_HELD : POOLER_ACTIVE);
        assert_int_equal(r.p.sweep, kill == OUTCOME_ALREADY_PAUSED ? SWEEP_DUE : SWEEP_NONE);
    }
    (void)state;
}

static void a_remote_pooler_is_swept_at_once_or_never(void **state)
{
    struct rig r = active(true);

    (void)state;
    r.in.takeover = 2;
    STEP(r, STEP_INSPECT, OK);
    STEP(r, STEP_FIND_STALE, .count = 1);
    STEP(r, STEP_RECORD_KILL, .outcome = OUTCOME_FAILED);
    IDLE(r, POOLER_ACTIVE);

    r = active(true);
    r.in.takeover = 2;
    STEP(r, STEP_INSPECT, .outcome = OUTCOME_TIMEOUT);
    r.in.now_ms += 3000;
    STEP(r, STEP_INSPECT, OK);
    IDLE(r, POOLER_ACTIVE);
}

static struct rig watching(void)
{
    struct rig r = active(true);

    r.in.moving = true;
    r.in.claim = CLAIM_LIVE;
    STEP(r, STEP_RECORD_PAUSE, OK);
    IDLE(r, POOLER_WATCHING);
    return r;
}

static void a_watcher_resumes_only_for_a_lost_or_late_claimant(void **state)
{
    struct rig r = watching();

    (void)state;
    r.in.claim = CLAIM_NONE;
    STEP(r, STEP_ERASE_RECORD, OK);
    IDLE(r, POOLER_ACTIVE);

    r = watching();
    r.in.claim = CLAIM_LOST;
    IDLE(r, POOLER_WATCHING);
    r.in.moving = false;
    expect_resume(&r);

    r = watching();
    r.in.moving = false;
    IDLE(r, POOLER_WATCHING);
    r.in.now_ms = pooler_due_ms(&r.p, r.in.now_ms);
    expect_resume(&r);

    r = watching(); /* its own switchover follows at once */
    request(&r, 8);
    IDLE(r, POOLER_WATCHING);
    assert_false(pooler_ready(&r.p, 8));
    r.in.claim = CLAIM_NONE;
    STEP(r, STEP_ERASE_RECORD, OK);
    STEP(r, STEP_INSPECT, OK);
    assert_int_equal(r.p.state, POOLER_PREPARING);
}

/* ---- random runs ---- */

struct world {
    uint64_t random;
    bool faults;
    bool paused, database_paused;
    enum pooler_record file;
};

static bool chance(struct world *w, unsigned one_in)
{
    w->random = w->random * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
    return w->faults && (w->random >> 33) % one_in == 0;
}

/* A step that fails may have taken effect. */
static struct pooler_result perform(struct world *w, enum pooler_step step)
{
    struct pooler_result result = {.record = w->file, .paused = w->paused, .count = chance(w, 2)};

    result.outdated = result.elsewhere = chance(w, 4);
    if (step != STEP_READ_RECORD && chance(w, 8))
        result.outcome = chance(w, 2) ? OUTCOME_FAILED : OUTCOME_TIMEOUT;
    if (result.outcome != OUTCOME_OK && chance(w, 2))
        return result;
    if (step == STEP_RECORD_PAUSE || step == STEP_RECORD_KILL || step == STEP_ERASE_RECORD)
        w->file = step == STEP_RECORD_PAUSE ? RECORD_PAUSE : (step == STEP_RECORD_KILL ? RECORD_KILL : RECORD_NONE);
    if (step == STEP_PAUSE || step == STEP_RESUME)
        w->paused = step == STEP_PAUSE;
    if (step == STEP_KILL || step == STEP_RESUME_KILLED)
        w->database_paused = step == STEP_KILL;
    return result;
}

static void no_pause_is_unrecorded_or_left_behind(void **state)
{
    unsigned pauses = 0, kills = 0;

    (void)state;
    for (uint64_t seed = 1; seed <= 2000; seed++) {
        struct world w = {.random = seed, .file = RECORD_NONE};
        struct rig r = fresh(seed % 2 == 0);

        for (uint64_t turn = 1; turn <= 400; turn++) {
            enum pooler_step step;
            struct pooler_result result;

            w.faults = turn <= 350;
            r.in.now_ms += chance(&w, 4) || !w.faults ? 400 : 1;
            if (chance(&w, 12) || !w.faults)
                request(&r, chance(&w, 2) ? turn : 0);
            r.in.route_version += chance(&w, 30) ? 2 : 0;
            r.in.takeover += chance(&w, 30);
            step = pooler_advance(&r.p, &r.in);
            result = perform(&w, step);
            pauses += step == STEP_PAUSE;
            kills += step == STEP_KILL;
            assert_true(!w.paused || w.file == RECORD_PAUSE);
            assert_true(!w.database_paused || w.file == RECORD_KILL);
            if (chance(&w, 40)) /* the agent dies */
                r.p = (struct pooler){.remote = r.p.remote};
            else if (step != STEP_NONE)
                pooler_finish(&r.p, &result, r.in.now_ms);
        }
        assert_false(w.paused || w.database_paused);
        assert_int_equal(w.file, RECORD_NONE);
    }
    assert_true(pauses > 1000 && kills > 1000);
}

/* ---- the move ---- */

#define MOVE(m, expected, ...)                                                                                \
    do {                                                                                                      \
        move_advance(&(m), &(struct move_input){.drain_timeout_ms = 5, .pause_timeout_ms = 30, __VA_ARGS__}); \
        assert_int_equal((m).phase, expected);                                                                \
    } while (0)

static void pause_timeout_counts_from_the_end_of_a_conversion(void **state)
{
    struct move m = move_initial(0, 30);

    (void)state;
    MOVE(m, MOVE_WAITING, .now_ms = 1, .holder_request = 7);
    MOVE(m, MOVE_WAITING, .now_ms = 100, .converting = true);
    MOVE(m, MOVE_WAITING, .now_ms = 129);
    MOVE(m, MOVE_NONE, .now_ms = 130);
    MOVE(m, MOVE_NONE, .now_ms = 131, .converting = true);
}

static void the_primary_stops_when_drained_or_late(void **state)
{
    struct move m = move_initial(0, 30), draining;

    (void)state;
    MOVE(m, MOVE_WAITING, .now_ms = 29);
    assert_int_equal(move_request_for(&m, false), 0);
    MOVE(m, MOVE_NONE, .primary_open = true);
    MOVE(m, MOVE_NONE, .stop_asked = 7, .no_successor = true);
    MOVE(m, MOVE_DRAINING, .stop_asked = 7, .drained = true);
    MOVE(m, MOVE_DRAINING, .now_ms = 4, .stop_running = true, .primary_open = true);
    assert_int_equal(move_published(&m), 7);
    draining = m;
    MOVE(m, MOVE_STOPPING, .now_ms = 5, .stop_running = true);
    MOVE(m, MOVE_NONE, .now_ms = 30, .stop_running = true);
    m = draining;
    MOVE(m, MOVE_NONE, .now_ms = 30, .stop_running = true);
    m = draining;
    MOVE(m, MOVE_WAITING, .now_ms = 1);
    m = draining;
    MOVE(m, MOVE_STOPPING, .stop_running = true, .drained = true);
    MOVE(m, MOVE_STOPPING, .stop_running = true);
    MOVE(m, MOVE_WAITING, .now_ms = 1);
    assert_int_equal(move_published(&m), 0);
    assert_int_equal(move_request_for(&m, true), 7);
    MOVE(m, MOVE_NONE, .no_successor = true);
    assert_int_equal(move_request_for(&m, false), 0);
}

static void a_request_is_followed_once(void **state)
{
    struct move m = {0};

    (void)state;
    MOVE(m, MOVE_WAITING, .holder_request = 7);
    assert_int_equal(move_request_for(&m, false), 7);
    assert_int_equal(move_request_for(&m, true), 0);
    assert_int_equal(move_published(&m), 0);
    MOVE(m, MOVE_WAITING, .now_ms = 29, .holder_request = 7);
    MOVE(m, MOVE_NONE, .now_ms = 30, .holder_request = 7);
    MOVE(m, MOVE_NONE, .now_ms = 31, .holder_request = 7);
    MOVE(m, MOVE_WAITING, .now_ms = 31, .holder_request = 8);
    MOVE(m, MOVE_DRAINING, .now_ms = 32, .stop_asked = 9);
}

/* ---- a member that is cut off ---- */

#define CUT(c, expected, ...)                                        \
    do {                                                             \
        cut_off_advance(&(c), &(struct cut_off_input){__VA_ARGS__}); \
        assert_int_equal((c).phase, expected);                       \
    } while (0)
#define ALONE .managed = true, .lease_over = true

static void a_stalled_agent_closes_no_pooler(void **state)
{
    struct cut_off c = {0};

    (void)state;
    CUT(c, CUT_OFF_NONE, .now_ms = 1, .managed = true, .quorum = true, .served = true);
    CUT(c, CUT_OFF_NONE, ALONE, .now_ms = 10000);
    CUT(c, CUT_OFF_NONE, ALONE, .now_ms = 11999);
    CUT(c, CUT_OFF_NONE, ALONE, .now_ms = 12000, .served = true);
    CUT(c, CUT_OFF_NONE, ALONE, .now_ms = 12001);
    CUT(c, CUT_OFF_NONE, ALONE, .now_ms = 15000, .quorum = true);
    CUT(c, CUT_OFF_NONE, ALONE, .now_ms = 16000);
    CUT(c, CUT_OFF_CLOSED, ALONE, .now_ms = 18000);
}

static void a_route_that_may_work_stays_open(void **state)
{
    struct cut_off c = {.alone_ms = 1};

    (void)state;
    CUT(c, CUT_OFF_NONE, .now_ms = 9000, .managed = true);
    CUT(c, CUT_OFF_NONE, .now_ms = 9000, .lease_over = true);
    CUT(c, CUT_OFF_NONE, ALONE, .now_ms = 9000, .exempt = true);
    CUT(c, CUT_OFF_NONE, ALONE, .now_ms = 9000, .stopping = true);
    CUT(c, CUT_OFF_CLOSED, ALONE, .now_ms = 9000);
    CUT(c, CUT_OFF_NONE, ALONE, .now_ms = 9000, .stopping = true);
}

static void a_closed_pooler_reopens_without_its_timeouts(void **state)
{
    struct cut_off c = {.phase = CUT_OFF_CLOSED}, reopening;

    (void)state;
    CUT(c, CUT_OFF_CLOSED, .managed = true, .quorum = true, .loaded = true);
    CUT(c, CUT_OFF_REOPENING, .managed = true, .served = true, .loaded = true); /* the files with the timeouts */
    CUT(c, CUT_OFF_REOPENING, .managed = true, .served = true);
    reopening = c;
    CUT(c, CUT_OFF_NONE, .managed = true, .served = true, .loaded = true);
    CUT(reopening, CUT_OFF_NONE, .managed = true, .served = true, .stopping = true);
}

/* ---- files ---- */

/* `expected` has ' for a double quote. */
static void assert_rule(const char *rule, bool exact, const char *expected)
{
    char include[] = "/d/databases.ini", found[256];
    json_t *dynamic = json_pack("{s:[s]}", "pg_hba", rule), *hosts = json_pack("[s]", "10.0.0.1/32");
    unsigned inexact;
    json_t *files = pooler_files(&(struct config){.pgbouncer.include_file = include}, dynamic, hosts, false, &inexact);

    snprintf(found, sizeof(found), "%s", strchr(member_text(files, ACCESS_RULES), '\n') + 1);
    for (char *at = found; *at != '\0'; at++) {
        if (*at == '"')
            *at = '\'';
    }
    assert_string_equal(found, expected);
    assert_int_equal(inexact, !exact);
    json_decref(json_pack("[o, o, o]", files, dynamic, hosts));
}

static void admits_no_client_that_the_primary_refuses(void **state)
{
    static const char nobody[] = "host all all 0.0.0.0/0 reject\nhost all all ::/0 reject\n";
    static const char not_u[] = "host all 'u' 0.0.0.0/0 reject\nhost all 'u' ::/0 reject\n";

    (void)state;
    assert_rule("hostssl all all {members} scram-sha-256", true, "hostssl all all 10.0.0.1/32 scram-sha-256\n");
    assert_rule("host a, \"b c\" u 10.0.0.0 255.0.0.0 trust # x", false, "host 'a','b c' 'u' 10.0.0.0 255.0.0.0 md5\n");
    assert_rule("host all all all md5 # clientcert=", true, "host all all 0.0.0.0/0 md5\nhost all all ::/0 md5\n");
    assert_rule("host all all samehost md5\n", true, "host all all 127.0.0.1/32 md5\nhost all all ::1/128 md5\n");
    assert_rule("local all all peer", true, "");
    assert_rule("", true, "");
    assert_rule("host replication all all reject", true, "");
    assert_rule("host replication,a eve@corp,\"a\"\"b\" ::/0 reject", true, "host 'a' 'eve@corp','a''b' ::/0 reject\n");
    assert_rule("host sameuser sameuser,\"+x\" ::/0 md5", true, "host sameuser 'sameuser','+x' ::/0 md5\n");
    assert_rule("host all +staff 10.0.0.0/8 md5", false, "");
    assert_rule("host all u,@file,\"/^a\" 10.0.0.0/8 md5", false, "host all 'u' 10.0.0.0/8 md5\n");
    assert_rule("host all all .example.com md5", false, "");
    assert_rule("host all all \"all\" md5", false, "");
    assert_rule("host", false, nobody);
    assert_rule("host app +guests 10.0.0.0/8 reject", false, "host 'app' all 10.0.0.0/8 reject\n");
    assert_rule("host all u samenet reject", false, not_u);
    assert_rule("host all u samehost ldap ldapserver=x", false, not_u);
    assert_rule("host all replication 10.0.5.7/22 cert", false, "host all 'replication' 10.0.4.0/22 reject\n");
    assert_rule("host all u 10.0.5.7 255.255.0.0 reject", true, "host all 'u' 10.0.0.0 255.255.0.0 reject\n");
    assert_rule("include_dir more", false, nobody);
    assert_rule("# two lines\nhost all u all reject", false, nobody);
    assert_rule("host all u, \\", false, nobody);
    assert_rule("hostssl all u ::1/128 md5 clientcert=verify-ca", false, "hostssl all 'u' ::1/128 reject\n");
}

/* `expected` follows the reset in the settings. */
static void assert_pooling(const char *mode, const char *dynamic_text, const char *expected)
{
    static const char reset[] = "\nserver_reset_query = DISCARD ALL\nserver_reset_query_always = 1\n";
    char include[] = "/d/databases.ini";
    struct config config = {.pgbouncer = {.include_file = include, .pool_mode = (char *)(uintptr_t)mode}};
    json_auto_t *dynamic = json_loads(dynamic_text, 0, NULL), *hosts = json_array();
    json_auto_t *files = pooler_files(&config, dynamic, hosts, false, &(unsigned){0});
    const char *found = strstr(member_text(files, PGBOUNCER_SETTINGS_FILE), reset);

    assert_non_null(found);
    assert_string_equal(found + strlen(reset), expected);
}

#define BY_SESSION(size) \
    "pool_mode = session\nserver_connect_timeout = 15\ndefault_pool_size = " #size "\nserver_idle_timeout = 2\n"

static void resets_sessions_in_every_mode(void **state)
{
    (void)state;
    assert_pooling(NULL, "{}", "");
    assert_pooling("transaction", "{}", "pool_mode = transaction\nserver_connect_timeout = 2\n");
    assert_pooling("session", "{}", BY_SESSION(100));
    assert_pooling("session", "{\"parameters\": {\"max_connections\": \"300\"}}", BY_SESSION(300));
    assert_pooling("session", "{\"parameters\": {\"max_connections\": 10}}", BY_SESSION(100)); /* too few */
}

static void replaces_only_a_wildcard_that_it_wrote(void **state)
{
    struct config config = {.pgbouncer.databases = json_pack("{s:n}", "app")};
    struct include_file all = {0}, named = {0};

    (void)state;
    assert_true(include_file_set(&all, &(struct config){0}, NULL, 1, false, "old", 5432));
    assert_true(include_file_set(&named, &config, NULL, 1, false, "new", 5432));
    include_file_replace_wildcard(named.text, INCLUDE_FILE_HEADER);
    assert_null(strstr(named.text, "\n*"));
    include_file_replace_wildcard(named.text, all.text);
    assert_non_null(strstr(named.text, "\n* = host=new port=5432 dbname=not_in_pgbouncer_databases\napp = "));
    include_file_close(&all);
    include_file_close(&named);
    json_decref(config.pgbouncer.databases);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(idle_only_inspects),
        cmocka_unit_test(the_move_waits_for_pause_only_in_transaction_pooling),
        cmocka_unit_test(repoints_before_it_resumes),
        cmocka_unit_test(resumes_even_if_it_cannot_repoint),
        cmocka_unit_test(waits_for_logins_and_witnesses_within_a_deadline),
        cmocka_unit_test(does_not_pause_without_a_record),
        cmocka_unit_test(an_unanswered_pause_is_resumed),
        cmocka_unit_test(a_dead_pooler_is_not_waited_for),
        cmocka_unit_test(a_restarted_pooler_is_paused_again),
        cmocka_unit_test(an_operators_pause_is_never_resumed),
        cmocka_unit_test(a_restarted_agent_finishes_its_record),
        cmocka_unit_test(an_unreadable_record_is_read_again),
        cmocka_unit_test(a_failover_kills_stale_connections),
        cmocka_unit_test(a_remote_pooler_is_swept_at_once_or_never),
        cmocka_unit_test(a_watcher_resumes_only_for_a_lost_or_late_claimant),
        cmocka_unit_test(no_pause_is_unrecorded_or_left_behind),
        cmocka_unit_test(the_primary_stops_when_drained_or_late),
        cmocka_unit_test(pause_timeout_counts_from_the_end_of_a_conversion),
        cmocka_unit_test(a_request_is_followed_once),
        cmocka_unit_test(a_stalled_agent_closes_no_pooler),
        cmocka_unit_test(a_route_that_may_work_stays_open),
        cmocka_unit_test(a_closed_pooler_reopens_without_its_timeouts),
        cmocka_unit_test(admits_no_client_that_the_primary_refuses),
        cmocka_unit_test(resets_sessions_in_every_mode),
        cmocka_unit_test(replaces_only_a_wildcard_that_it_wrote),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
