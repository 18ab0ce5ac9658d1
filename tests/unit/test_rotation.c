/* Visits every state of three rotations in a row. Between any two events a member may be lost or fall behind, and the
 * operator may cancel. Once, between two rotations, a host is replaced or `recover` loses a step. */

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/json.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#define ID(digit) "0000000000000000000000000000000" digit

enum { MEMBERS = 3 }; /* the last is a witness */
enum { ROTATIONS = 3 };
enum { VERSION = 100 };

static const struct state idle;

static const char *const names[MEMBERS] = {"n0", "n1", "w"};
static const char *const secrets[ROTATIONS + 1] = {ID("0"), ID("1"), ID("2"), ID("3")}; /* each is its own ID */

struct position { /* secret 0: none */
    uint8_t secret, stage;
};

struct world { /* bytes only, so that it is its own key */
    uint8_t rotations, running, disturbed;
    struct position wanted, earlier;
    struct member {
        uint8_t used, accepted; /* the same if it accepts no second one */
        struct position own;
        struct position seen; /* it may still be storing this one when the record changes */
        uint8_t current, reported;
    } members[MEMBERS];
    char step[16];
};

static json_t *visited;
static struct world *pending;
static size_t pending_nr;
static unsigned successes, settlements;

static json_t *position_json(struct position p)
{
    return p.secret != 0 ? json_pack("{s:s, s:i}", "id", secrets[p.secret], "stage", p.stage) : NULL;
}

static uint8_t secret_number(const char *text)
{
    return text[0] != '\0' ? (uint8_t)atoi(text) : 0;
}

static bool is_due(const struct member *m)
{
    json_t *own = position_json(m->own), *wanted = position_json(m->seen);
    bool due = rotation_is_due(own, wanted);

    json_decref(own);
    json_decref(wanted);
    return due;
}

static void reach(const struct world *w)
{
    /* Every member accepts the secret that any other member uses (S39). */
    for (const struct member *a = w->members; a < w->members + MEMBERS; a++) {
        for (const struct member *b = w->members; b < w->members + MEMBERS; b++)
            assert_true(a->used == b->used || a->used == b->accepted);
    }
    if (json_object_getn(visited, (const char *)w, sizeof(*w)) != NULL)
        return;
    json_object_setn_new_nocheck(visited, (const char *)w, sizeof(*w), json_true());
    pending = realloc(pending, (pending_nr + 1) * sizeof(*w));
    pending[pending_nr++] = *w;
}

static void change_record(struct world *w, bool running, const char *step)
{
    w->running = running;
    memset(w->step, 0, sizeof(w->step));
    memcpy(w->step, step, strlen(step));
    if (!running && w->wanted.secret != 0)
        w->earlier = w->wanted;
    if (!running)
        w->wanted = (struct position){0};
    for (unsigned i = 0; i < MEMBERS; i++)
        w->members[i].current = w->members[i].reported = false;
    reach(w);
}

/* The decision at once, and the one after an hour if there was none. `lost`: a member that does not answer, or -1. */
static void decide(const struct world *w, const char *request, int lost, struct procedure_step *ret)
{
    static struct member_status statuses[MEMBERS];
    struct procedure_view view = {.now_ms = 1,
                                  .version = VERSION,
                                  .members_nr = MEMBERS - 1,
                                  .witnesses_nr = 1,
                                  .procedures = &idle.procedures,
                                  .state = &idle};
    struct state_procedure p = {.id = w->rotations, .kind = PROCEDURE_ROTATE};
    json_t *data = json_pack("{s:{s:o*}, s:{s:o*}, s:{}}", "want", "raft", position_json(w->wanted), "earlier", "raft",
                             position_json(w->earlier), "rotated");
    struct procedure_clock watch = {0};

    snprintf(p.step, sizeof(p.step), "%s", w->step);
    snprintf(p.request, sizeof(p.request), "%s", request);
    p.data = json_dumps(data, 0);
    assert_true(asprintf(&p.arguments, "{\"raft\": \"%s\"}", secrets[w->rotations]) > 0);
    for (int i = 0; i < MEMBERS; i++) {
        json_t *report = json_pack("{s:o*, s:i}", "raft", position_json(w->members[i].own), "version",
                                   VERSION - !w->members[i].reported);

        statuses[i].rotation = json_dumps(report, 0);
        view.members[i] = (struct procedure_member){.name = names[i], .status = i == lost ? NULL : &statuses[i]};
        json_decref(report);
    }
    procedure_next(&view, &p, &watch, ret);
    view.now_ms += 3600000;
    if (!ret->changed)
        procedure_next(&view, &p, &watch, ret);
    for (int i = 0; i < MEMBERS; i++)
        free(statuses[i].rotation);
    state_procedure_close(&p);
    json_decref(data);
}

static void lead(struct world w, const char *request, int lost)
{
    struct procedure_step step;
    const json_t *wanted;
    json_t *data;

    decide(&w, request, lost, &step);
    /* The rotation advances or ends, whichever member is lost (L14). */
    assert_true(step.changed);
    assert_null(step.breach);
    assert_true(lost < 0 || step.record.state == PROCEDURE_FAILED);
    data = json_from_text(step.record.data);
    wanted = json_object_get(json_object_get(data, "want"), "raft");
    w.wanted = (struct position){secret_number(member_text(wanted, "id")), (uint8_t)member_count(wanted, "stage")};
    settlements += step.record.state == PROCEDURE_RUNNING && wanted != NULL && w.wanted.secret != w.rotations;
    for (unsigned i = 0; step.record.state == PROCEDURE_SUCCEEDED && i < MEMBERS; i++) {
        assert_true(w.members[i].used == w.rotations && w.members[i].accepted == w.rotations);
        successes++;
    }
    change_record(&w, step.record.state == PROCEDURE_RUNNING, step.record.step);
    json_decref(data);
    procedure_step_close(&step);
}

/* What rotation_driver.c does next. */
static void follow(struct world w, unsigned i)
{
    struct member *m = &w.members[i];
    const char *used = secrets[m->used], *accepted = m->accepted != m->used ? secrets[m->accepted] : NULL;

    if (is_due(m)) {
        rotation_apply(m->seen.stage, secrets[m->seen.secret], &used, &accepted);
        m->used = secret_number(used);
        m->accepted = secret_number(accepted != NULL ? accepted : used);
        m->own = m->seen;
        m->seen = (struct position){0};
    } else if (!m->current && w.running) {
        m->seen = w.wanted;
        m->seen = is_due(m) ? m->seen : (struct position){0};
        m->current = true;
        m->reported = m->seen.secret == 0;
    } else if (!w.running && w.earlier.stage == STAGE_USE) {
        m->seen = w.earlier;
        m->seen = is_due(m) ? m->seen : (struct position){0};
    } else {
        m->reported = m->current;
    }
    reach(&w);
}

static void crash(struct world w, unsigned i)
{
    w.members[i].seen = (struct position){0};
    w.members[i].current = w.members[i].reported = false;
    reach(&w);
}

/* A host that joins gets a member's secrets, but not its stage. */
static void replace(struct world w, unsigned i)
{
    w.disturbed = true;
    w.members[i].own = (struct position){0};
    crash(w, i);
}

static void lose_the_switch(struct world w)
{
    w.disturbed = true;
    w.earlier.stage = STAGE_ACCEPT;
    for (unsigned i = 0; i < MEMBERS; i++) /* `recover` needs stopped agents */
        w.members[i].seen = (struct position){0};
    reach(&w);
}

static void test_every_state(void **unused)
{
    (void)unused;
    visited = json_object();
    reach(&(struct world){0});
    while (pending_nr > 0) {
        struct world w = pending[--pending_nr];
        bool all = true;

        for (unsigned i = 0; i < MEMBERS; i++) {
            follow(w, i);
            crash(w, i);
            all = all && w.members[i].reported;
        }
        if (w.running)
            lead(w, "", -1);
        if (w.running && all) { /* elsewhere the deadline has the same effect */
            lead(w, PROCEDURE_CANCEL, -1);
            for (int i = 0; i < MEMBERS; i++)
                lead(w, "", i);
        }
        if (!w.running && !w.disturbed && w.rotations == 1)
            replace(w, 0);
        if (!w.running && !w.disturbed && w.rotations == 1 && w.earlier.stage == STAGE_USE)
            lose_the_switch(w);
        if (!w.running && w.rotations < ROTATIONS) {
            w.rotations++;
            change_record(&w, true, "");
        }
    }
    print_message("%zu states\n", json_object_size(visited));
    assert_true(successes > 0 && settlements > 0);
    json_decref(visited);
    free(pending);
}

static void test_roles_alternate(void **unused)
{
    char role[NAME_LEN];

    (void)unused;
    assert_string_equal(rotation_other_role("postgres", true, role), "pgquorum");
    assert_string_equal(rotation_other_role("pgquorum", true, role), "pgquorum_alt");
    assert_string_equal(rotation_other_role("pgquorum_alt", true, role), "pgquorum");
    assert_string_equal(rotation_other_role("replicator", false, role), "replicator_alt");
    assert_string_equal(rotation_other_role("replicator_alt", false, role), "replicator");
}

/* Runs the last step of a rotation with this ID and these arguments. */
static void succeed(struct state_procedures *all, uint64_t id, const char *arguments)
{
    struct procedure_view view = {.version = id, .procedures = all, .state = &idle};
    struct state_procedure p = {.id = id, .kind = PROCEDURE_ROTATE, .arguments = strdup(arguments)};
    struct procedure_step step;

    while (p.state == PROCEDURE_RUNNING) {
        procedure_next(&view, &p, &(struct procedure_clock){0}, &step);
        state_procedure_close(&p);
        p = step.record;
    }
    assert_int_equal(p.state, PROCEDURE_SUCCEEDED);
    all->list[all->nr++] = p;
}

static void test_a_removal_is_covered_by_later_secrets_only(void **unused)
{
    struct state_procedures all = {0};

    (void)unused;
    succeed(&all, 10, "{\"raft\": \"" ID("1") "\", \"authority\": \"" ID("2") "\", \"trust_only\": true}");
    succeed(&all, 30, "{\"raft\": true, \"api\": true, \"database\": true}");
    assert_false(rotation_covers(&all, 5));
    succeed(&all, 40, "{\"authority\": \"finish\"}");
    assert_true(rotation_covers(&all, 5));
    assert_false(rotation_covers(&all, 20)); /* that host has the key of the authority of 10 */
    succeed(&all, 50, "{\"authority\": \"" ID("3") "\"}");
    assert_true(rotation_covers(&all, 20));
    assert_false(rotation_covers(&all, 35));
    succeed(&all, 60, "{\"postgres\": true}");
    succeed(&all, 80, "{\"raft\": true, \"api\": true, \"database\": true, \"authority\": true}");
    assert_true(rotation_covers(&all, 55));
    assert_false(rotation_covers(&all, 70)); /* every member has got that password of postgres */
    while (all.nr > 0)
        state_procedure_close(&all.list[--all.nr]);
}

static void add_canceled(struct state_procedures *all, const char *data)
{
    all->list[all->nr++] = (struct state_procedure){
        .kind = PROCEDURE_ROTATE, .state = PROCEDURE_CANCELED, .data = data != NULL ? strdup(data) : NULL};
}

static const char *remedy(const struct state_procedures *all)
{
    static char words[NAME_LEN];

    return rotation_unfinished(all, words) ? words : "none";
}

static void assert_standing(const struct state_procedures *all, const char *parts)
{
    json_auto_t *standing = rotation_standing(all);

    for (unsigned part = 0; part < ROTATION_PARTS; part++)
        assert_int_equal(!json_given(standing, rotation_parts[part]), !strstr(parts, rotation_parts[part]));
}

#define AT(part, stage) "\"" part "\": {\"id\": \"" ID("1") "\", \"stage\": " #stage "}"

static void test_an_unfinished_stage_outlasts_its_record(void **unused)
{
    struct state_procedures all = {0};

    (void)unused;
    assert_string_equal(remedy(&all), "none");
    add_canceled(&all, "{\"want\": {" AT("raft", 2) "," AT("api", 1) "," AT("postgres", 2) "," AT("authority", 2) "}}");
    add_canceled(&all, NULL); /* by `recover` */
    assert_string_equal(remedy(&all), " --now raft api --postgres authority");
    assert_standing(&all, "raft authority");
    succeed(&all, 10, "{\"api\": \"" ID("2") "\", \"postgres\": \"" ID("3") "\", \"authority\": true}");
    state_procedure_close(&all.list[0]); /* it makes room */
    assert_string_equal(remedy(&all), " raft");
    assert_standing(&all, "raft postgres");
    succeed(&all, 20, "{\"raft\": \"" ID("4") "\", \"authority\": \"" ID("1") "\", \"trust_only\": true}");
    assert_string_equal(remedy(&all), "none");
    assert_standing(&all, "postgres");
    add_canceled(&all, "{\"want\": {" AT("authority", 2) "}}");
    assert_string_equal(remedy(&all), " --finish");
    while (all.nr > 0)
        state_procedure_close(&all.list[--all.nr]);
}

static void test_nothing_is_dropped_before_the_standbys_stream(void **unused)
{
    char report[] = "{\"version\": 1}", data[] = "{\"want\": {}, \"streamed\": {\"n0\": true}}";
    char arguments[] = "{\"database\": \"" ID("1") "\"}";
    struct member_status s = {.state = PG_RUNNING, .role = ROLE_REPLICA, .postmaster_start_us = 1};
    struct procedure_view view = {.version = 1, .members_nr = 1, .members = {{.name = "n0", .status = &s}}};
    struct state_procedure p = {.kind = PROCEDURE_ROTATE, .step = "use", .arguments = arguments, .data = data};
    struct procedure_step step;

    (void)unused;
    s.procedure_version = 1;
    s.rotation = report;
    procedure_next(&view, &p, &(struct procedure_clock){0}, &step);
    assert_string_equal(step.waiting, "member n0: it does not stream");
    s.streaming = true;
    procedure_next(&view, &p, &(struct procedure_clock){0}, &step);
    assert_string_equal(step.record.step, "drop");
    procedure_step_close(&step);
}

static void test_refusals(void **unused)
{
    static const char *const refused[] = {"{}", "{\"raft\": \"a password\"}", "{\"raft\": \"finish\"}",
                                          "{\"authority\": \"finish\"}",
                                          "{\"postgres\": \"0123456789abcdef0123456789abcdef\"}"};
    static struct state state;

    (void)unused;
    for (size_t i = 0; i < sizeof(refused) / sizeof(refused[0]); i++) {
        json_t *arguments = json_from_text(refused[i]);

        assert_non_null(procedure_refusal(&state, PROCEDURE_ROTATE, arguments));
        json_decref(arguments);
    }
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_state),
        cmocka_unit_test(test_roles_alternate),
        cmocka_unit_test(test_a_removal_is_covered_by_later_secrets_only),
        cmocka_unit_test(test_an_unfinished_stage_outlasts_its_record),
        cmocka_unit_test(test_nothing_is_dropped_before_the_standbys_stream),
        cmocka_unit_test(test_refusals),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
