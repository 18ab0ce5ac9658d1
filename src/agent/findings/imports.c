/* Rules about imports that follow their source (followed_import.h). The source keeps WAL for each of them, so one that
 * does not advance fills a disk that no agent sees. */

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/followed_import.h"
#include "pgquorum/base/json.h"
#include "rules.h"

enum {
    STALL_GRACE_MS = 90000, /* a new worker must first receive again what its predecessor had */
    ALARM_AFTER_S = 120,
};

static struct finding *add_finding(struct judgement *j, const char *member, const json_t *row,
                                   const struct import_facts *facts)
{
    const char *database = member_text(facts->record, "database");
    enum import_state state = import_state(facts);
    struct finding *stalled;

    if (state != IMPORT_AT_WORK && state != IMPORT_FOLLOWING && state != IMPORT_UNCERTAIN)
        return FINDING_ADD(j, import_abandoned, member, database, import_state_text(state), database);
    if (facts->attended || (state == IMPORT_FOLLOWING && member_flag(row, "steady")))
        return FINDING_ADD(j, import_running, member, database, import_state_text(state), database);
    stalled = FINDING_ADD(j, import_stalled, member, database, database);
    stalled->grace_ms = STALL_GRACE_MS;
    return stalled;
}

void judge_imports(struct judgement *j, const struct judge_input *in)
{
    const struct ha_view *v = &in->forecast->view;
    json_auto_t *list = v->pg != NULL ? json_from_text(v->pg->imports) : NULL;

    if (list == NULL || (v->pg->timeline > 1 && pg_last_fork(v->pg) == NULL))
        return;
    EACH_ITEM(list, row) {
        json_auto_t *record = json_from_text(member_text(row, "record"));
        struct import_facts facts = {.record = record,
                                     .attended = member_flag(row, "attended"),
                                     .system_id = v->pg->system_id,
                                     .timeline = v->pg->timeline,
                                     .forks = v->pg->history,
                                     .forks_nr = v->pg->timeline > 1 ? v->pg->history_nr : 0,
                                     .state = in->state};
        struct finding *found;

        if (json_given(record, "database") == NULL)
            continue;
        found = finding_about(add_finding(j, v->name, row, &facts), "%s", member_text(record, "database"));
        found->alarm_after_s = ALARM_AFTER_S;
    }
}
