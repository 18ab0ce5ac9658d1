/* The findings about this node's timelines, as /explain reports them. */

#include "http/internal.h"

#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/findings/judge.h"

json_t *timeline_gaps_json(const char *name, const struct timeline_facts *facts)
{
    judgement_auto j = {0};
    json_t *gaps = json_array();

    judge_timeline_facts(&j, name, facts);
    for (unsigned i = 0; i < j.nr; i++) {
        json_array_append_new(gaps, json_pack("{s:s, s:s, s:s}", "code", j.list[i].code, "message", j.list[i].what,
                                              "advice", j.list[i].advice));
    }
    return gaps;
}
