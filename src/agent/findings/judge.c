/* Runs the rules, adds the findings that other members publish, and applies each finding's grace. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/findings/judge.h"
#include "pgquorum/agent/policy/other_side.h"
#include "pgquorum/base/array.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

enum { OWN_TEXT_MAX = 12000 }; /* below the limit of an object in a status */

/* A returning member has contact before it has the entries that it has missed. */
static bool has_missed_promotion(const struct judge_input *in)
{
    EACH_MEMBER(in, m)
    {
        const struct member_status *s = m->shown.status;

        if (judge_present(m) && s->epoch > in->forecast->view.lock.epoch && s->state == PG_RUNNING &&
            s->role == ROLE_PRIMARY)
            return true;
    }
    return false;
}

bool judge_informed(const struct judge_input *in)
{
    const struct ha_raft *raft = &in->forecast->view.raft;

    if (other_side_objects(&in->forecast->view.other_side))
        return false; /* this node's majority may have been superseded by a takeover */
    if (has_missed_promotion(in))
        return false;
    return raft->quorum && raft->caught_up && !raft->replays_past && !raft->superseded && !in->removed;
}

bool judge_present(const struct forecast_member *m)
{
    return m->shown.status != NULL && !m->shown.absent;
}

bool judge_has_postgres(const struct forecast_member *m)
{
    return judge_present(m) && m->shown.role != API_WITNESS;
}

const char *judge_date(int64_t seconds, char ret[32])
{
    time_t time = (time_t)seconds;
    struct tm tm;

    if (gmtime_r(&time, &tm) == NULL || strftime(ret, 32, "%Y-%m-%d %H:%M UTC", &tm) == 0)
        ret[0] = 0;
    return ret;
}

static void run_own(struct judgement *j, const struct judge_input *in,
                    void (*rule)(struct judgement *, const struct judge_input *))
{
    unsigned first = j->nr;

    rule(j, in);
    for (unsigned i = first; i < j->nr; i++)
        j->list[i].own = true;
}

static void run_member(struct judgement *j, const struct judge_input *in,
                       void (*rule)(struct judgement *, const struct judge_input *, const struct forecast_member *))
{
    EACH_MEMBER(in, m)
    {
        if (judge_has_postgres(m))
            rule(j, in, m);
    }
}

static void run_rules(struct judgement *j, const struct judge_input *in)
{
#define NODE(rule) rule(j, in);
#define CLUSTER(rule)       \
    if (judge_informed(in)) \
        rule(j, in);
#define MEMBER(rule) run_member(j, in, rule);
#define OWN(rule) run_own(j, in, rule);
#include "rules.def"
}

#define NO_USABLE_DATA "see docs/runbooks/recovery.md#no-member-has-usable-data"

/* The usual advice of these findings is a switchover or a new base backup, which need a second database host. */
static void advise_single_host(struct judgement *j, const struct judge_input *in)
{
    static const struct {
        const char *name, *advice;
    } alone[] = {
        {"data_foreign",
         "after pg_upgrade, follow docs/upgrade/major.md#if-pg_upgrade-has-already-run. Otherwise check "
         "postgresql.data_dir and its mount; if its own data is lost, " NO_USABLE_DATA},
        {"data_unusable", "repair or mount it; if its data is lost, " NO_USABLE_DATA},
        {"disk_failing", "replace the disk, and then restore the database: " NO_USABLE_DATA},
        {"primary_hung", "check its storage and its memory, and then restart it: pgquorum restart"},
        {"session_refused", "remove that cause. After the loss of shared memory, restart the member and set "
                            "RemoveIPC=no in logind.conf; if it has lost files, " NO_USABLE_DATA},
        {"timeline_foreign",
         "turn archiving off on the copy; restore with recovery_target_timeline set to the timeline "
         "that `pgquorum list` shows"},
    };
    unsigned database_hosts = 0;

    EACH_MEMBER(in, m)
    {
        database_hosts += m->shown.role != API_WITNESS;
    }
    for (unsigned i = 0; i < j->nr && database_hosts == 1; i++) {
        auto row = FIND_NAMED(alone, LENGTH_OF(alone), j->list[i].code);

        if (row != NULL)
            snprintf(j->list[i].advice, sizeof(j->list[i].advice), "%s", row->advice);
    }
}

static struct judge_seen *recall(struct judge_memory *memory, const struct finding *f)
{
    return FIRST_OF(memory->seen, memory->nr, seen,
                    strcmp(seen->code, f->code) == 0 && strcmp(seen->member, f->member) == 0 &&
                        strcmp(seen->subject, f->subject) == 0);
}

/* Lowers each finding by one level during its grace. The longest grace that it has had counts, so that the last step of
 * an operation does not cut it short. A finding that does not fit into the memory gets no grace. */
static void apply_grace(struct judgement *j, struct judge_memory *memory, uint64_t now_ms)
{
    unsigned kept = 0;

    EACH_OF(memory->seen, memory->nr, seen) {
        if (judgement_find_about(j, seen->code, seen->member, seen->subject) != NULL)
            memory->seen[kept++] = *seen;
    }
    memory->nr = kept;
    for (unsigned i = 0; i < j->nr; i++) {
        struct finding *f = &j->list[i];
        struct judge_seen *seen = recall(memory, f);

        if (seen == NULL && memory->nr < JUDGE_REMEMBERED) {
            seen = &memory->seen[memory->nr++];
            *seen = (struct judge_seen){.since_ms = now_ms};
            memcpy(seen->code, f->code, sizeof(seen->code));
            memcpy(seen->member, f->member, sizeof(seen->member));
            memcpy(seen->subject, f->subject, sizeof(seen->subject));
        }
        if (seen == NULL || f->grace_ms == 0)
            continue;
        seen->grace_ms = f->grace_ms > seen->grace_ms ? f->grace_ms : seen->grace_ms;
        f->lasted_ms = now_ms - seen->since_ms;
        f->in_grace = now_ms < seen->since_ms + seen->grace_ms && f->level > FINDING_NOTE;
        if (f->in_grace)
            f->level--;
    }
}

/* A failure does not become planned work when its repair begins. */
static void mark_planned(struct judgement *j, const struct judge_input *in, struct judge_memory *memory)
{
    for (unsigned i = 0; i < j->nr; i++) {
        struct finding *f = &j->list[i];
        struct judge_seen *seen = recall(memory, f);

        if (seen == NULL || seen->is_failure)
            continue;
        f->planned = judge_is_planned(in, f);
        seen->is_failure = !f->planned && !f->in_grace;
    }
}

static void import_published(struct judgement *j, const struct member_status *status)
{
    json_auto_t *published = status->findings != NULL ? json_loads(status->findings, 0, NULL) : NULL;
    const json_t *list = json_object_get(published, "list");
    unsigned known_nr = j->nr;

    EACH_ITEM(list, item) {
        struct api_finding finding = api_finding_of(NULL, item);

        finding_import(j, &finding, known_nr);
    }
}

void judge(const struct judge_input *in, struct judge_memory *memory, struct judgement *ret)
{
    assert(ret->nr == 0);
    run_rules(ret, in);
    advise_single_host(ret, in);
    apply_grace(ret, memory, in->forecast->view.now_ms);
    mark_planned(ret, in, memory);
    EACH_MEMBER(in, m)
    {
        if (!m->shown.self && judge_present(m))
            import_published(ret, m->shown.status);
    }
    judgement_sort(ret);
    assert(judge_informed(in) || ret->failed || judgement_level(ret) > FINDING_NOTE); /* ignorance is never "ok" */
}

/* A stranger can cause it with forged lines in the log. */
static bool may_be_forged(const struct finding *f)
{
    return f->level < FINDING_WRONG && strcmp(f->code, "application_failing") == 0;
}

/* Adds the length of those that do not fit too. */
static void append_own(json_t *list, const struct judgement *j, bool forgeable, size_t *len)
{
    EACH_OF(j->list, j->nr, f) {
        json_auto_t *finding = f->own && may_be_forged(f) == forgeable ? finding_json_quoted(f) : NULL;

        if (finding == NULL)
            continue;
        *len += json_dumpb(finding, NULL, 0, JSON_COMPACT);
        if (*len <= OWN_TEXT_MAX)
            json_array_append(list, finding);
    }
}

char *judge_own_text(const struct judgement *j)
{
    json_auto_t *list = json_array(), *published = json_pack("{s:O}", "list", list);
    size_t len = 0;

    append_own(list, j, false, &len);
    append_own(list, j, true, &len);
    return len > 0 ? json_dumps(published, JSON_COMPACT) : NULL;
}
