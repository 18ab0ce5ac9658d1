/* The findings about this node's timelines, as /explain reports them. */

#include "http/internal.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/findings/judge.h"

void timeline_gaps_add(struct api_explanation *answer, const char *name, const struct timeline_facts *facts)
{
    struct json_pool *pool = &answer->pool;
    judgement_auto j = {0};
    struct api_timeline_gap *gaps;

    judge_timeline_facts(&j, name, facts);
    gaps = json_pool_array(pool, j.nr, sizeof(*gaps));
    if (gaps == NULL)
        return;
    answer->timeline_gaps = gaps;
    EACH_OF(j.list, j.nr, f) {
        gaps[answer->timeline_gaps_nr++] = (struct api_timeline_gap){.present = true,
                                                                     .code = json_pool_copy(pool, f->code),
                                                                     .message = json_pool_copy(pool, f->what),
                                                                     .advice = json_pool_copy(pool, f->advice)};
    }
}
