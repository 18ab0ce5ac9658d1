/* Rules about what keeps a running primary from accepting writes: wraparound, settings, and the end of a sequence. They
 * read the results of the trials `writes` and `databases`. */

#include "pgquorum/agent/findings/trials.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "rules.h"

#include <stdio.h>
#include <string.h>
#include <sys/param.h>

enum {
    WRAP_AGE = INT32_MAX,
    STOP_MARGIN = 3000000,     /* PostgreSQL refuses new IDs so early */
    VACUUM_MARGIN = 300000000, /* IDs that a busy server may use while a forced vacuum runs */
    READ_ONLY_AFTER_S = 120,   /* longer than a stopped application counts as a writer */
};

/* What can hold vacuum back. The trial's result has an object "holder", whose "kind" is the index here. The advice
 * consists of `before`, that object's "argument", and `after`. */
enum holder { HOLDER_SESSION, HOLDER_PREPARED, HOLDER_SLOT, HOLDER_STANDBY, HOLDER_COMMIT, HOLDERS };
static const struct {
    const char *what, *before, *after;
} holders[HOLDERS] = {
    {"the transaction of process", "end it: SELECT pg_catalog.pg_terminate_backend(", ")"},
    {"a prepared transaction in database", "in that database, COMMIT PREPARED or ROLLBACK PREPARED ", ""},
    {"the replication slot", "let its consumer catch up, or: SELECT pg_catalog.pg_drop_replication_slot(", ")"},
    {"the feedback of the standby", "end the oldest query or drop the oldest slot on ", ""},
    {"the waiting commit of process", "repair the standby that process ", " waits for (pgquorum list)"},
};

/* A holder explains an age of transaction IDs only if a vacuum could not get below the setting. Multixacts are held
 * back by transactions, not by slots or feedback. */
static void find_cause(const json_t *result, bool multixacts, char what[REASON_LEN], char advice[FINDING_TEXT_LEN])
{
    const json_t *holder = json_object_get(result, "holder");
    uint64_t kind = member_count(holder, "kind");
    bool is_old = member_count(holder, "age") > member_count(result, "freeze_max_age");
    bool is_transaction = kind != HOLDER_SLOT && kind != HOLDER_STANDBY;

    if (json_is_object(holder) && kind < HOLDERS && (multixacts ? is_transaction : is_old)) {
        snprintf(what, REASON_LEN, "%s %s holds vacuum back", holders[kind].what, member_text(holder, "name"));
        snprintf(advice, FINDING_TEXT_LEN, "%s%s%s", holders[kind].before, member_text(holder, "argument"),
                 holders[kind].after);
    } else if (json_is_false(json_object_get(result, "autovacuum"))) {
        snprintf(what, REASON_LEN, "autovacuum is off");
        snprintf(advice, FINDING_TEXT_LEN, "turn autovacuum and track_counts on");
    } else {
        snprintf(what, REASON_LEN, "vacuum is too slow, or fails");
        snprintf(advice, FINDING_TEXT_LEN, "look for its errors in PostgreSQL's log");
    }
}

/* Warns of wraparound, but only well beyond the age that forces a vacuum. A healthy server reaches that age too, and
 * passes it while the vacuum runs. */
static void judge_age(struct judgement *j, const struct member_status *s, const json_t *result, const char *key,
                      const char *resource, uint64_t forced_age)
{
    const json_t *oldest = json_object_get(result, key);
    uint64_t age = member_count(oldest, "age"), room = WRAP_AGE - forced_age;
    unsigned percent = (unsigned)(age * 100 / WRAP_AGE);
    const char *database = member_text(oldest, "database");
    char cause[REASON_LEN], advice[FINDING_TEXT_LEN];
    struct finding *f;

    if (age < forced_age + (room / 3 < VACUUM_MARGIN ? room / 3 : VACUUM_MARGIN))
        return;
    find_cause(result, strcmp(key, "xid") != 0, cause, advice);
    if (age >= WRAP_AGE - (s->server_version >= 140000 ? STOP_MARGIN : STOP_MARGIN / 3)) {
        f = FINDING_ADD(j, wraparound_reached, s->name, s->name, database, resource, cause, advice);
    } else {
        f = FINDING_ADD(j, wraparound, s->name, s->name, database, percent, resource, cause, advice);
        f->level = age >= WRAP_AGE - room / 4 ? FINDING_WRONG : FINDING_RISK;
    }
    finding_about(f, "%s", resource);
}

#define RESET "RESET default_transaction_read_only"

/* The causes of CLIENTS_REFUSED_QUERY. In the texts, @d stands for the database and @r for the role. */
static const struct refusal {
    const char *name;
    bool read_only;
    const char *what, *undo;
} refusals[] = {
    {"database_closed", false, "it allows no connections", "ALTER DATABASE @d ALLOW_CONNECTIONS true"},
    {"database_limit", false, "its connection limit is 0", "ALTER DATABASE @d CONNECTION LIMIT -1"},
    {"role_closed", false, "role @r may not log in", "ALTER ROLE @r LOGIN"},
    {"role_limit", false, "the connection limit of role @r is 0", "ALTER ROLE @r CONNECTION LIMIT -1"},
    {"password_expired", false, "the password of role @r has expired", "ALTER ROLE @r VALID UNTIL 'infinity'"},
    {"no_privilege", false, "role @r lacks the CONNECT privilege", "GRANT CONNECT ON DATABASE @d TO @r"},
    {"database_read_only", true, "database @d", "BEGIN READ WRITE; ALTER DATABASE @d " RESET "; COMMIT"},
    {"role_read_only", true, "role @r, which uses database @d", "ALTER ROLE @r " RESET},
    {"role_read_only_here", true, "role @r in database @d", "ALTER ROLE @r IN DATABASE @d " RESET},
};

static void expand(const char *text, const json_t *refused, char ret[FINDING_TEXT_LEN])
{
    ret[0] = '\0';
    for (const char *at = strchr(text, '@'); at != NULL; at = strchr(text, '@')) {
        text_append(ret, FINDING_TEXT_LEN, "%.*s%s", (int)(at - text), text,
                    member_text(refused, at[1] == 'd' ? "database" : "role"));
        text = at + 2;
    }
    text_append(ret, FINDING_TEXT_LEN, "%s", text);
}

/* Clients with target_session_attrs=read-write give up a read-only session by themselves, so no error is logged. */
static bool turns_writers_away(const struct member_status *s, const json_t *refused)
{
    json_auto_t *published = member_is(refused, "cause", "database_read_only") ? json_from_text(s->applications) : NULL;

    EACH_ITEM(json_object_get(published, "databases"), database) {
        if (member_is(database, "database", member_text(refused, "name")))
            return member_flag(database, "has_writers");
    }
    return false;
}

/* False if the row names no cause that this release knows. */
static bool judge_refused_login(struct judgement *j, const struct member_status *s, const json_t *refused,
                                const struct dynconf *dynconf)
{
    const char *name = s->name;
    const struct refusal *refusal = FIND_NAMED(refusals, LENGTH_OF(refusals), member_text(refused, "cause"));
    char what[FINDING_TEXT_LEN], undo[FINDING_TEXT_LEN];
    struct finding *f;

    if (refusal == NULL)
        return false;
    expand(refusal->what, refused, what);
    expand(refusal->undo, refused, undo);
    if (refusal->read_only)
        f = FINDING_ADD(j, read_only, name, name, what, undo);
    else
        f = FINDING_ADD(j, database_closed, name, name, member_text(refused, "database"), what, undo);
    finding_about(f, "database %s", member_text(refused, "database"));
    f->level = FINDING_NOTE;
    if (dynconf->read_only_intended)
        return true;
    if (member_flag(refused, "urgent")) {
        f->level = FINDING_WRONG;
    } else if (dynconf->alarm_failing_after_ms != 0 && turns_writers_away(s, refused)) {
        f->level = FINDING_RISK;
        f->alarm_after_s = MAX(READ_ONLY_AFTER_S, dynconf->alarm_failing_after_ms / 1000);
    }
    return true;
}

/* Reports a database or role that is closed or read-only. That is usually only a note while others work, because the
 * database may be an archive, and the role may be meant for migrations. */
static void judge_refusals(struct judgement *j, const struct member_status *s, const json_t *result,
                           const struct dynconf *dynconf)
{
    const json_t *setting = json_given(result, "read_only"), *refused = json_given(result, "refused");
    bool for_all = member_flag(setting, "all");
    struct finding *f;

    if (!for_all && judge_refused_login(j, s, refused, dynconf)) {
        EACH_ITEM(json_object_get(refused, "others"), other)
            (void)judge_refused_login(j, s, other, dynconf);
    } else if (setting != NULL) {
        f = FINDING_ADD(j, read_only, s->name, s->name, member_text(setting, "for"), member_text(setting, "undo"));
        finding_about(f, "%s", member_text(setting, "for"));
        f->level = for_all && !dynconf->read_only_intended ? FINDING_WRONG : FINDING_NOTE;
    }
}

void judge_writes(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    json_auto_t *result = s->state == PG_RUNNING && s->role == ROLE_PRIMARY ? trial_result(s, TRIAL_writes) : NULL;

    judge_age(j, s, result, "xid", "transaction IDs", member_count(result, "freeze_max_age"));
    judge_age(j, s, result, "multixact", "multixact IDs", member_count(result, "multixact_freeze_max_age"));
    /* PostgreSQL vacuums ever harder from one half to three quarters of this space. From 19 it has no limit. */
    if (s->server_version < 190000)
        judge_age(j, s, result, "members", "multixact member space", (uint64_t)WRAP_AGE * 2 / 3);
    judge_refusals(j, s, result, in->forecast->view.dynconf);
}

static void judge_sequence(struct judgement *j, const char *name, const json_t *sequence)
{
    const char *database = member_text(sequence, "database"), *column = member_text(sequence, "column");
    struct finding *f = FINDING_ADD(
        j, sequence_ending, name, name, member_text(sequence, "name"), database,
        (unsigned)member_count(sequence, "percent"), column[0] != '\0' ? "the range of column " : "its range", column,
        column[0] != '\0' ? "change that column to bigint, which rewrites its table"
                          : "change the sequence and the columns that it fills to bigint, or raise its limit");

    finding_about(f, "database %s", database);
}

void judge_sequences(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    json_auto_t *result = NULL;

    (void)in;
    /* The search of the text spares most calls the parsing. */
    if (s->state != PG_RUNNING || s->role != ROLE_PRIMARY || s->trials == NULL || !strstr(s->trials, "\"sequence\""))
        return;
    result = trial_result(s, TRIAL_databases);
    if (json_given(result, "sequence") != NULL)
        judge_sequence(j, s->name, json_given(result, "sequence"));
    EACH_ITEM(json_object_get(result, "sequences"), sequence)
        judge_sequence(j, s->name, sequence);
}
