/* Lists the kinds of procedure, maps the stored names of steps and requests to their constants, and checks whether an
 * operator's request is allowed. */

#include "kind.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/raft/state_rotation.h"

#include <assert.h>
#include <string.h>

#define RUNS(machine) (1U << MACHINE_##machine)

static const struct kind kinds[] = {
    {PROCEDURE_ROLLING_RESTART, RUNS(restart) | RUNS(window), .next = rolling_restart_next,
     .refusal = rolling_restart_refusal, .give_up = rolling_restart_give_up},
    {PROCEDURE_SINGLE_RESTART, RUNS(restart), .next = single_restart_next},
    {PROCEDURE_SESSION_SWITCHOVER, RUNS(restart), .next = session_switchover_next},
    {PROCEDURE_SITE_SWITCHOVER, RUNS(site), .next = site_switchover_next, .refusal = site_switchover_refusal},
    {PROCEDURE_BACKUP_SETUP, RUNS(setup) | RUNS(restart) | RUNS(backup), .next = backup_setup_next,
     .refusal = backup_setup_refusal, .waits_for_room = true},
    {PROCEDURE_BACKUP, RUNS(backup), .next = backup_next, .refusal = backup_refusal, .waits_for_room = true},
    {PROCEDURE_BACKUP_VERIFY, RUNS(proof), .next = backup_verify_next, .refusal = backup_verify_refusal,
     .waits_for_room = true},
    {PROCEDURE_SCRUB, RUNS(scrub), .next = scrub_next, .refusal = scrub_refusal, .give_up = scrub_give_up,
     .waits_for_room = true},
    {PROCEDURE_REBOOT, RUNS(reboot), .next = reboot_next, .refusal = reboot_refusal},
    {PROCEDURE_RESTORE, RUNS(restore), .next = restore_next, .refusal = restore_refusal,
     .request_refusal = restore_request_refusal, .give_up = restore_give_up},
    {PROCEDURE_UPGRADE, RUNS(upgrade) | RUNS(backup), .next = upgrade_next, .refusal = upgrade_refusal,
     .request_refusal = upgrade_request_refusal, .give_up = upgrade_give_up},
    {PROCEDURE_ROTATE, RUNS(rotate), .next = rotate_next, .refusal = rotate_refusal},
};

static const struct {
    const char *name;
    unsigned machine;
} steps[UNKNOWN_STEP] = {
    [FIRST_STEP] = {"", ~0U},
#define STEP(machine, constant, name) [constant] = {name, RUNS(machine)},
#include "pgquorum/agent/procedures/procedure_steps.def"
#undef STEP
};

static const char *const requests[UNKNOWN_REQUEST] = {
    [NO_REQUEST] = "",
    [CANCEL_REQUEST] = PROCEDURE_CANCEL,
    [CONFIRM_REQUEST] = "confirm",
    [INSPECT_REQUEST] = "inspect",
    [SWITCH_REQUEST] = "switch",
    [UNDO_REQUEST] = "undo",
    [FINISH_REQUEST] = "finish",
    [ROLLBACK_REQUEST] = "rollback",
    [REDO_REQUEST] = "redo",
};

const struct kind *kind_find(const char *name)
{
    return FIND_NAMED(kinds, LENGTH_OF(kinds), name);
}

enum step_id procedure_at(const struct state_procedure *p)
{
    const struct kind *kind = kind_find(p->kind);

    if (kind == NULL)
        return UNKNOWN_STEP;
    for (enum step_id step = FIRST_STEP; step < UNKNOWN_STEP; step++) {
        if ((steps[step].machine & kind->machines) != 0 && strcmp(steps[step].name, p->step) == 0)
            return step;
    }
    return UNKNOWN_STEP;
}

const char *step_name(enum step_id step)
{
    assert(step < UNKNOWN_STEP);
    return steps[step].name;
}

const char *request_name(enum procedure_request request)
{
    assert(request < UNKNOWN_REQUEST);
    return requests[request];
}

enum procedure_request request_named(const char *name)
{
    enum procedure_request request = NO_REQUEST;

    while (request < UNKNOWN_REQUEST && strcmp(requests[request], name) != 0)
        request++;
    return request;
}

/* Every kind takes the argument "timeout", in the same form as POST /restart. */
uint32_t procedure_timeout_ms(const json_t *arguments)
{
    const json_t *value = restart_arguments_of(arguments).timeout;
    int64_t s;

    if (value == NULL || !value_parse_int(value, "s", &s) || s <= 0 || s > UINT32_MAX / 1000)
        return 0;
    return (uint32_t)s * 1000;
}

const char *procedure_refusal(const struct state *s, const char *name, json_t *arguments)
{
    const struct kind *kind = kind_find(name);
    const char *why;

    if (json_object_get(arguments, "timeout") != NULL && procedure_timeout_ms(arguments) == 0)
        return "Timeout should be a positive number of seconds";
    why = kind == NULL || kind->refusal == NULL ? "there is no such kind of procedure" : kind->refusal(s, arguments);
    return why != NULL ? why : procedure_conflict(s, name, NO_REQUEST, false);
}

/* A later release's procedure can be canceled without its code, unless it says otherwise or owns the transition. */
static bool needs_its_release(const struct state *s, const struct state_procedure *p)
{
    json_auto_t *data = json_from_text(p->data);

    return common_data_of(data).needs_own_cancel ||
           (s->transition.procedure == p->id && s->transition.phase != TRANSITION_NONE);
}

const char *procedure_request_refusal(const struct state *s, const struct state_procedure *p, const char *name)
{
    enum procedure_request request = request_named(name);
    const struct kind *kind = procedure_at(p) != UNKNOWN_STEP ? kind_find(p->kind) : NULL;
    const char *why = request == CANCEL_REQUEST ? NULL : "this kind of procedure can only be canceled";

    if (kind == NULL && needs_its_release(s, p))
        return "only the later release that began this procedure can end it safely; install that on all members";
    if (kind != NULL && kind->request_refusal != NULL)
        why = kind->request_refusal(s, p, request);
    return why != NULL ? why : procedure_conflict(s, p->kind, request, false);
}
