#include "restarted.h"

#include "cli/internal.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

json_t *server_starts(const struct cli *cli, const struct cluster *c)
{
    json_t *starts;

    if (!cli_wants_result(cli))
        return NULL;
    starts = json_object();
    EACH_OF(c->api.members, c->api.members_nr, member) {
        call_auto call = {0};
        document_auto struct api_status status = {0};
        char base[URL_LEN];

        if (member->state == API_UNREACHABLE || !member_base(member, base) ||
            !cli_call(cli, base, "GET", "/patroni", NULL, CLI_PATIENT_MS, &call))
            continue;
        status = api_status_take(json_from_text(buf_cstr(&call.answer)));
        json_add(starts, member->name, json_string(status.postmaster_start_time));
    }
    return starts;
}

void restarted_report(const struct cli *cli, const struct cluster *c, const json_t *before)
{
    json_auto_t *after = server_starts(cli, c);
    json_t *restarted = result_list(cli, "restarted");

    EACH_PAIR(before, name, start) {
        if (json_given(after, name) == NULL || json_equal(start, json_given(after, name)))
            continue;
        json_array_append_new(restarted, json_string(name));
        result_set_changed(cli, true);
    }
}
