/* `pgquorum reserve` shows the disk space that is held back for a full disk (agent/policy/reserve.h). `release` frees
 * it and locks the applications out; `admit` lets them in again. The command asks each member directly, since on full
 * disks there may be neither a majority nor a PostgreSQL. */

#include "cli/client/local.h"
#include "cli/internal.h"
#include "cli/setup/account.h"
#include "cli/wait.h"
#include "pgdata/files/reserve_files.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum {
    POLL_MS = 100,
    CHANGE_MS = 30000,
    MEASURE_MS = 10000, /* for a member to notice room that has just been freed */
};

/* The leader comes first: while its applications write, they would use up the standbys' room. */
static struct selection database_members(const struct cluster *c)
{
    struct selection members = {0};

    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (member_is_leader(member))
            selection_insert(&members, 0, member);
        else if (member->role != API_WITNESS)
            selection_add(&members, member);
    }
    return members;
}

static bool is_released(const json_t *reserve)
{
    return member_is(reserve, "state", "released");
}

static bool is_kept(const json_t *reserve)
{
    return member_is(reserve, "state", "kept");
}

static bool may_admit(const json_t *reserve)
{
    return is_kept(reserve) || member_flag(reserve, "fits");
}

/* The member's answer to GET /reserve once it meets the condition; NULL if it does not in time. */
static json_t *await(const struct cli *cli, const struct api_member *member, bool (*condition)(const json_t *),
                     unsigned limit_ms)
{
    struct wait wait = wait_begin(cli, member->name, limit_ms, POLL_MS);

    do {
        json_auto_t *reserve = member_get_json(cli, member, "/reserve");

        if (condition(reserve))
            return json_incref(reserve);
    } while (wait_again(&wait));
    return NULL;
}

static int change_member(const struct cli *cli, const struct api_member *member, bool release)
{
    const char *name = member->name;
    const char *body = release ? "{\"action\": \"release\"}" : "{\"action\": \"admit\"}";
    json_auto_t *before = member_get_json(cli, member, "/reserve"), *after = NULL;
    char text[CLI_TEXT_LEN];
    int status = member_call(cli, member, "POST", "/reserve", body, CLI_CALL_MS, text, sizeof(text), NULL);

    if (status == 0) {
        return cli_error(cli, "%s does not answer: %s. %s", name, text,
                         release ? "Repeat the command on that host, where it needs no agent"
                                 : "It follows the primary when it returns");
    }
    if (status != 202)
        return cli_error(cli, "%s refuses: %s", name, status == 501 ? "it runs a release without a reserve" : text);
    after = await(cli, member, release ? is_released : is_kept, CHANGE_MS);
    if (after == NULL)
        return cli_error(cli, "%s has not finished, and keeps trying; see `pgquorum logs` there", name);
    if (!release) {
        cli_say(cli, "%s: applications are admitted; the reserve has %" PRIu64 " of %" PRIu64 " MB.", name,
                member_count(after, "held_bytes") >> 20, member_count(after, "wanted_bytes") >> 20);
        return 0;
    }
    if (json_given(after, "error") != NULL)
        return cli_error(cli, "%s: %s", name, member_text(after, "error"));
    cli_say(cli, "%s: released %" PRIu64 " MB.", name, member_count(before, "held_bytes") >> 20);
    if (member_flag(after, "unguarded")) {
        fprintf(cli->io.err,
                "Warning: %s could not close pg_hba.conf to the applications, and only keeps ending their "
                "sessions. Stop them yourself.\n",
                name);
    }
    return 0;
}

static int change_members(const struct cli *cli, const struct cluster *c, bool release)
{
    struct selection members = database_members(c);
    int rv = 0;

    if (members.nr == 0)
        return cli_error(cli, "no database member is known");
    EACH_SELECTED(&members, member)
        rv |= change_member(cli, member, release);
    return rv;
}

/* ---- release ---- */

static bool own_agent_is_down(const struct cli *cli)
{
    const struct config *config = cli->config;

    return cli->nodes == NULL && config->postgresql.data_dir != NULL && config->raft.data_dir != NULL &&
           local_agent_pid(cli) == 0;
}

/* Frees this host's reserve directly, since the agent may be unable to start on a full disk. A marker file tells the
 * agent about the release when it starts. */
static int release_without_agent(const struct cli *cli)
{
    const struct config *config = cli->config;
    struct reserve_status result;
    account_auto scope = {0};

    if (!local_enter(cli, &scope) || eaccess(config->raft.data_dir, W_OK) != 0)
        return cli_error(cli, "cannot use %s: %s", config->raft.data_dir, strerror(errno));
    reserve_files_run(config->postgresql.data_dir, config->raft.data_dir, RESERVE_FREE, 0, &result);
    reserve_mark(config->raft.data_dir, true, &result);
    if (result.error[0] != '\0')
        return cli_error(cli, "%s", result.error);
    cli_say(cli, "%s: released, but its agent is not running. Start it: systemctl start pgquorum", config->name);
    return 0;
}

/* Whether there is a reserve to release. A released one counts, so that the command can be repeated for members that it
 * has missed. */
static bool has_reserve(const struct cli *cli, const struct cluster *c)
{
    EACH_OF(c->api.members, c->api.members_nr, member) {
        json_auto_t *reserve = member_get_json(cli, member, "/reserve");

        if (member_count(reserve, "held_bytes") > 0 || is_released(reserve))
            return true;
    }
    return false;
}

static int release(struct cli *cli)
{
    bool sure = cli_flag(cli, "force");
    cluster_auto c = {0};
    int rv;

    if (!sure && prompt_confirm(cli, &sure,
                                "This ends the applications' sessions on all members, and keeps them out "
                                "until `pgquorum reserve admit`. Release the reserve?") != 0)
        return 1;
    if (!sure)
        return cli_error(cli, "canceled; nothing was changed");
    if (own_agent_is_down(cli)) {
        rv = release_without_agent(cli);
        return rv != 0 ? rv : cli_error(cli, "the other members were not asked; repeat the command once an agent runs");
    }
    rv = cluster_find(cli, NULL, &c);
    if (rv != 0)
        return rv;
    if (!has_reserve(cli, &c))
        return cli_error(cli, "no member holds a reserve, so nothing was changed; see docs/runbooks/disk-full.md");
    rv = change_members(cli, &c, true);
    cli_say(cli, "\nSuperusers and roles with REPLICATION can still connect: stop an application that uses one.\n"
                 "When a primary runs, free room in `pgquorum psql -d DATABASE` with DROP or TRUNCATE,\n"
                 "and then CHECKPOINT. DELETE and VACUUM FULL need more room. Finally run `pgquorum reserve admit`.");
    return rv;
}

/* ---- admit and status ---- */

/* A member that does not answer is no obstacle. */
static int check_room(const struct cli *cli, const struct api_member *member)
{
    const char *name = member->name;
    json_auto_t *reserve = member_get_json(cli, member, "/reserve");

    if (json_given(reserve, "fits") == NULL)
        return 0;
    json_replace(&reserve, await(cli, member, may_admit, MEASURE_MS));
    if (reserve != NULL)
        return 0;
    if (member_is_leader(member)) {
        return cli_error(cli,
                         "%s has no room to refill its reserve, so the applications could fill its disk for good. "
                         "Free more and run CHECKPOINT, or use --force",
                         name);
    }
    return cli_error(cli,
                     "the standby %s has no room to refill its reserve yet. Wait while `pgquorum list` shows it "
                     "catching up; if it stays full, run `pgquorum reinit %s`. To go on without it, use --force",
                     name, name);
}

static int admit(const struct cli *cli, const struct cluster *c)
{
    struct selection members = database_members(c);

    if (cli_flag(cli, "force"))
        return change_members(cli, c, false);
    if (cluster_leader(c) == NULL)
        return cli_error(cli, "there is no primary yet; see `pgquorum explain`, or use --force");
    EACH_SELECTED(&members, member) {
        if (check_room(cli, member) != 0)
            return 1;
    }
    return change_members(cli, c, false);
}

static void show(const struct cli *cli, const struct cluster *c, enum format format)
{
    static const struct column columns[] = {
        {.title = "Member"},
        {.title = "State"},
        {.title = "Held MB", .right = true},
        {.title = "Wanted MB", .right = true},
    };
    struct selection members = database_members(c);
    json_auto_t *rows = json_array();

    EACH_SELECTED(&members, member) {
        json_auto_t *reserve = member_get_json(cli, member, "/reserve");
        const char *name = member->name;

        if (json_given(reserve, "held_bytes") == NULL) {
            json_array_append_new(rows, json_pack("[s, s, n, n]", name, "unknown"));
            continue;
        }
        json_array_append_new(rows, json_pack("[s, s, I, I]", name, member_text(reserve, "state"),
                                              (json_int_t)(member_count(reserve, "held_bytes") >> 20),
                                              (json_int_t)(member_count(reserve, "wanted_bytes") >> 20)));
    }
    table_print(cli->io.out, format, NULL, columns, LENGTH_OF(columns), rows);
}

int reserve_verb(struct cli *cli)
{
    const char *action = cli->subcommand->name;
    cluster_auto c = {0};
    enum format format;
    int rv;

    rv = format_get(cli, &format);
    if (rv == 0)
        rv = cli_open(cli);
    if (rv != 0)
        return rv;
    if (same_text(action, "release"))
        return release(cli);
    rv = cluster_find(cli, NULL, &c);
    if (rv != 0)
        return rv;
    if (same_text(action, "admit"))
        return admit(cli, &c);
    show(cli, &c, format);
    return 0;
}
