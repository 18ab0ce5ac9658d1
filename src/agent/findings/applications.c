/* Collects the errors and the evidence of success (applications.h), within fixed bounds. */

#include "pgquorum/agent/findings/applications.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <stdio.h>
#include <sys/param.h>

enum {
    REGULAR_MS = 60000, /* the agent's trial of a database comes only every two minutes */
    STEADY_MS = 600000,
    ERRORS_KEPT_MS = 900000,
    PAUSE_SLACK_MS = 2000,
    OF_ONE_CAUSE_MAX = COUNTED_ERRORS_MAX / 4,
    PUBLISHED_DATABASES_MAX = 40,
    PUBLISHED_LIST_LEN = 7000, /* two lists and the history stay below the limit of an object in a status */
};

static const char translated[] = "log_line_prefix lacks the SQLSTATE, and the messages are not in English";
static const char too_many[] = "the log has more different errors than can be followed";

#define COPY(field, text) snprintf(field, sizeof(field), "%s", text)

const struct watched_database *watched_database(const struct application_watch *watch, const char *name)
{
    return FIND_NAMED(watch->databases, watch->databases_nr, name);
}

const struct watched_login *watched_login(const struct application_watch *watch, const struct logged_error *error)
{
    return FIRST_OF(watch->logins, watch->logins_nr, login,
                    same_text(login->role, error->role) && same_text(login->database, error->database));
}

const struct watched_role *watched_role(const struct application_watch *watch, const char *name)
{
    return FIND_NAMED(watch->roles, watch->roles_nr, name);
}

/* ---- samples ---- */

/* When the table is full, the database that was dropped first makes room. */
static struct watched_database *add_database(struct application_watch *watch, const char *name)
{
    struct watched_database *db = watch->databases;

    if (watch->databases_nr < WATCHED_DATABASES_MAX) {
        db += watch->databases_nr++;
    } else {
        for (unsigned i = 1; i < watch->databases_nr; i++)
            db = watch->databases[i].listed_ms < db->listed_ms ? &watch->databases[i] : db;
    }
    *db = (struct watched_database){0};
    COPY(db->name, name);
    return db;
}

/* A counter that was reset says nothing. */
static uint64_t advance_counter(uint64_t *counter, const json_t *row, const char *key)
{
    uint64_t before = *counter;

    *counter = member_count(row, key);
    return *counter > before ? *counter - before : 0;
}

static void push_time(uint64_t *times, size_t nr, uint64_t now_ms)
{
    memmove(times + 1, times, (nr - 1) * sizeof(*times));
    times[0] = now_ms;
}

static void note_logins(struct watched_database *db, uint64_t logins, uint64_t now_ms)
{
    size_t nr = LENGTH_OF(db->login_ms);

    for (size_t i = 0; i < MIN(logins, nr); i++)
        push_time(db->login_ms, nr, now_ms);
    if (db->login_ms[nr - 1] != 0 && db->login_ms[0] - db->login_ms[nr - 1] <= REGULAR_MS)
        db->logins_ms = db->login_ms[nr - 1];
}

static bool is_being_written(const struct watched_database *db, uint64_t now_ms)
{
    return db->write_ms[0] != 0 && db->write_ms[0] + ERROR_PAUSE_MS >= now_ms;
}

static void note_write(struct watched_database *db, uint64_t now_ms)
{
    if (!is_being_written(db, now_ms))
        db->writing_ms = now_ms;
    if (db->writing_ms + STEADY_MS <= now_ms)
        db->steady_ms = now_ms;
    push_time(db->write_ms, LENGTH_OF(db->write_ms), now_ms);
    db->written_samples++;
}

static void note_use(struct watched_database *db, uint64_t ms)
{
    if (ms <= db->used_ms)
        return;
    if (db->used_ms == 0 || db->used_ms + ERROR_PAUSE_MS < ms)
        db->using_ms = ms;
    db->used_ms = ms;
}

static void note_rollbacks(struct application_watch *watch, struct watched_database *db, uint64_t nr, uint64_t now_ms)
{
    db->rollback_ms = now_ms;
    for (unsigned i = 0; i < watch->errors_nr; i++) {
        if (same_text(watch->errors[i].last.database, db->name))
            watch->errors[i].streak.rollbacks += nr;
    }
}

/* The counter of rows includes those that were rolled back, so some transaction must have committed too, since the
 * database's last write. Without that counter, a commit anywhere counts for each database. */
static bool has_written(const struct application_watch *watch, const struct watched_database *db, bool may_have_rows,
                        uint64_t now_ms)
{
    return watch->primary && may_have_rows && watch->committed_ms > db->write_ms[0] &&
           now_ms - watch->committed_ms <= EVIDENCE_LAG_MS;
}

static void take_database(struct application_watch *watch, const json_t *row, bool inherited, uint64_t now_ms)
{
    const char *name = member_text(row, "name");
    struct watched_database *db = FIND_NAMED(watch->databases, watch->databases_nr, name);
    uint64_t commits, rollbacks, rows, logins;

    db = db != NULL ? db : add_database(watch, name);
    commits = advance_counter(&db->commits, row, "commits");
    rollbacks = advance_counter(&db->rollbacks, row, "rollbacks");
    rows = advance_counter(&db->rows, row, "rows");
    logins = advance_counter(&db->sessions, row, "sessions");
    COPY(db->owner, member_text(row, "owner"));
    db->is_agents = member_flag(row, "is_agents");
    db->counts_logins = json_given(row, "sessions") != NULL && !db->is_agents;
    db->counts_rollbacks = json_given(row, "rollbacks") != NULL;
    db->listed_ms = now_ms;
    if (inherited || !watch->primary) {
        db->has_history = watch->history.begun;
        db->has_read_history = error_history_streaks(&watch->history, HISTORY_HAS_READS) > 0;
    }
    if (inherited)
        db->inherited_ms = now_ms;
    if (watch->sampled_ms == 0 || now_ms <= watch->sampled_ms)
        return;
    db->commits_per_second = (uint32_t)(commits * 1000 / (now_ms - watch->sampled_ms));
    if (rollbacks > 0)
        note_rollbacks(watch, db, rollbacks, now_ms);
    /* A transaction that a sample has seen open needs no counter, which a procedure updates only at its end. */
    if (member_flag(row, "committed") || has_written(watch, db, rows > 0 || json_given(row, "rows") == NULL, now_ms))
        note_write(db, now_ms);
    note_logins(db, db->counts_logins ? logins : 0, now_ms);
    note_use(db, MAX(db->logins_ms, db->write_ms[1]));
}

static struct watched_login *add_login(struct application_watch *watch, const char *database, const char *role)
{
    struct watched_login *login = watch->logins;

    if (watch->logins_nr < WATCHED_LOGINS_MAX) {
        login += watch->logins_nr++;
    } else {
        for (unsigned i = 1; i < watch->logins_nr; i++)
            login = watch->logins[i].seen_ms < login->seen_ms ? &watch->logins[i] : login;
    }
    *login = (struct watched_login){0};
    COPY(login->database, database);
    COPY(login->role, role);
    return login;
}

static void take_sessions(struct application_watch *watch, const json_t *row, uint64_t now_ms)
{
    const char *database = member_text(row, "database"), *role = member_text(row, "role");
    struct watched_database *db = FIND_NAMED(watch->databases, watch->databases_nr, database);
    struct watched_login *login =
        FIRST_OF(watch->logins, watch->logins_nr, l, same_text(l->role, role) && same_text(l->database, database));

    login = login != NULL ? login : add_login(watch, database, role);
    if (member_count(row, "start") > login->newest_start) {
        login->newest_start = member_count(row, "start");
        login->login_ms = now_ms;
    }
    login->seen_ms = now_ms;
    if (db != NULL)
        note_use(db, now_ms);
}

static void take_roles(struct application_watch *watch, const json_t *rows, uint64_t now_ms)
{
    struct watched_role roles[WATCHED_ROLES_MAX] = {0};
    unsigned nr = (unsigned)MIN(json_array_size(rows), WATCHED_ROLES_MAX);

    for (unsigned i = 0; i < nr; i++) {
        const json_t *row = json_array_get(rows, i);
        const struct watched_role *before = watched_role(watch, member_text(row, "name"));

        COPY(roles[i].name, member_text(row, "name"));
        roles[i].version = member_count(row, "version");
        roles[i].retired = member_flag(row, "retired");
        if (before != NULL && before->version == roles[i].version)
            roles[i].changed_ms = before->changed_ms;
        else if (watch->sampled_ms != 0)
            roles[i].changed_ms = now_ms;
    }
    memcpy(watch->roles, roles, sizeof(roles));
    watch->roles_nr = nr;
}

/* The agent reads the first of the collector's files, which is that of stderr if there is one. */
static const char *why_unwatched(const struct application_watch *watch, const json_t *sample, bool readable)
{
    static const char *const too_high[] = {"log", "fatal", "panic", NULL};
    const char *destination = member_text(sample, "destination"), *prefix = member_text(sample, "prefix");
    bool structured = strstr(destination, "csvlog") != NULL || strstr(destination, "jsonlog") != NULL;
    bool plain = strstr(destination, "stderr") != NULL || (structured && !member_flag(sample, "collector"));

    if (!plain && !structured)
        return "log_destination has neither stderr, csvlog nor jsonlog";
    if (text_listed(too_high, member_text(sample, "level")))
        return "log_min_messages keeps errors out of the log";
    if (!readable)
        return "the agent cannot read the server's standard error; restart PostgreSQL, or set logging_collector";
    if (plain && !(server_log_prefix_has(prefix, 'u') && server_log_prefix_has(prefix, 'd')))
        return "log_line_prefix lacks the role or the database";
    if (plain && !server_log_prefix_has(prefix, 'e') && watch->unwatched == translated)
        return translated;
    if (watch->dropped_ms != 0 && watch->dropped_ms + ERROR_PAUSE_MS >= watch->sampled_ms)
        return too_many;
    return NULL;
}

/* When the database last did what this error's client cannot. */
static uint64_t worked_ms(const struct application_watch *watch, const struct counted_error *e)
{
    const struct watched_database *db = watched_database(watch, e->last.database);

    if (db == NULL)
        return 0;
    return e->kind == ERROR_LOGIN ? db->used_ms : db->write_ms[0];
}

static bool is_known(const struct application_watch *watch, const struct counted_error *e)
{
    const struct watched_database *db = watched_database(watch, e->last.database);

    if (db == NULL)
        return false;
    return !e->last.fatal || same_text(db->owner, e->last.role) || watched_role(watch, e->last.role) != NULL ||
           watched_login(watch, &e->last) != NULL;
}

static void age_errors(struct application_watch *watch, uint64_t now_ms)
{
    unsigned kept = 0;

    for (unsigned i = 0; i < watch->errors_nr; i++) {
        struct counted_error *e = &watch->errors[i];

        e->known = is_known(watch, e);
        if (e->last_ms + ERRORS_KEPT_MS > now_ms)
            watch->errors[kept++] = *e;
    }
    watch->errors_nr = kept;
    watch->open_error = 0;
}

void application_watch_advance(struct application_watch *watch, const json_t *sample, bool readable, uint64_t now_ms)
{
    bool inherited = member_flag(sample, "primary") && !watch->primary;

    watch->primary = member_flag(sample, "primary");
    if (member_flag(sample, "committed"))
        watch->committed_ms = now_ms;
    if (watch->sampled_ms != 0 && !member_is(sample, "rules", watch->rules))
        watch->rules_changed_ms = now_ms;
    COPY(watch->rules, member_text(sample, "rules"));
    COPY(watch->prefix, member_text(sample, "prefix"));
    watch->unwatched = why_unwatched(watch, sample, readable);
    EACH_ITEM(json_object_get(sample, "databases"), row) {
        take_database(watch, row, inherited, now_ms);
    }
    EACH_ITEM(json_object_get(sample, "sessions"), row) {
        take_sessions(watch, row, now_ms);
    }
    take_roles(watch, json_object_get(sample, "roles"), now_ms);
    age_errors(watch, now_ms);
    watch->sampled_ms = now_ms;
    error_history_advance(&watch->history, (uint32_t)member_count(sample, "day"));
    if (watch->primary && watch->unwatched == NULL) {
        watch->history.begun = true;
        error_history_note(&watch->history, HISTORY_HAS_READS, 1);
    }
}

/* ---- the log ---- */

/* Strangers' errors go first, and then single ones, so that a client with many different errors displaces no streak. */
static bool matters_less(const struct counted_error *a, const struct counted_error *b)
{
    if (a->known != b->known)
        return b->known;
    if ((a->count > 1) != (b->count > 1))
        return b->count > 1;
    return a->last_ms < b->last_ms;
}

static unsigned count_sqlstate(const struct application_watch *watch, const char *sqlstate)
{
    unsigned count = 0;

    EACH_OF(watch->errors, watch->errors_nr, e)
        count += same_text(e->last.sqlstate, sqlstate);
    return count;
}

static struct counted_error *newest_of_crowd(struct application_watch *watch)
{
    struct counted_error *newest = NULL;

    for (struct counted_error *e = watch->errors; e < watch->errors + watch->errors_nr; e++) {
        bool is_newer = newest == NULL || e->streak.since_ms >= newest->streak.since_ms;

        if (is_newer && e->known && count_sqlstate(watch, e->last.sqlstate) > OF_ONE_CAUSE_MAX)
            newest = e;
    }
    return newest;
}

/* An error stays until it could have repeated. Else many errors in turn would displace each other, and none be seen. */
static bool may_displace(const struct counted_error *added, const struct counted_error *e, uint64_t now_ms)
{
    return !e->known || (added->known && e->last_ms + ERROR_PAUSE_MS < now_ms);
}

/* The entry of a full table that may go; NULL none. No flood of lines displaces an error that goes on. But an SQLSTATE
 * that crowds the table, as one cause in many databases does, gives up its newest error to another SQLSTATE. */
static struct counted_error *dispensable_error(struct application_watch *watch, const struct counted_error *added,
                                               uint64_t now_ms)
{
    struct counted_error *least = NULL;

    for (struct counted_error *e = watch->errors; e < watch->errors + watch->errors_nr; e++) {
        if (may_displace(added, e, now_ms) && (least == NULL || matters_less(e, least)))
            least = e;
    }
    if (least == NULL && added->known && count_sqlstate(watch, added->last.sqlstate) < OF_ONE_CAUSE_MAX)
        return newest_of_crowd(watch);
    return least;
}

/* NULL if the table is full of errors that matter more. */
static struct counted_error *add_error(struct application_watch *watch, const struct logged_error *logged, uint32_t id,
                                       uint64_t now_ms)
{
    struct counted_error added = {.id = id, .last = *logged, .kind = sqlstate_kind(logged->sqlstate, logged->fatal)};
    struct counted_error *e;

    added.known = is_known(watch, &added);
    if (watch->errors_nr < COUNTED_ERRORS_MAX)
        e = &watch->errors[watch->errors_nr++];
    else
        e = dispensable_error(watch, &added, now_ms);
    if (e != NULL)
        *e = added;
    else if (added.known)
        watch->dropped_ms = now_ms;
    return e;
}

/* A streak ends with a long pause. It also ends with an unusual one in which the database has begun to work again: that
 * was a repair, and the same error is now a new fault. */
bool streak_has_ended(const struct application_watch *watch, const struct counted_error *e, uint64_t now_ms)
{
    uint64_t pause_ms = now_ms - MIN(e->last_ms, now_ms);
    bool unusual = e->last_ms - e->streak.since_ms >= EVIDENCE_LAG_MS &&
                   pause_ms > 2 * e->streak.longest_pause_ms + PAUSE_SLACK_MS;

    if (pause_ms > ERROR_PAUSE_MS)
        return true;
    return unusual && e->streak.survived < SURVIVED_ENOUGH && worked_ms(watch, e) > e->last_ms;
}

static bool same_error(const struct logged_error *a, const struct logged_error *b)
{
    return a->fatal == b->fatal && same_text(a->role, b->role) && same_text(a->sqlstate, b->sqlstate) &&
           same_text(a->database, b->database);
}

/* The messages of these classes have no values, and tell an error in one table from that in another. */
static uint32_t error_id(const struct logged_error *logged)
{
    bool names_objects = starts_with(logged->sqlstate, "23") ||
                         (starts_with(logged->sqlstate, "42") && !same_text(logged->sqlstate, "42601"));
    const char *parts[] = {logged->database, logged->role, logged->sqlstate, names_objects ? logged->message : ""};
    uint32_t id = logged->fatal;

    EACH_OF(parts, LENGTH_OF(parts), part) {
        const char *position = strstr(*part, " at character ");

        id = crc32c(id, *part, position != NULL ? (size_t)(position - *part) : strlen(*part));
    }
    return id;
}

/* The agent's sessions have their own lc_messages, so only the log shows the clients' language. */
static void guess_sqlstate(struct application_watch *watch, const char *line, struct logged_error *logged)
{
    COPY(logged->sqlstate, sqlstate_of_message(logged->message));
    if (watch->unwatched == NULL && !server_log_prefix_has(watch->prefix, 'e') &&
        strstr(line, logged->fatal ? "FATAL:  " : "ERROR:  ") == NULL)
        watch->unwatched = translated;
}

static void begin_streak(const struct application_watch *watch, struct counted_error *e, uint64_t now_ms)
{
    const struct watched_database *db = watched_database(watch, e->last.database);
    bool steady = db != NULL && is_being_written(db, now_ms) && db->writing_ms + STEADY_MS <= now_ms;
    bool used =
        db != NULL && db->used_ms + ERROR_PAUSE_MS >= now_ms && db->using_ms + 2 * ERROR_PAUSE_MS <= db->used_ms;

    e->streak = (struct streak){.since_ms = now_ms,
                                .written_samples = db != NULL ? db->written_samples : 0,
                                .after_history = db != NULL && db->has_history,
                                .after_read_history = db != NULL && db->has_read_history,
                                .after_use = used,
                                .ended_writes = steady,
                                .earlier = error_history_streaks(&watch->history, e->id)};
}

static void continue_streak(const struct application_watch *watch, struct counted_error *e, uint64_t now_ms)
{
    uint64_t ms = worked_ms(watch, e);

    if (ms > e->streak.since_ms + EVIDENCE_LAG_MS && ms != e->streak.worked_ms)
        e->streak.survived++;
    e->streak.worked_ms = ms;
    e->streak.longest_pause_ms = MAX(e->streak.longest_pause_ms, now_ms - e->last_ms);
}

/* An error's lines end with its statement. The context before that shows a write within a function. */
static void take_further_line(struct application_watch *watch, const char *line)
{
    if (watch->in_statement && line[0] != '\t')
        watch->open_error = 0;
    if (watch->open_error == 0)
        return;
    watch->in_statement |= server_log_begins_statement(line);
    if (!watch->open_writes && server_log_names_write(line)) {
        watch->open_writes = true;
        watch->errors[watch->open_error - 1].streak.writes++;
    }
}

static bool is_of_own_session(const struct application_watch *watch, const struct logged_error *logged)
{
    if (logged->pid == 0)
        return false;
    return ANY_OF(watch->own_pids, OWN_SESSIONS_MAX, pid, *pid == logged->pid) ||
           (watch->opened_recently != NULL && watch->opened_recently(logged->pid, logged->role));
}

void application_watch_log(struct application_watch *watch, const char *line, uint64_t now_ms)
{
    struct logged_error logged;
    struct counted_error *e;
    uint32_t id;

    if (watch->sampled_ms == 0 || !server_log_error(line, watch->prefix, &logged)) {
        take_further_line(watch, line);
        return;
    }
    watch->open_error = 0;
    watch->in_statement = false;
    if (logged.sqlstate[0] == '\0')
        guess_sqlstate(watch, line, &logged);
    if (same_text(logged.sqlstate, "57P03")) /* the server starts or stops, and the agent itself keeps asking */
        return;
    if (is_of_own_session(watch, &logged))
        return;
    id = error_id(&logged);
    e = FIRST_OF(watch->errors, watch->errors_nr, each, each->id == id && same_error(&each->last, &logged));
    e = e != NULL ? e : add_error(watch, &logged, id, now_ms);
    if (e == NULL)
        return;
    if (e->count == 0 || streak_has_ended(watch, e, now_ms))
        begin_streak(watch, e, now_ms);
    else
        continue_streak(watch, e, now_ms);
    e->streak.count++;
    e->streak.writes += logged.names_write;
    watch->open_writes = logged.names_write;
    e->count++;
    e->last = logged;
    e->last_ms = now_ms;
    if (!logged.fatal)
        watch->open_error = (unsigned)(e - watch->errors) + 1;
}

/* ---- what is published ---- */

/* Takes `row`. */
static void append_if_room(json_t *list, json_t *row, size_t *len)
{
    *len += json_dumpb(row, NULL, 0, JSON_COMPACT) + 1;
    if (*len <= PUBLISHED_LIST_LEN)
        json_array_append(list, row);
    json_decref(row);
}

/* Whether the use that has written the database steadily goes on without a pause. An idle session does not count. */
static bool has_writers(const struct application_watch *watch, const struct watched_database *db)
{
    return db->steady_ms != 0 && db->using_ms <= db->steady_ms &&
           MAX(db->logins_ms, db->steady_ms) + ERROR_PAUSE_MS >= watch->sampled_ms;
}

static json_t *database_json(const struct application_watch *watch, const struct watched_database *db)
{
    json_t *row = json_pack("{s:s, s:I, s:I}", "database", db->name, "commits", (json_int_t)db->commits,
                            "commits_per_second", (json_int_t)db->commits_per_second);

    json_add_true(row, "has_writers", has_writers(watch, db));
    return row;
}

/* Those that clients use come first. */
static json_t *databases_json(const struct application_watch *watch)
{
    json_t *list = json_array();
    size_t len = 0;

    for (int used = 1; used >= 0; used--) {
        EACH_OF(watch->databases, watch->databases_nr, db) {
            bool is_used = db->used_ms != 0 && db->used_ms + ERRORS_KEPT_MS > watch->sampled_ms;

            if (is_used != used || (db->is_agents && !is_used) || db->listed_ms != watch->sampled_ms ||
                json_array_size(list) == PUBLISHED_DATABASES_MAX)
                continue;
            append_if_room(list, database_json(watch, db), &len);
        }
    }
    return list;
}

/* Only a database that the server has is named outside the quote. */
static json_t *error_json(const struct application_watch *watch, const struct counted_error *e)
{
    const struct logged_error *last = &e->last;
    uint64_t age_ms = watch->sampled_ms - MIN(e->last_ms, watch->sampled_ms);
    json_t *row =
        json_pack("{s:s?, s:s?, s:s, s:I, s:I, s:{s:s, s:s, s:s}}", "database",
                  watched_database(watch, last->database) != NULL ? last->database : NULL, "sqlstate",
                  last->sqlstate[0] != '\0' ? last->sqlstate : NULL, "meaning", sqlstate_meaning(last->sqlstate),
                  "count", (json_int_t)e->count, "seconds_ago", (json_int_t)(age_ms / 1000), "quote", "database",
                  last->database, "role", last->role, "message", last->message);

    if (e->known && e->kind == ERROR_LOGIN && age_ms <= ERROR_PAUSE_MS)
        json_add_true(row, "awaits_login", e->streak.survived < SURVIVED_ENOUGH);
    return row;
}

static json_t *errors_json(const struct application_watch *watch)
{
    const struct counted_error *sorted[COUNTED_ERRORS_MAX];
    json_t *list = json_array();
    unsigned nr = watch->errors_nr;
    size_t len = 0;

    for (unsigned i = 0; i < nr; i++) {
        unsigned at = i;

        while (at > 0 && matters_less(sorted[at - 1], &watch->errors[i])) {
            sorted[at] = sorted[at - 1];
            at--;
        }
        sorted[at] = &watch->errors[i];
    }
    for (unsigned i = 0; i < nr && len <= PUBLISHED_LIST_LEN; i++)
        append_if_room(list, error_json(watch, sorted[i]), &len);
    return list;
}

char *application_watch_text(const struct application_watch *watch)
{
    json_t *databases = databases_json(watch);
    bool is_empty =
        json_array_size(databases) == 0 && watch->errors_nr == 0 && watch->unwatched == NULL && !watch->history.begun;
    json_auto_t *published = json_pack("{s:o, s:o, s:s*, s:o*}", "databases", databases, "errors", errors_json(watch),
                                       "unwatched", watch->unwatched, "history", error_history_json(&watch->history));

    return is_empty ? NULL : json_dumps(published, JSON_COMPACT);
}
