/* The state machine for one PgBouncer (pooler.h). It chooses the next step, and driver.c carries it out. */

#include "pooler.h"

#include <assert.h>
#include <stddef.h>

enum {
    INSPECT_EVERY_MS = 5000,
    RETRY_MS = 1000,
    RELOAD_RETRY_MS = 5000,
    LOGINS_EVERY_MS = 2,
    PREPARE_MS = 1000,      /* the longest wait before PAUSE, unless half of drain_timeout is less */
    CLAIMANT_MS = 1000,     /* another agent that has paused a remote pooler gets so long to resume it */
    REMOTE_SWEEP_MS = 2000, /* later, connections through the virtual IP lead to the new primary */
};

static bool owes_resume(const struct pooler *p)
{
    return p->state == POOLER_PAUSING || p->state == POOLER_PAUSED || p->state == POOLER_RESUMING;
}

static bool is_free(const struct pooler *p)
{
    return p->state == POOLER_ACTIVE || p->state == POOLER_HELD;
}

static void check(const struct pooler *p)
{
    assert(p->step != STEP_PAUSE || (p->state == POOLER_PAUSING && p->record == RECORD_PAUSE));
    assert(p->state != POOLER_PAUSING || p->step == STEP_PAUSE);
    assert(!owes_resume(p) || p->record == RECORD_PAUSE);
    assert(p->step != STEP_RESUME || p->state == POOLER_RESUMING);
    assert((p->step != STEP_KILL && p->step != STEP_RESUME_KILLED) || p->record == RECORD_KILL);
    assert(p->step != STEP_ERASE_RECORD || p->record == RECORD_OBSOLETE);
    assert(is_free(p) ? p->record != RECORD_PAUSE : p->record != RECORD_KILL);
}

static void enter(struct pooler *p, enum pooler_state state)
{
    p->state = state;
    p->until_ms = 0;
    p->quiet = false;
    if (is_free(p) && p->record == RECORD_PAUSE)
        p->record = RECORD_OBSOLETE;
}

/* ---- input ---- */

static void note_changes(struct pooler *p, const struct pooler_input *in)
{
    if (in->request != p->request && in->request != 0) {
        p->excused = p->hung;
        p->inspect_ms = p->console_ms = p->record_ms = 0;
    }
    p->request = in->request;
    if (in->route_version != p->route_version) {
        p->route_version = in->route_version;
        p->route = ROUTE_UNWRITTEN;
        p->route_ms = p->console_ms = 0;
    }
    if (p->remote && in->takeover != 0 && in->takeover != p->takeover && p->sweep == SWEEP_NONE) {
        p->takeover = in->takeover;
        p->sweep = SWEEP_DUE;
        p->sweep_until_ms = in->now_ms + REMOTE_SWEEP_MS;
        p->inspect_ms = p->console_ms = 0;
    }
    if (p->remote && in->now_ms >= p->sweep_until_ms)
        p->sweep = SWEEP_NONE;
}

/* Follows another agent's pause of a remote pooler, and resumes the pooler if that agent is lost or late. */
static void watch(struct pooler *p, const struct pooler_input *in)
{
    if (in->claim == CLAIM_NONE) {
        enter(p, POOLER_ACTIVE);
    } else if (in->moving && in->request == 0) {
        p->until_ms = 0;
    } else if (in->claim == CLAIM_LOST || (p->until_ms != 0 && in->now_ms >= p->until_ms)) {
        p->record = RECORD_PAUSE; /* even if the record could not be written */
        enter(p, POOLER_RESUMING);
    } else if (p->until_ms == 0) {
        p->until_ms = in->now_ms + CLAIMANT_MS;
    }
}

static void change_state(struct pooler *p, const struct pooler_input *in)
{
    uint32_t prepare_ms = in->drain_timeout_ms / 2 < PREPARE_MS ? in->drain_timeout_ms / 2 : PREPARE_MS;

    if (is_free(p) && in->claim == CLAIM_LIVE && in->moving && in->request == 0 && p->record != RECORD_UNREAD &&
        p->record != RECORD_KILL) {
        p->sweep = SWEEP_NONE;
        enter(p, POOLER_WATCHING);
    } else if (p->state == POOLER_WATCHING) {
        watch(p, in);
    } else if (p->state == POOLER_PREPARING && in->request == 0) {
        enter(p, POOLER_ACTIVE);
    } else if (p->state == POOLER_PREPARING && p->until_ms == 0) {
        p->until_ms = in->now_ms + prepare_ms;
    } else if (p->state == POOLER_PAUSED && !in->moving) {
        enter(p, POOLER_RESUMING);
        p->console_ms = 0;
    }
}

/* ---- the next step ---- */

static enum pooler_step file_step(const struct pooler *p, uint64_t now_ms)
{
    bool may_record = now_ms >= p->record_ms;

    if (may_record && is_free(p) && p->record == RECORD_UNREAD)
        return STEP_READ_RECORD;
    if (may_record && !is_free(p) && p->record != RECORD_PAUSE)
        return STEP_RECORD_PAUSE;
    if (p->sweep == SWEEP_FOUND && p->record != RECORD_KILL)
        return STEP_RECORD_KILL;
    if (may_record && p->record == RECORD_OBSOLETE)
        return STEP_ERASE_RECORD;
    return !p->remote && p->route == ROUTE_UNWRITTEN && now_ms >= p->route_ms ? STEP_WRITE_INCLUDE : STEP_NONE;
}

/* PAUSE closes a server connection that is logging in. PgBouncer counts that as a failed login, and after RESUME it
 * rejects queries until another login has succeeded. So PAUSE waits for a moment without logins. */
static enum pooler_step prepare_step(const struct pooler *p, const struct pooler_input *in)
{
    if (p->record != RECORD_PAUSE)
        return STEP_NONE;
    if (p->quiet || in->now_ms >= p->until_ms)
        return STEP_PAUSE;
    return in->witnessed && in->now_ms >= p->logins_ms ? STEP_COUNT_LOGINS : STEP_NONE;
}

static enum pooler_step console_step(const struct pooler *p, const struct pooler_input *in)
{
    if (in->now_ms < p->console_ms || p->state == POOLER_WATCHING)
        return STEP_NONE;
    if (p->record == RECORD_KILL)
        return p->sweep == SWEEP_FOUND ? STEP_KILL : STEP_RESUME_KILLED;
    if (in->now_ms >= p->inspect_ms)
        return STEP_INSPECT;
    if (p->route == ROUTE_OUTDATED)
        return STEP_RELOAD;
    if (p->state == POOLER_RESUMING)
        return STEP_RESUME;
    if (p->state == POOLER_PREPARING)
        return prepare_step(p, in);
    if (p->state == POOLER_ACTIVE && p->sweep == SWEEP_DUE && (p->remote || p->route == ROUTE_LOADED))
        return STEP_FIND_STALE;
    return STEP_NONE;
}

enum pooler_step pooler_advance(struct pooler *p, const struct pooler_input *in)
{
    assert(in->request == 0 || in->moving);
    assert(in->claim == CLAIM_NONE || p->remote);
    if (p->step != STEP_NONE)
        return STEP_NONE;
    note_changes(p, in);
    change_state(p, in);
    p->step = file_step(p, in->now_ms);
    if (p->step == STEP_NONE)
        p->step = console_step(p, in);
    if (p->step == STEP_PAUSE)
        enter(p, POOLER_PAUSING);
    p->probing = p->state == POOLER_HELD || (p->request != 0 && (p->state == POOLER_ACTIVE || owes_resume(p)));
    check(p);
    return p->step;
}

/* ---- results ---- */

static void finish_file(struct pooler *p, const struct pooler_result *r, uint64_t now_ms)
{
    bool ok = r->outcome == OUTCOME_OK;

    if (p->step == STEP_WRITE_INCLUDE) {
        p->route = ok ? ROUTE_WRITTEN : ROUTE_UNWRITTEN;
        p->route_ms = ok ? 0 : now_ms + RETRY_MS;
        p->inspect_ms = ok ? 0 : p->inspect_ms;
    } else if (p->step == STEP_READ_RECORD) {
        p->record = ok ? r->record : RECORD_UNREAD;
        p->record_ms = ok ? 0 : now_ms + RETRY_MS;
        if (p->record == RECORD_PAUSE)
            enter(p, POOLER_PAUSED);
    } else if (!ok) {
        p->record = RECORD_OBSOLETE;
        p->record_ms = now_ms + RETRY_MS;
        p->excused = true;
        if (p->step == STEP_RECORD_KILL)
            p->sweep = SWEEP_NONE;
    } else if (p->step == STEP_ERASE_RECORD) {
        p->record = RECORD_NONE;
    } else {
        p->record = p->step == STEP_RECORD_PAUSE ? RECORD_PAUSE : RECORD_KILL;
    }
}

static void inspected_route(struct pooler *p, const struct pooler_result *r, uint64_t now_ms)
{
    if (p->remote || p->route == ROUTE_UNWRITTEN)
        return;
    if (r->elsewhere)
        p->sweep = SWEEP_DUE;
    if (!r->outdated) {
        p->route = r->doubted ? ROUTE_OUTDATED : ROUTE_LOADED;
    } else if (p->route != ROUTE_RELOADED) {
        p->route = ROUTE_OUTDATED;
    } else {
        p->route = ROUTE_UNWRITTEN;
        p->route_ms = now_ms + RELOAD_RETRY_MS;
    }
}

static void inspected(struct pooler *p, const struct pooler_result *r, uint64_t now_ms)
{
    inspected_route(p, r, now_ms);
    if (is_free(p) && r->paused) {
        enter(p, POOLER_HELD);
        p->excused = true;
    } else if ((is_free(p) || p->state == POOLER_PAUSED) && !r->paused && p->request != 0) {
        enter(p, POOLER_PREPARING);
        p->excused = false;
    } else if (p->state == POOLER_HELD) {
        enter(p, POOLER_ACTIVE);
    }
    p->inspect_ms = now_ms + (p->state == POOLER_HELD ? RETRY_MS : INSPECT_EVERY_MS);
}

static void console_failed(struct pooler *p, enum pooler_outcome outcome, uint64_t now_ms)
{
    /* A pooler that does not drain is not unreachable. */
    p->console_ms = p->step == STEP_PAUSE && outcome == OUTCOME_TIMEOUT ? 0 : now_ms + RETRY_MS;
    p->inspect_ms = 0;
    p->excused = true;
    p->quiet = false;
    if (p->step == STEP_PAUSE) /* the PAUSE may have taken effect */
        enter(p, POOLER_PAUSED);
    if (p->step == STEP_KILL)
        p->sweep = SWEEP_NONE;
}

static void finish_console(struct pooler *p, const struct pooler_result *r, uint64_t now_ms)
{
    bool refused = r->outcome == OUTCOME_ALREADY_PAUSED;

    switch (p->step) {
    case STEP_INSPECT:
        inspected(p, r, now_ms);
        break;
    case STEP_RELOAD:
        p->route = ROUTE_RELOADED;
        p->inspect_ms = 0;
        break;
    case STEP_COUNT_LOGINS:
        p->quiet = r->count == 0;
        p->by_session = r->by_session;
        p->logins_ms = now_ms + LOGINS_EVERY_MS;
        break;
    case STEP_PAUSE:
        enter(p, refused ? POOLER_HELD : POOLER_PAUSED);
        p->excused = refused;
        break;
    case STEP_RESUME:
        enter(p, POOLER_ACTIVE);
        if (p->request != 0)
            p->inspect_ms = 0;
        break;
    case STEP_FIND_STALE:
        p->sweep = r->count > 0 ? SWEEP_FOUND : SWEEP_NONE;
        break;
    case STEP_KILL:
        p->sweep = refused ? SWEEP_DUE : SWEEP_NONE;
        if (refused)
            enter(p, POOLER_HELD);
        break;
    default:
        assert(p->step == STEP_RESUME_KILLED);
        p->record = RECORD_OBSOLETE;
    }
}

void pooler_finish(struct pooler *p, const struct pooler_result *result, uint64_t now_ms)
{
    assert(p->step != STEP_NONE);
    if (p->step < STEP_INSPECT) {
        finish_file(p, result, now_ms);
    } else {
        p->hung = result->outcome == OUTCOME_TIMEOUT && p->step != STEP_PAUSE;
        if (result->outcome == OUTCOME_FAILED || result->outcome == OUTCOME_TIMEOUT)
            console_failed(p, result->outcome, now_ms);
        else
            finish_console(p, result, now_ms);
    }
    p->step = STEP_NONE;
    check(p);
}

void pooler_disconnected(struct pooler *p)
{
    p->inspect_ms = 0;
}

void pooler_reconfigured(struct pooler *p)
{
    p->route_version = UINT32_MAX - 1; /* versions are odd or 0 */
    p->inspect_ms = 0;
}

/* ---- queries ---- */

uint64_t pooler_due_ms(const struct pooler *p, uint64_t now_ms)
{
    const uint64_t times[] = {p->until_ms, p->inspect_ms, p->logins_ms, p->console_ms, p->record_ms, p->route_ms};
    uint64_t due_ms = UINT64_MAX;

    for (size_t i = 0; i < sizeof(times) / sizeof(times[0]); i++) {
        if (times[i] > now_ms && times[i] < due_ms)
            due_ms = times[i];
    }
    return due_ms;
}

bool pooler_ready(const struct pooler *p, uint64_t request)
{
    bool holds_clients = p->state == POOLER_PAUSED || (p->state == POOLER_PAUSING && p->by_session);

    return p->hung || (p->request == request && (holds_clients || p->excused));
}

bool pooler_settled(const struct pooler *p)
{
    return p->step == STEP_NONE && is_free(p) && p->record != RECORD_KILL;
}
