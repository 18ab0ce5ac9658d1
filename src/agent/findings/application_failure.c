/* Decides whether an error belongs to an application that was succeeding and now only fails (applications.h). Where
 * the evidence fits a harmless story too, the answer is no. */

#include "pgquorum/agent/findings/applications.h"

#include "pgquorum/base/text.h"

enum {
    STREAK_MIN = 8,           /* more than a person tries by hand */
    RECENT_MS = 3600000,      /* an application was succeeding if it did so within this time before its errors began */
    INHERITED_MS = 60000,     /* errors so soon after a failover or the agent's start may have begun before */
    COMMITS_APART_MS = 20000, /* autovacuum and the agent's trials together commit more rarely */
};

static bool is_sustained(const struct application_watch *watch, const struct counted_error *e, uint32_t limit_ms)
{
    return e->streak.count >= STREAK_MIN && e->last_ms - e->streak.since_ms >= limit_ms &&
           e->last_ms + ERROR_PAUSE_MS >= watch->sampled_ms;
}

static bool was_recent(uint64_t ms, const struct counted_error *e)
{
    return ms != 0 && ms + RECENT_MS >= e->streak.since_ms;
}

static bool is_inherited(const struct watched_database *db, const struct counted_error *e)
{
    return db->inherited_ms != 0 && db->inherited_ms + INHERITED_MS >= e->streak.since_ms;
}

static bool none_since(uint64_t ms, const struct application_watch *watch, uint32_t limit_ms)
{
    return ms == 0 || ms + limit_ms <= watch->sampled_ms;
}

/* A report, or a person's query, fails among others that succeed, and the database need not have anything to write. */
static bool only_some_queries_fail(const struct application_watch *watch, const struct counted_error *e)
{
    const struct streak *streak = &e->streak;
    bool may_be_query = e->kind == ERROR_STATEMENT || same_text(e->last.sqlstate, "42501");
    uint64_t covered_ms = EVIDENCE_LAG_MS + (uint64_t)streak->commits * COMMITS_APART_MS;

    if (!may_be_query || !streak->has_statement || streak->has_write || streak->ended_writes)
        return false;
    if (same_text(e->last.sqlstate, "42601")) /* a syntax error is a person's, whose successes may be too few to show */
        return true;
    return streak->commits > 0 && streak->since_ms + covered_ms >= watch->sampled_ms;
}

/* One write is tolerated: autovacuum analyzes a table up to a minute after the application's last. On a standby, only
 * an application that still takes it for the primary fails to write. */
static bool writes_fail(const struct application_watch *watch, const struct watched_database *db,
                        const struct counted_error *e, uint32_t limit_ms)
{
    bool had_writes = was_recent(db->write_ms[0], e) || (e->kind == ERROR_WRITE && is_inherited(db, e));

    if ((!watch->primary && !same_text(e->last.sqlstate, "25006")) || only_some_queries_fail(watch, e))
        return false;
    return had_writes && none_since(db->write_ms[1], watch, limit_ms) && e->streak.survived < SURVIVED_ENOUGH;
}

/* All use of the database has ended when these refusals began. The role must be one that the application can have
 * used: its short sessions may never have been seen. */
static bool use_has_ended(const struct application_watch *watch, const struct watched_database *db,
                          const struct counted_error *e, uint32_t limit_ms)
{
    const struct watched_login *login = watched_login(watch, &e->last);
    const struct watched_role *role = watched_role(watch, e->last.role);
    bool was_altered = role != NULL && !role->retired && role->changed_ms != 0 &&
                       role->changed_ms + INHERITED_MS >= e->streak.since_ms;
    bool is_plausible = (login != NULL && was_recent(login->seen_ms, e)) || same_text(db->owner, e->last.role) ||
                        was_altered;
    bool was_used = was_recent(db->used_ms, e) || was_recent(db->write_ms[0], e) || is_inherited(db, e);

    return is_plausible && was_used && none_since(db->used_ms, watch, limit_ms) && e->streak.survived < SURVIVED_ENOUGH;
}

/* The database is still in use, but a role that has logged in before no longer can, and that has a cause on the
 * server. Without one, the refused client may be a stranger who guesses. */
static bool role_is_locked_out(const struct application_watch *watch, const struct watched_database *db,
                               const struct counted_error *e, uint32_t limit_ms)
{
    const struct watched_login *login = watched_login(watch, &e->last);
    const struct watched_role *role = watched_role(watch, e->last.role);
    const char *sqlstate = e->last.sqlstate;
    bool role_altered, rules_altered, was_authenticated;

    if (login == NULL || !was_recent(login->seen_ms, e) || (role != NULL && role->retired) ||
        !none_since(login->login_ms, watch, limit_ms) || !none_since(db->logins_ms, watch, limit_ms))
        return false;
    role_altered = role != NULL && role->changed_ms > login->login_ms;
    if (login->seen_ms != watch->sampled_ms) /* its sessions may just be too short to be seen */
        return role_altered && db->counts_logins;
    rules_altered = same_text(sqlstate, "28000") && watch->rules_changed_ms > login->login_ms;
    was_authenticated = !starts_with(sqlstate, "28") && !same_text(sqlstate, "53300");
    return role_altered || rules_altered || was_authenticated;
}

/* Pollers with NOWAIT and migrations expect to be refused a lock. A write that waits for one in vain does not. */
static bool is_routine(const struct counted_error *e)
{
    if (e->kind != ERROR_ROUTINE)
        return false;
    return !e->streak.has_write || !same_text(sqlstate_of_message(e->last.message), "55P03");
}

bool application_fails(const struct application_watch *watch, const struct counted_error *e, uint32_t limit_ms)
{
    const struct watched_database *db;

    if (is_routine(e) || !is_sustained(watch, e, limit_ms))
        return false;
    db = watched_database(watch, e->last.database);
    if (db == NULL)
        return false;
    if (e->kind != ERROR_LOGIN)
        return writes_fail(watch, db, e, limit_ms);
    return use_has_ended(watch, db, e, limit_ms) || role_is_locked_out(watch, db, e, limit_ms);
}
