/* The restart subcommand: its options and questions, and the choice of members. */

#include "cli/client/move_losses.h"
#include "cli/internal.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "restart_sequence.h"
#include "restarted.h"

#include <stdio.h>
#include <string.h>

static bool version_valid(const char *text)
{
    unsigned parts = 0;

    while (*text != '\0') {
        size_t len = strspn(text, "0123456789");

        if (len == 0 || len > 5)
            return false;
        parts++;
        text += len;
        if (*text == '.' && text[1] != '\0')
            text++;
        else if (*text != '\0')
            return false;
    }
    return parts == 2 || parts == 3;
}

static int restart_confirm(const struct cli *cli, const struct cluster *c, const struct selection *members,
                           const char *scheduled)
{
    char names[MEMBERS_MAX * (NAME_LEN + 2)];
    bool sure;
    int rv;

    if (scheduled[0] == '\0')
        return members_confirm_stop(cli, c, members, "restart");
    if (cli_flag(cli, "force"))
        return 0;
    members_names(members, names, sizeof(names));
    if (cli_flag(cli, "pending")) {
        rv = prompt_confirm(cli, &sure,
                            "The nodes needing a restart will be identified at the time of the "
                            "scheduled restart (%s) and may differ from those shown above. Is this "
                            "fine?",
                            scheduled);
    } else {
        rv = prompt_confirm(cli, &sure, "Are you sure you want to schedule restart of members %s at %s?", names,
                            scheduled);
    }
    if (rv != 0)
        return rv;
    return sure ? 0 : cli_error(cli, "Aborted scheduled restart");
}

static int restart_version(const struct cli *cli, char *ret, size_t len)
{
    const char *given = cli_text(cli, "pg-version");

    ret[0] = '\0';
    if (given != NULL)
        snprintf(ret, len, "%s", given);
    else if (!cli_flag(cli, "force") &&
             prompt_text(cli, "Restart if the PostgreSQL version is less than provided (e.g. 9.5.2) ", "", ret, len) !=
                 0)
        return 1;
    if (ret[0] != '\0' && !version_valid(ret)) {
        return cli_error(cli, "Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: %s", ret);
    }
    return 0;
}

static char *restart_body(const struct cli *cli, const char *scheduled, const char *version)
{
    json_auto_t *body = json_object();

    json_add_true(body, "restart_pending", cli_flag(cli, "pending"));
    json_add_text(body, "postgres_version", version);
    json_add(body, "timeout", json_string(cli_text(cli, "timeout")));
    json_add_text(body, "schedule", scheduled);
    return json_dumps(body, 0);
}

static int restart_schedule(const struct cli *cli, const struct api_member *member, const char *body)
{
    if (cli_flag(cli, "force") && member->scheduled_restart.present && restart_flush(cli, member))
        result_set_changed(cli, true);
    if (!restart_request(cli, member, body, 202, NULL))
        return 1;
    json_array_append_new(result_list(cli, "scheduled"), json_string(member->name));
    cli_say(cli, "Success: restart scheduled on member %s", member->name);
    return 0;
}

/* Narrows the list of members. --pending keeps those with a pending restart, unless the restart is scheduled for
 * later. --any then keeps only one. */
static void restart_narrow(const struct cli *cli, struct selection *members, const char *scheduled)
{
    size_t keep;

    if (cli_flag(cli, "pending") && scheduled[0] == '\0') {
        for (size_t i = members->nr; i-- > 0;) {
            if (!members->members[i]->pending_restart)
                selection_remove(members, i);
        }
    }
    if (!cli_flag(cli, "any") || members->nr == 0)
        return;
    keep = (size_t)(cli_wall_us(cli) % members->nr); /* any one will do */
    for (size_t i = members->nr; i-- > 0;) {
        if (i != keep)
            selection_remove(members, i);
    }
}

static int restart_members(const struct cli *cli, const struct cluster *c, struct selection *members)
{
    char scheduled[64], version[NAME_LEN];
    text_auto *body = NULL;
    int rv = when_ask(cli, c, "restart", scheduled, sizeof(scheduled));

    if (rv != 0)
        return rv;
    restart_narrow(cli, members, scheduled);
    if (members->nr == 0) {
        cli_say(cli, "No restart is pending on any of these members");
        return 0;
    }
    rv = restart_confirm(cli, c, members, scheduled);
    if (rv == 0)
        rv = restart_version(cli, version, sizeof(version));
    if (rv != 0)
        return rv;
    body = restart_body(cli, scheduled, version);
    if (scheduled[0] == '\0')
        return restart_in_turn(cli, members, body);
    json_add_text(cli->result, "scheduled_at", scheduled);
    EACH_SELECTED(members, member)
        rv |= restart_schedule(cli, member, body);
    return rv;
}

/* --pending is judged later, once the members have loaded the newest configuration. */
static int rolling_members(const struct cli *cli, const struct cluster *c, const struct selection *members)
{
    char version[NAME_LEN] = "";
    int rv = cli_flag(cli, "pg-version") ? restart_version(cli, version, sizeof(version)) : 0;

    if (rv != 0)
        return rv;
    EACH_SELECTED(members, member) {
        if (member_is_leader(member))
            move_losses_warn(cli, c);
    }
    rv = members_confirm(cli, members, "restart, one at a time and with a switchover,");
    return rv != 0 ? rv : restart_rolling(cli, c, members, version);
}

static bool has_one_database_host(const struct cluster *c)
{
    unsigned hosts = 0;

    EACH_OF(c->api.members, c->api.members_nr, member)
        hosts += member->role != API_WITNESS;
    return hosts == 1;
}

int restart_verb(struct cli *cli)
{
    bool rolling = cli_flag(cli, "rolling");
    cluster_auto c = {0};
    struct selection members = {0};
    json_auto_t *starts = NULL;
    const char *role;
    int rv = role_get(cli, "any", &role);

    if (rv == 0 && rolling && (cli_flag(cli, "scheduled") || cli_flag(cli, "any")))
        return cli_usage_error(cli, "--rolling cannot be combined with --scheduled or --any.");
    if (rv == 0)
        rv = members_find(cli, role, &c, &members);
    if (rv == 0)
        rv = witnesses_leave(cli, &members);
    if (rv != 0)
        return rv;
    starts = server_starts(cli, &c);
    if (rolling && has_one_database_host(&c)) { /* many messages advise --rolling, whatever the cluster's size */
        cli_say(cli, "The cluster has one database host, so it restarts in place, which interrupts its clients.");
        rolling = false;
    }
    rv = rolling ? rolling_members(cli, &c, &members) : restart_members(cli, &c, &members);
    restarted_report(cli, &c, starts);
    return rv;
}
