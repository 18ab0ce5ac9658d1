#include "cli/client/foreign.h"
#include "pgquorum/api/explanation.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

#include <string.h>

/* Choosing members by role and name, and asking each of them for something. */

int role_get(const struct cli *cli, const char *fallback, const char **ret)
{
    static const char *const roles[] = {"leader", "primary", "standby-leader", "replica", "standby", "any", NULL};
    const char *role = cli_text(cli, "role");

    *ret = role != NULL ? role : fallback;
    if (text_listed(roles, *ret))
        return 0;
    return cli_usage_error(cli,
                           "Invalid value for '--role' / '-r': '%s' is not one of 'leader', "
                           "'primary', 'standby-leader', 'replica', 'standby', 'any'.",
                           role);
}

static bool member_has_role(const struct api_member *member, const char *role)
{
    bool leader = member_is_leader(member);
    bool standby_leader = member->role == API_STANDBY_LEADER;

    if (strcmp(role, "any") == 0)
        return true;
    if (strcmp(role, "leader") == 0)
        return leader;
    if (strcmp(role, "primary") == 0)
        return leader && !standby_leader;
    if (strcmp(role, "standby-leader") == 0)
        return standby_leader;
    return !leader;
}

bool member_given(const struct cli *cli, const struct api_member *member, unsigned last)
{
    for (unsigned i = 1; i < last; i++)
        if (strcmp(cli->args.texts[i], member->name) == 0)
            return true;
    return last <= 1;
}

int members_select(const struct cli *cli, const struct cluster *c, const char *role, unsigned last,
                   struct selection *ret)
{
    *ret = (struct selection){0};
    cluster_print(cli, c, FORMAT_PRETTY, false);
    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (member_has_role(member, role) && member_given(cli, member, last))
            selection_add(ret, member);
    }
    if (ret->nr > 0)
        return 0;
    if (last <= 1)
        return cli_error(cli, "%s cluster doesn't have any members", c->name);
    if (cli_text(cli, "role") == NULL && strcmp(role, "any") != 0) /* reinit */
        return cli_error(cli, "No %s among provided members", role);
    return cli_error(cli, "No '%s' among provided members", role);
}

int members_find(struct cli *cli, const char *role, struct cluster *ret_cluster, struct selection *ret)
{
    int rv = cluster_find_members(cli, 0, ret_cluster);

    return rv != 0 ? rv : members_select(cli, ret_cluster, role, cli->args.texts_nr, ret);
}

void members_names(const struct selection *members, char *ret, size_t len)
{
    ret[0] = '\0';
    EACH_SELECTED(members, member) {
        if (strlen(ret) + NAME_LEN + 2 < len)
            text_append_item(ret, len, ", ", member->name);
    }
}

int members_confirm(const struct cli *cli, const struct selection *members, const char *action)
{
    char names[MEMBERS_MAX * (NAME_LEN + 2)];
    bool sure;
    int rv;

    if (cli_flag(cli, "force"))
        return 0;
    members_names(members, names, sizeof(names));
    rv = prompt_confirm(cli, &sure, "Are you sure you want to %s members %s?", action, names);
    if (rv != 0)
        return rv;
    return sure ? 0 : cli_error(cli, "Aborted %s", action);
}

int members_confirm_stop(const struct cli *cli, const struct cluster *c, const struct selection *members,
                         const char *action)
{
    document_auto struct api_explanation explained =
        api_explanation_take(cli_flag(cli, "force") ? NULL : cli_get_json(cli, c->base, "/explain"));

    EACH_SELECTED(members, member) {
        const struct api_prospect *row = FIND_NAMED(explained.members, explained.members_nr, member->name);

        if (row != NULL && row->if_stopped[0] != '\0')
            cli_say(cli, "While PostgreSQL on %s is down, %s.", member->name, row->if_stopped);
    }
    return members_confirm(cli, members, action);
}

int member_call(const struct cli *cli, const struct api_member *member, const char *method, const char *path,
                const char *body, unsigned timeout_ms, char *ret_text, size_t len, enum text_code *ret_code)
{
    call_auto call = {.errmsg = "it has no api_url"};
    char base[URL_LEN];
    bool answered = member_base(member, base) && cli_call(cli, base, method, path, body, timeout_ms, &call);

    if (ret_code != NULL && answered)
        *ret_code = http_call_code(&call);
    else if (ret_code != NULL)
        *ret_code = call.sent ? CODE_OUTCOME_UNKNOWN : CODE_NONE;
    if (answered) {
        snprintf(ret_text, len, "%s", buf_cstr(&call.answer));
        return call.status;
    }
    snprintf(ret_text, len, "%s%s", call.errmsg, call.sent ? "; outcome unknown" : "");
    return 0;
}

bool member_is_asked_for(const struct cli *cli, const struct api_member *member, const char *role)
{
    const char *name = cli_text(cli, "member");

    return (name != NULL ? same_text(member->name, name) : member_has_role(member, role)) &&
           member->host[0] != '\0' && !foreign_at_member(cli, member);
}
