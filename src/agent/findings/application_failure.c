/* Judges an error of an application (applications.h). The log shows that something fails, but a stranger can forge its
 * lines. So only the server's counters and catalogs make a failure `wrong`, and what they do not show is unknown. */

#include "pgquorum/agent/findings/applications.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

enum {
    RECENT_MS = 3600000,  /* an application was succeeding if it did so within this time before its errors began */
    INHERITED_MS = 60000, /* errors so soon after a failover or the agent's start may have begun before */
    IN_USE_MS = 60000,    /* a shorter use of a database ends by itself often enough */
    WORKED_SAMPLES = 3,   /* more than the creation of the tables fills */
    SAMPLE_MS = 5000,
    NEW_MS = 120000,
    DAY_MS = 86400000,
};

static bool is_sustained(const struct application_watch *watch, const struct counted_error *e, uint32_t limit_ms)
{
    return e->streak.count >= STREAK_MIN && e->last_ms - e->streak.since_ms >= limit_ms &&
           !streak_has_ended(watch, e, watch->sampled_ms);
}

static bool was_recent(uint64_t ms, const struct counted_error *e)
{
    return ms != 0 && ms + RECENT_MS >= e->streak.since_ms;
}

static bool none_since(uint64_t ms, const struct application_watch *watch, uint32_t limit_ms)
{
    return ms == 0 || ms + limit_ms <= watch->sampled_ms;
}

static bool is_inherited(const struct watched_database *db, const struct counted_error *e)
{
    return db->inherited_ms != 0 && db->inherited_ms + INHERITED_MS >= e->streak.since_ms;
}

/* ---- statements ---- */

static bool is_of_writes(const struct counted_error *e)
{
    return e->kind == ERROR_WRITE || e->streak.writes >= STREAK_MIN;
}

/* Applications read a row before they write it, so a missing table, column or privilege often stops them at a read.
 * Syntax errors all count as one error, and mostly come from a person. */
static bool is_misfit_read(const struct counted_error *e)
{
    return !is_of_writes(e) && starts_with(e->last.sqlstate, "42") && !same_text(e->last.sqlstate, "42601");
}

/* Whether the error was there as soon as the database was first seen to work. For a read, any use counts as work. */
static bool came_with_application(const struct counted_error *e)
{
    if (e->streak.written_samples >= WORKED_SAMPLES + e->streak.longest_pause_ms / SAMPLE_MS)
        return false;
    if (is_of_writes(e))
        return !e->streak.after_history;
    return !e->streak.after_read_history && !e->streak.after_use;
}

/* Pollers with NOWAIT and migrations expect to be refused a lock. A write that waits for one in vain does not. */
static bool is_routine(const struct counted_error *e)
{
    if (e->kind != ERROR_ROUTINE)
        return false;
    return !is_of_writes(e) || !same_text(sqlstate_of_message(e->last.message), "55P03");
}

/* Whether the server has counted failed transactions too. */
static bool is_confirmed(const struct application_watch *watch, const struct watched_database *db,
                         const struct counted_error *e)
{
    return e->streak.rollbacks >= STREAK_MIN / 2 &&
           !none_since(db->rollback_ms, watch, ERROR_PAUSE_MS + EVIDENCE_LAG_MS);
}

/* A session publishes its rollbacks only together with other statistics, and a statement that fails at a name makes
 * none. So for a pool, whose sessions last, the role's open session must do as evidence. */
static bool is_real_misfit_read(const struct application_watch *watch, const struct watched_database *db,
                                const struct counted_error *e)
{
    const struct watched_login *login = watched_login(watch, &e->last);
    bool has_session = login != NULL && !none_since(login->seen_ms, watch, ERROR_PAUSE_MS);

    return is_misfit_read(e) && (has_session || is_confirmed(watch, db, e));
}

/* Whether the database was being written, and has not gone on with that beside the error. */
static bool may_have_ended_writes(const struct watched_database *db, const struct counted_error *e)
{
    return was_recent(db->write_ms[0], e) && e->streak.survived < SURVIVED_ENOUGH;
}

/* One write is tolerated: autovacuum analyzes a table up to a minute after the application's last. A database may just
 * have nothing to write, so a failing read or a familiar error counts only if steady writes have ended with it. */
static bool writes_have_ended(const struct application_watch *watch, const struct watched_database *db,
                              const struct counted_error *e, uint32_t limit_ms)
{
    bool explains = e->streak.ended_writes || (is_of_writes(e) && e->streak.earlier < STREAKS_FAMILIAR);

    return explains && may_have_ended_writes(db, e) && none_since(db->write_ms[1], watch, limit_ms);
}

/* On a standby, only an application that takes it for the primary fails to write. */
static struct failure judge_statements(const struct application_watch *watch, const struct watched_database *db,
                                       const struct counted_error *e, uint32_t limit_ms)
{
    bool confirmed = is_confirmed(watch, db, e);
    bool is_new = e->streak.earlier < STREAKS_FAMILIAR && !came_with_application(e);

    if (!watch->primary && !same_text(e->last.sqlstate, "25006"))
        return (struct failure){0};
    if (confirmed && writes_have_ended(watch, db, e, limit_ms))
        return (struct failure){"errors and no committed write", FINDING_WRONG, true};
    if (is_of_writes(e) && is_new)
        return (struct failure){"failing writes", FINDING_RISK, confirmed};
    if (is_real_misfit_read(watch, db, e) && is_new)
        return (struct failure){"failing queries", FINDING_RISK, confirmed};
    if (!confirmed && db->counts_rollbacks)
        return (struct failure){0};
    return (struct failure){is_of_writes(e) ? "the usual failing writes" : "failing queries", FINDING_NOTE, confirmed};
}

/* ---- logins ---- */

static bool use_has_ended(const struct application_watch *watch, const struct watched_database *db,
                          const struct counted_error *e, uint32_t limit_ms)
{
    return (was_recent(db->used_ms, e) || was_recent(db->write_ms[0], e)) && none_since(db->used_ms, watch, limit_ms);
}

/* Whether sessions of the role stay open, but neither it nor anybody else logs in. */
static bool only_old_sessions(const struct application_watch *watch, const struct watched_database *db,
                              const struct watched_login *login, uint32_t limit_ms)
{
    return login->seen_ms == watch->sampled_ms && none_since(login->login_ms, watch, limit_ms) &&
           none_since(db->logins_ms, watch, limit_ms);
}

/* Whether logins have ended with a change of the catalog or the access rules. */
static bool is_locked_out(const struct application_watch *watch, const struct watched_database *db,
                          const struct counted_error *e, uint32_t limit_ms)
{
    const struct watched_login *login = watched_login(watch, &e->last);
    const struct watched_role *role = watched_role(watch, e->last.role);
    uint64_t changed_ms = role != NULL ? role->changed_ms : 0;
    bool was_seen = login != NULL && was_recent(login->seen_ms, e);

    if (login != NULL && only_old_sessions(watch, db, login, limit_ms))
        return changed_ms > login->login_ms;
    if (db->listed_ms != watch->sampled_ms) /* it was dropped or renamed */
        return same_text(e->last.sqlstate, "3D000") && use_has_ended(watch, db, e, limit_ms);
    if (same_text(e->last.sqlstate, "28000") && watch->rules_changed_ms > changed_ms &&
        (was_seen || same_text(db->owner, e->last.role)))
        changed_ms = watch->rules_changed_ms;
    if (!db->counts_logins || changed_ms == 0 || changed_ms < db->logins_ms)
        return false;
    if (login != NULL && changed_ms < login->login_ms)
        return false;
    return was_seen ? none_since(db->logins_ms, watch, limit_ms) && none_since(login->login_ms, watch, limit_ms)
                    : was_recent(changed_ms, e) && use_has_ended(watch, db, e, limit_ms);
}

/* Whether the refusals may be an application's, although no change on the server proves it. */
static bool may_be_application(const struct application_watch *watch, const struct watched_database *db,
                               const struct counted_error *e)
{
    const struct watched_login *login = watched_login(watch, &e->last);
    const struct watched_role *role = watched_role(watch, e->last.role);

    return (login != NULL && was_recent(login->seen_ms, e)) || same_text(db->owner, e->last.role) ||
           (role != NULL && was_recent(role->changed_ms, e));
}

/* Whether a database that nobody uses now was in use until the refusals began, here or before a failover or restart. */
static bool ended_with_refusals(const struct watched_database *db, const struct counted_error *e)
{
    if (db->used_ms < db->inherited_ms && is_inherited(db, e))
        return db->has_history && e->streak.earlier < STREAKS_FAMILIAR;
    return db->used_ms >= db->using_ms + IN_USE_MS && db->used_ms + ERROR_PAUSE_MS >= e->streak.since_ms;
}

/* Whether a pool lives on, but its new sessions are refused for another reason than a password or a limit. */
static bool pool_is_refused(const struct application_watch *watch, const struct watched_database *db,
                            const struct counted_error *e, uint32_t limit_ms)
{
    const struct watched_login *login = watched_login(watch, &e->last);
    const char *sqlstate = e->last.sqlstate;

    if (login == NULL || !only_old_sessions(watch, db, login, limit_ms))
        return false;
    if (same_text(sqlstate, "28000"))
        return watch->rules_changed_ms > login->login_ms;
    return !starts_with(sqlstate, "28") && !same_text(sqlstate, "53300");
}

static struct failure judge_logins(const struct application_watch *watch, const struct watched_database *db,
                                   const struct counted_error *e, uint32_t limit_ms)
{
    const struct watched_role *role = watched_role(watch, e->last.role);
    bool unused = none_since(db->used_ms, watch, limit_ms) && e->streak.survived < SURVIVED_ENOUGH;

    if (role != NULL && role->retired && !same_text(db->owner, e->last.role))
        return (struct failure){0};
    if (is_locked_out(watch, db, e, limit_ms))
        return (struct failure){"errors and no login", FINDING_WRONG, true};
    if (pool_is_refused(watch, db, e, limit_ms))
        return (struct failure){"refused logins", FINDING_RISK, false};
    if (!unused || !may_be_application(watch, db, e))
        return (struct failure){0};
    if (ended_with_refusals(db, e))
        return (struct failure){"refused logins", FINDING_RISK, false};
    return (struct failure){use_has_ended(watch, db, e, limit_ms) ? "refused logins" : NULL, FINDING_NOTE, false};
}

/* ---- both ---- */

struct failure application_failure(const struct application_watch *watch, const struct counted_error *e,
                                   uint32_t limit_ms)
{
    const struct watched_database *db = watched_database(watch, e->last.database);

    if (db == NULL || is_routine(e) || !is_sustained(watch, e, limit_ms))
        return (struct failure){0};
    return e->kind == ERROR_LOGIN ? judge_logins(watch, db, e, limit_ms) : judge_statements(watch, db, e, limit_ms);
}

/* How many streaks of this error the history should have by now; 0 if this one does not count. An outage never makes
 * its error familiar, and neither do lines that the counters contradict. A streak that a restart or failover has cut in
 * two counts once. */
static uint32_t streaks_of(const struct application_watch *watch, const struct counted_error *e)
{
    const struct watched_database *db = watched_database(watch, e->last.database);

    if (db == NULL || !watch->primary || is_routine(e) || !is_sustained(watch, e, EVIDENCE_LAG_MS))
        return 0;
    if (e->kind == ERROR_LOGIN) {
        bool harmless = e->known && judge_logins(watch, db, e, EVIDENCE_LAG_MS).level == FINDING_NOTE;

        return harmless && is_sustained(watch, e, NEW_MS) ? STREAKS_FAMILIAR : 0;
    }
    if (is_real_misfit_read(watch, db, e)) {
        if (came_with_application(e))
            return STREAKS_FAMILIAR;
    } else if (!is_of_writes(e) || (db->counts_rollbacks && !is_confirmed(watch, db, e))) {
        return 0;
    }
    if (may_have_ended_writes(db, e))
        return 0;
    if (came_with_application(e) || is_sustained(watch, e, DAY_MS))
        return STREAKS_FAMILIAR;
    return e->streak.earlier + (is_sustained(watch, e, NEW_MS) && !is_inherited(db, e));
}

void application_watch_remember(struct application_watch *watch)
{
    EACH_OF(watch->errors, watch->errors_nr, e) {
        uint32_t streaks = streaks_of(watch, e);

        if (streaks > 0)
            error_history_note(&watch->history, e->id, streaks);
    }
}
