/* Rules about which backups a restore can trust. The primary's check of the repository supplies the facts. */

#include "rules.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/json.h"

void judge_backup_history(struct judgement *j, const struct judge_input *in)
{
    EACH_MEMBER(in, m)
    {
        json_auto_t *report = judge_present(m) && m->shown.leader ? json_from_text(m->shown.status->repository) : NULL;
        struct restorable_window window = restorable_window_of(report);

        if (window.broken[0] != '\0')
            FINDING_ADD(j, backup_broken, NULL, window.broken);
        if (window.doubtful[0] != '\0')
            FINDING_ADD(j, backup_doubtful, NULL, window.doubtful);
        if (window.outranked_by != 0)
            FINDING_ADD(j, repository_taken_over, NULL, window.outranked_by);
        else if (window.foreign_backup[0] != '\0')
            FINDING_ADD(j, repository_second_writer, NULL, window.foreign_backup);
    }
}
