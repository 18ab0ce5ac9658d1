/* Asks for an upgrade's jobs and logs their results, for the steps before and after the commit (upgrade.h). */

#include "upgrade.h"

#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/base/json.h"

enum { LOG_BYTES = PROCEDURE_JSON_MAX - 6000 };

struct job_report upgrade_job(struct procedure_call *c, const struct procedure_member *m, const char *kind,
                              struct upgrade_job arguments)
{
    arguments.to = c->given.upgrade.to;
    arguments.bin_dir = c->given.upgrade.bin_dir;
    arguments.new_archive = c->given.upgrade.new_archive;
    arguments.origins = c->upgrade.origins;
    arguments.other_icu = c->upgrade.other_icu;
    arguments.user = c->upgrade.user;
    arguments.slots_lost = c->upgrade.slots_lost;
    arguments.system_id = c->upgrade.old_system_id;
    return procedure_job(c, m, kind, upgrade_job_json(arguments));
}

static bool has_line(const json_t *result, const json_t *line)
{
    EACH_ITEM(upgrade_result_of(result).lines, other) {
        if (json_equal(other, line))
            return true;
    }
    return false;
}

bool upgrade_say_results(struct procedure_call *c, json_t *const results[MEMBERS_MAX])
{
    const struct procedure_view *v = c->view;
    bool passed = true;

    for (unsigned i = 0; i < v->members_nr + v->witnesses_nr; i++) {
        struct upgrade_result result = upgrade_result_of(results[i]);

        EACH_ITEM(result.lines, line) {
            bool shared = i < v->members_nr, first = true;

            for (unsigned other = 0; other < v->members_nr; other++) {
                shared = shared && (results[other] == NULL || has_line(results[other], line));
                first = first && (other >= i || results[other] == NULL);
            }
            if ((!shared || first) && json_dumpb(c->log, NULL, 0, JSON_COMPACT) < LOG_BYTES) {
                procedure_say(c, "%-7s %s%s%s", member_text(line, "level"), shared ? "" : v->members[i].name,
                              shared ? "" : ": ", member_text(line, "text"));
            }
        }
        passed = passed && result.refused[0] == '\0';
    }
    return passed;
}
