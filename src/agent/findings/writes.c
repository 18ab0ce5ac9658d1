/* Rules about what keeps a running primary from accepting writes: wraparound, and a setting. They read the result of
 * the trial `writes`. */

#include "pgquorum/trials.h"

#include "rules.h"

#include <stdio.h>

enum {
    WRAP_AGE = INT32_MAX,
    STOP_MARGIN = 3000000,     /* PostgreSQL refuses new IDs so early */
    VACUUM_MARGIN = 300000000, /* IDs that a busy server may use while a forced vacuum runs */
};

/* Indexed by the "kind" of the trial's "holder". Its "argument" stands within the advice. */
enum holder { HOLDER_SESSION,
              HOLDER_PREPARED,
              HOLDER_SLOT,
              HOLDER_STANDBY,
              HOLDERS };
static const struct {
    const char *what, *before, *after;
} holders[HOLDERS] = {
    {"the transaction of process", "end it: SELECT pg_catalog.pg_terminate_backend(", ")"},
    {"a prepared transaction in database", "in that database, COMMIT PREPARED or ROLLBACK PREPARED ", ""},
    {"the replication slot", "let its consumer catch up, or: SELECT pg_catalog.pg_drop_replication_slot(", ")"},
    {"the feedback of the standby", "end the oldest query or drop the oldest slot on ", ""},
};

/* A holder explains an age of transaction IDs only if a vacuum could not get below the setting. Multixacts are held
 * back by transactions, not by slots or feedback. */
static void find_cause(const json_t *result, bool multixacts, char what[REASON_LEN], char advice[FINDING_TEXT_LEN])
{
    const json_t *holder = json_object_get(result, "holder");
    uint64_t kind = member_count(holder, "kind");
    bool is_old = member_count(holder, "age") > member_count(result, "freeze_max_age");

    if (json_is_object(holder) && kind < HOLDERS && (multixacts ? kind <= HOLDER_PREPARED : is_old)) {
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

/* A healthy server reaches the age at which a vacuum is forced, and passes it while that runs. */
static void judge_age(struct judgement *j, const struct member_status *s, const json_t *result, const char *key,
                      const char *resource, uint64_t forced_age)
{
    const json_t *oldest = json_object_get(result, key);
    uint64_t age = member_count(oldest, "age"), room = WRAP_AGE - forced_age;
    unsigned percent = (unsigned)(age * 100 / WRAP_AGE);
    const char *database = member_text(oldest, "database");
    char cause[REASON_LEN], advice[FINDING_TEXT_LEN];

    if (age < forced_age + (room / 3 < VACUUM_MARGIN ? room / 3 : VACUUM_MARGIN))
        return;
    find_cause(result, strcmp(key, "xid") != 0, cause, advice);
    if (age >= WRAP_AGE - (s->server_version >= 140000 ? STOP_MARGIN : STOP_MARGIN / 3))
        FINDING_ADD(j, wraparound_reached, s->name, s->name, database, resource, cause, advice);
    else
        FINDING_ADD(j, wraparound, s->name, s->name, database, percent, resource, cause, advice)->level =
            age >= WRAP_AGE - room / 4 ? FINDING_WRONG : FINDING_RISK;
}

void judge_writes(struct judgement *j, const struct judge_input *in, const struct forecast_member *m)
{
    const struct member_status *s = m->shown.status;
    json_auto_t *result = s->state == PG_RUNNING && s->role == ROLE_PRIMARY ? trial_result(s, TRIAL_writes) : NULL;
    const json_t *read_only = json_object_get(result, "read_only");

    (void)in;
    judge_age(j, s, result, "xid", "transaction IDs", member_count(result, "freeze_max_age"));
    judge_age(j, s, result, "multixact", "multixact IDs", member_count(result, "multixact_freeze_max_age"));
    /* PostgreSQL vacuums ever harder from one half to three quarters of this space. From 19 it has no limit. */
    if (s->server_version < 190000)
        judge_age(j, s, result, "members", "multixact member space", (uint64_t)WRAP_AGE * 2 / 3);
    if (json_is_object(read_only))
        FINDING_ADD(j, read_only, s->name, s->name, member_text(read_only, "for"), member_text(read_only, "undo"))
            ->level = json_is_true(json_object_get(read_only, "all")) ? FINDING_WRONG : FINDING_NOTE;
}
