#include "pgquorum/agent/followed_import.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/timeline.h"

#include <stdlib.h>

static const struct {
    const char *name, *text;
} states[] = {
    [IMPORT_AT_WORK] = {"at_work", "is being copied or ended by a running command"},
    [IMPORT_FOLLOWING] = {"following", "follows its source"},
    [IMPORT_UNCERTAIN] = {"uncertain", "waits until the last change of primary is recorded"},
    [IMPORT_INTERRUPTED] = {"interrupted", "was interrupted, and cannot be finished"},
    [IMPORT_LACKS_ROWS] = {"lacks_rows", "may have lost rows in a change of primary, and cannot be finished"},
    [IMPORT_RESTORED] = {"restored", "was restored or upgraded with the cluster, and cannot be finished"},
    [IMPORT_FINISHED] = {"finished", "is finished, but has not removed its slot from the source"},
};

const char *import_state_name(enum import_state state)
{
    return states[state].name;
}

const char *import_state_text(enum import_state state)
{
    return states[state].text;
}

/* Whether anything but promotions lies between the import's beginning and this primary. */
static bool is_restored(const struct import_facts *f)
{
    uint64_t begun_on = member_count(f->record, "timeline");
    bool descends = f->timeline == begun_on;

    if (strtoull(member_text(f->record, "system"), NULL, 10) != f->system_id)
        return true;
    if (f->cluster != NULL && !member_is(f->record, "cluster", f->cluster))
        return true;
    EACH_OF(f->forks, f->forks_nr, fork) {
        if (fork->timeline >= begun_on && !same_text(fork->reason, HISTORY_PROMOTION_REASON))
            return true;
        descends |= fork->timeline == begun_on;
    }
    return !descends;
}

/* The source never sends again what the former primary has confirmed to it. */
static bool kept_confirmed_rows(const struct state_history *line)
{
    return !line->unsure && !line->may_lack_rows;
}

/* S321. A new primary records only its own promotion, so a missing record of an earlier one never arrives. */
static enum import_state judge_promotions(const struct import_facts *f)
{
    EACH_OF(f->forks, f->forks_nr, fork) {
        const struct state_history *line = FIRST_OF(f->state->history, f->state->history_nr, each,
                                                    each->timeline == fork->timeline && each->lsn == fork->lsn);

        if (fork->timeline < member_count(f->record, "timeline"))
            continue;
        if (line == NULL && fork == &f->forks[f->forks_nr - 1])
            return IMPORT_UNCERTAIN;
        if (line == NULL || !kept_confirmed_rows(line))
            return IMPORT_LACKS_ROWS;
    }
    return IMPORT_FOLLOWING;
}

enum import_state import_state(const struct import_facts *facts)
{
    if (is_restored(facts))
        return IMPORT_RESTORED;
    if (member_is(facts->record, "phase", IMPORT_PHASE_FOLLOWING))
        return judge_promotions(facts);
    if (facts->attended)
        return IMPORT_AT_WORK;
    return member_is(facts->record, "phase", IMPORT_PHASE_FINISHED) ? IMPORT_FINISHED : IMPORT_INTERRUPTED;
}

/* "farthest" is the last position that any worker has received, and "pioneer" the worker that has. */
void imports_judge_progress(json_t *imports, const json_t *before)
{
    EACH_ITEM(imports, row) {
        const json_t *former = json_find_named(before, member_text(row, "name"));
        uint64_t farthest = member_count(former, "farthest"), pioneer = member_count(former, "pioneer");
        uint64_t received = member_count(row, "received"), worker = member_count(row, "worker");

        if (received > farthest || (worker != 0 && received == farthest && !member_flag(row, "busy"))) {
            farthest = received;
            pioneer = worker;
        }
        json_add(row, "farthest", json_integer((json_int_t)farthest));
        json_add(row, "pioneer", json_integer((json_int_t)pioneer));
        json_add_true(row, "steady", worker != 0 && worker == pioneer);
    }
}
