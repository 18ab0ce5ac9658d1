#include "cli/internal.h"
#include "pgquorum/dynconf.h"

#include <stdlib.h>
#include <string.h>

/* demote-cluster, promote-cluster: begin or end to follow another cluster, and wait until the leader does. */

enum { STANDBY_POLL_MS = 1000 };

static const char *yes_no(bool value)
{
    return value ? "True" : "False";
}

static bool state_is_good(const json_t *member, bool standby)
{
    const char *state = member_text(member, "state");

    return strcmp(state, "running") == 0 ||
           (standby && (strcmp(state, "streaming") == 0 || strcmp(state, "in archive recovery") == 0));
}

/* Until the leader has the role that was asked for, and the one before runs again. Interrupting the wait changes nothing. */
static int standby_wait(struct cli *cli, const char *name, bool demote, const char *before)
{
    const char *wanted = demote ? "standby_leader" : "leader";
    char stamp[64];

    for (;;) {
        struct cluster c;
        const json_t *leader, *previous;
        char more[96] = "";
        const char *role;
        bool done;

        cli_sleep_ms(STANDBY_POLL_MS);
        if (cluster_find(cli, name, &c) != 0)
            continue;
        leader = cluster_leader(&c);
        done = leader != NULL && strcmp(member_text(leader, "role"), wanted) == 0 && state_is_good(leader, demote);
        previous = demote && leader != NULL && strcmp(member_text(leader, "name"), before) != 0
                       ? cluster_member(&c, before)
                       : NULL;
        if (previous != NULL) {
            snprintf(more, sizeof(more), ", previous leader state: '%.64s'", member_text(previous, "state"));
            done = done && state_is_good(previous, true);
        }
        cli_timestamp(cli, 0, stamp, sizeof(stamp));
        role = member_text(leader, "role");
        cli_say(cli, "%s cluster is unlocked: %s, leader role: %s, leader state: %s%s", stamp, yes_no(leader == NULL),
                strcmp(role, "leader") == 0 ? "primary" : role, member_text(leader, "state"), more);
        fflush(cli->io.out);
        if (done) {
            cli_say(cli, "%s cluster is successfully %s", stamp, demote ? "demoted" : "promoted");
            cluster_print(cli, &c, FORMAT_PRETTY, false);
        }
        cluster_close(&c);
        if (done)
            return 0;
    }
}

static void body_add(const struct cli *cli, json_t *section, const char *option, const char *key)
{
    const char *value = cli_text(cli, option);

    if (value != NULL)
        json_object_set_new(section, key, json_string(value));
}

/* One, or several divided by commas, as there may be several hosts. */
static bool ports_valid(const char *text)
{
    for (; text != NULL; text = strchr(text, ',') != NULL ? strchr(text, ',') + 1 : NULL) {
        char port[16];
        int64_t number;

        snprintf(port, sizeof(port), "%.*s", (int)strcspn(text, ","), text);
        if (!value_parse_int_text(port, NULL, &number) || number < 1 || number > 65535)
            return false;
    }
    return true;
}

static char *standby_body(const struct cli *cli, bool demote)
{
    json_t *section = demote ? json_object() : json_null(), *body = json_object();
    const char *port = cli_text(cli, "port");
    char *text;

    if (demote) {
        body_add(cli, section, "host", "host");
        if (port != NULL)
            json_object_set_new(section, "port", strchr(port, ',') != NULL ? json_string(port) : json_integer(atoi(port)));
        body_add(cli, section, "restore-command", "restore_command");
        body_add(cli, section, "primary-slot-name", "primary_slot_name");
    }
    json_object_set_new(body, "standby_cluster", section);
    text = json_dumps(body, 0);
    json_decref(body);
    return text;
}

static int standby_patch(struct cli *cli, const struct cluster *c, bool demote)
{
    struct http_call call = {0};
    char *body = standby_body(cli, demote);
    int rv = 0;

    if (!cluster_call(cli, c, cluster_leader(c), "PATCH", "/config", body, CLI_CALL_MS, &call))
        rv = cli_error(cli, "Failed to %s %s cluster: %s", demote ? "demote" : "promote", c->name, call.errmsg);
    else if (call.status != 200)
        rv = cli_error(cli, "Failed to %s %s cluster: %s", demote ? "demote" : "promote", c->name,
                       buf_cstr(&call.answer));
    free(body);
    http_call_close(&call);
    return rv;
}

static int standby_run(struct cli *cli, bool demote)
{
    const char *name = cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, *noun = demote ? "demotion" : "promotion";
    char before[NAME_LEN] = "";
    const json_t *leader;
    bool sure = true, already;
    struct cluster c;
    int rv;

    if (!ports_valid(cli_text(cli, "port")))
        return cli_usage_error(cli, "Invalid value for '--port': '%s' is not a port, 1 to 65535.", cli_text(cli, "port"));
    if (demote && cli_text(cli, "host") == NULL && cli_text(cli, "port") == NULL &&
        cli_text(cli, "restore-command") == NULL)
        return cli_error(cli, "At least --host, --port or --restore-command should be specified");
    rv = cluster_find(cli, name, &c);
    if (rv != 0)
        return rv;
    leader = cluster_leader(&c);
    already = leader != NULL && (strcmp(member_text(leader, "role"), "standby_leader") == 0) == demote;
    if (leader == NULL)
        rv = cli_error(cli, "Cluster has no leader, %s is not possible", noun);
    else if (already)
        rv = cli_error(cli, "Cluster is already in the required state");
    if (rv == 0) {
        cli_say(cli, "Current cluster topology");
        cluster_print(cli, &c, FORMAT_PRETTY, false);
        if (!cli_flag(cli, "force"))
            rv = prompt_confirm(cli, &sure, "Are you sure you want to %s %s cluster?", demote ? "demote" : "promote",
                                c.name);
    }
    if (rv == 0 && !sure)
        rv = cli_error(cli, "Aborted cluster %s", noun);
    if (rv == 0) {
        snprintf(before, sizeof(before), "%s", member_text(leader, "name"));
        rv = standby_patch(cli, &c, demote);
    }
    cluster_close(&c);
    return rv != 0 ? rv : standby_wait(cli, name, demote, before);
}

int demote_cluster_verb(struct cli *cli)
{
    return standby_run(cli, true);
}

int promote_cluster_verb(struct cli *cli)
{
    return standby_run(cli, false);
}
