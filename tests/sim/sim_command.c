#include "sim_command.h"

#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "sim_check.h"
#include "sim_members.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

enum { PROPOSAL_MS = 1000, MAX_PAUSE_S = 20 };

/* ---- arguments; NULL: the command line would refuse ---- */

static uint64_t below(struct sim *s, uint64_t n)
{
    return sim_draw(s, SIM_STREAM_FAULT, n);
}

/* A member that may lead, NULL none. */
static const struct sim_node *draw_member(struct sim *s, const char *except, unsigned *ret_choices)
{
    const struct sim_node *choices[SIM_NODES_MAX];

    *ret_choices = 0;
    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (!n->config.tags.nofailover && !same_text(n->name, except))
            choices[(*ret_choices)++] = n;
    }
    return *ret_choices > 0 ? choices[below(s, *ret_choices)] : NULL;
}

static json_t *no_arguments(struct sim_node *n)
{
    (void)n;
    return json_object();
}

/* The target is the newest acknowledged commit. The model of the logical consumer knows only one history. */
static json_t *restore_to(struct sim_node *n, const char *except, const char *place)
{
    struct sim *s = n->sim;
    struct sim_pos target = s->clients.acked;
    unsigned choices;
    const struct sim_node *worker = draw_member(s, except, &choices);

    if (worker == NULL || s->setup.slots || target.branch == 0)
        return NULL;
    return json_pack("{s:s, s:s, s:o}", "worker", worker->name, "place", place, "name",
                     json_sprintf("%u/%" PRIu64, target.branch, target.lsn));
}

static json_t *restore_on_standby(struct sim_node *n)
{
    return restore_to(n, dcs_state(n->dcs)->lock.holder, PLACE_STANDBY);
}

static json_t *restore_beside(struct sim_node *n)
{
    return restore_to(n, "", PLACE_BESIDE);
}

static json_t *restore_in_place(struct sim_node *n)
{
    return restore_to(n, "", PLACE_OVERWRITE);
}

static json_t *upgrade(struct sim_node *n)
{
    unsigned standbys;
    const struct sim_node *keeper = draw_member(n->sim, dcs_state(n->dcs)->lock.holder, &standbys);
    bool keeps = keeper != NULL && below(n->sim, 4) != 0;

    if (n->sim->setup.slots)
        return NULL;
    return json_pack("{s:i, s:s, s:b, s:i}", "to", 17, "keeper", keeps ? keeper->name : "", "standby", standbys > keeps,
                     "max_pause", MAX_PAUSE_S);
}

/* ---- the commands ---- */

/* A new kind or request gets a row here, and its jobs a model beside those of sim_restore.c. */
static const struct row {
    const char *name, *kind;
    json_t *(*arguments)(struct sim_node *n); /* it starts a procedure, or ... */
    enum procedure_request request;           /* ... makes this request of the open one */
    unsigned weight;
    bool concludes; /* it is a way forward for a parked procedure */
} rows[] = {
    {"rolling-restart", PROCEDURE_ROLLING_RESTART, no_arguments, NO_REQUEST, 2, false},
    {"rolling-restart-cancel", PROCEDURE_ROLLING_RESTART, NULL, CANCEL_REQUEST, 2, false},
    {"reboot", PROCEDURE_REBOOT, sim_reboot_arguments, NO_REQUEST, 5, false},
    {"reboot-cancel", PROCEDURE_REBOOT, NULL, CANCEL_REQUEST, 1, true},
    {"restore", PROCEDURE_RESTORE, restore_on_standby, NO_REQUEST, 2, false},
    {"restore-beside", PROCEDURE_RESTORE, restore_beside, NO_REQUEST, 2, false},
    {"restore-overwrite", PROCEDURE_RESTORE, restore_in_place, NO_REQUEST, 1, false},
    {"restore-inspect", PROCEDURE_RESTORE, NULL, INSPECT_REQUEST, 1, false},
    {"restore-cancel", PROCEDURE_RESTORE, NULL, CANCEL_REQUEST, 1, true},
    {"restore-switch", PROCEDURE_RESTORE, NULL, SWITCH_REQUEST, 8, true},
    {"restore-undo", PROCEDURE_RESTORE, NULL, UNDO_REQUEST, 3, true},
    {"restore-finish", PROCEDURE_RESTORE, NULL, FINISH_REQUEST, 3, true},
    {"upgrade", PROCEDURE_UPGRADE, upgrade, NO_REQUEST, 8, false},
    {"upgrade-cancel", PROCEDURE_UPGRADE, NULL, CANCEL_REQUEST, 1, true},
    {"upgrade-confirm", PROCEDURE_UPGRADE, NULL, CONFIRM_REQUEST, 10, true},
    {"upgrade-rollback", PROCEDURE_UPGRADE, NULL, ROLLBACK_REQUEST, 4, true},
    {"upgrade-redo", PROCEDURE_UPGRADE, NULL, REDO_REQUEST, 6, true},
    {"upgrade-finish", PROCEDURE_UPGRADE, NULL, FINISH_REQUEST, 2, true},
    {"scrub", PROCEDURE_SCRUB, no_arguments, NO_REQUEST, 4, false},
    {"scrub-cancel", PROCEDURE_SCRUB, NULL, CANCEL_REQUEST, 1, false},
};
enum { ROWS = sizeof(rows) / sizeof(rows[0]) };
_Static_assert((int)ROWS <= (int)SIM_STATS_COMMANDS, "the statistics have room for every command");

unsigned sim_commands_nr(void)
{
    return ROWS;
}

const char *sim_command_name(unsigned command)
{
    assert(command < ROWS);
    return rows[command].name;
}

unsigned sim_command_weight(unsigned command)
{
    assert(command < ROWS);
    return rows[command].weight;
}

static void answered(void *ctx, int err, uint64_t index, const char *reason)
{
    uint64_t *accepted = ctx;

    (void)index;
    (void)reason;
    *accepted += err == 0;
}

static bool propose(struct sim_node *n, const struct row *row, const struct state_procedure *record)
{
    struct command c = {.type = COMMAND_PROCEDURE,
                        .procedure = {.expected_version = dcs_state(n->dcs)->procedures.version, .record = *record}};

    sim_touch(n);
    return dcs_propose(n->dcs, &c, PROPOSAL_MS, answered, &n->sim->stats.commands[row - rows].accepted) == 0;
}

static bool start(struct sim_node *n, const struct row *row)
{
    json_auto_t *arguments = row->arguments(n);
    char text[REASON_LEN] = "";
    struct state_procedure record = {.arguments = text};

    if (arguments == NULL || procedure_refusal(dcs_state(n->dcs), row->kind, arguments) != NULL)
        return false;
    json_dumpb(arguments, text, sizeof(text) - 1, JSON_COMPACT);
    snprintf(record.kind, sizeof(record.kind), "%s", row->kind);
    sim_note(n->sim, n, "  %s", text);
    return propose(n, row, &record);
}

static bool steer(struct sim_node *n, const struct row *row)
{
    const struct state *state = dcs_state(n->dcs);
    const struct state_procedure *p = procedure_newest(&state->procedures, row->kind, false);
    struct state_procedure next;

    if (p == NULL || p->state > PROCEDURE_PARKED ||
        procedure_request_refusal(state, p, request_name(row->request)) != NULL)
        return false;
    next = *p;
    next.state = PROCEDURE_RUNNING;
    next.log = p->state == PROCEDURE_PARKED ? NULL : p->log;
    snprintf(next.request, sizeof(next.request), "%s", request_name(row->request));
    return propose(n, row, &next);
}

bool sim_command_give(struct sim_node *n, unsigned command)
{
    assert(command < ROWS && n->agent_up);
    n->sim->stats.commands[command].given++;
    return dcs_ready(n->dcs) && (rows[command].arguments != NULL ? start : steer)(n, &rows[command]);
}

/* ---- the end ---- */

static bool give_last(struct sim_node *n, const struct row *row)
{
    if (!sim_command_give(n, (unsigned)(row - rows)))
        return false;
    sim_note(n->sim, n, "ORDER %s", row->name);
    return true;
}

/* In failsafe mode, a restore refuses the members that the last primary did not know. If that is all of them, it
 * advises `pgquorum recover`. */
static bool any_may_inherit(const struct sim *s, const struct state *state)
{
    return ANY_OF(s->nodes, s->nodes_nr, n, !n->config.tags.nofailover && state_may_inherit(state, n->name));
}

bool sim_commands_conclude(struct sim *s)
{
    struct sim_node *n = sim_informed(s);
    const struct state_procedures *all = n != NULL ? &dcs_state(n->dcs)->procedures : NULL;
    bool parked = false, overwritten, must_switch;

    if (all == NULL || state_running_procedure(all) != NULL)
        return false;
    for (unsigned i = 0; i < all->nr; i++)
        parked = parked || all->list[i].state == PROCEDURE_PARKED;
    /* A restore in place that has not switched may have overwritten the only data that could lead. */
    overwritten = s->restore.overwritten != NULL && sim_primary(s) == NULL;
    if (overwritten && !any_may_inherit(s, dcs_state(n->dcs))) {
        sim_recover_and_reseed(&s->nodes[s->restore.overwritten->index]);
        return false;
    }
    must_switch = overwritten && state_may_inherit(dcs_state(n->dcs), s->restore.overwritten->name);
    for (unsigned i = 0, first = (unsigned)below(s, ROWS); i < ROWS; i++) {
        const struct row *row = &rows[(first + i) % ROWS];
        bool helps = parked ? row->concludes && !(must_switch && row->request == CANCEL_REQUEST)
                            : overwritten && row->arguments == restore_in_place;

        if (helps && give_last(n, row))
            break;
    }
    return !parked && !overwritten;
}

/* Of several restores that were proposed, the model follows the one that was accepted. */
static void adopt_restore(struct sim *s, const struct state_procedure *p)
{
    json_auto_t *arguments = json_from_text(p->arguments);
    struct restore_arguments given = restore_arguments_of(arguments);
    char *lsn;

    if (given.name[0] == '\0') /* a test has set the target */
        return;
    s->restore.target.branch = (unsigned)strtoul(given.name, &lsn, 10);
    s->restore.target.lsn = strtoull(lsn + 1, NULL, 10);
    s->restore.forced = same_text(given.place, PLACE_OVERWRITE);
}

void sim_commands_applied(struct sim *s, const struct state *state)
{
    const struct state_procedure *p = state_running_procedure(&state->procedures);

    if (state->procedures.version == s->procedures_version)
        return;
    s->procedures_version = state->procedures.version;
    sim_moment(s, SIM_STEPPED);
    sim_reboot_applied(s, state);
    if (p == NULL) {
        sim_note(s, NULL, "PROCEDURE none runs");
        return;
    }
    sim_note(s, NULL, "PROCEDURE %s at '%s' on '%s', request '%s'", p->kind, p->step, p->member, p->request);
    if (same_text(p->kind, PROCEDURE_RESTORE))
        adopt_restore(s, p);
}
