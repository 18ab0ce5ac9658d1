/* `pgquorum container scale` removes the members that PGQUORUM_MEMBERS no longer lists, and lets listed ones return. It
 * takes this command because an agent never acts on its own copy of the list: the agent cannot tell a deliberate start
 * from a restart with an outdated list (S61). */

#include "container.h"

#include "cli/client/local.h"
#include "cli/client/move_losses.h"
#include "cli/client/request.h"
#include "cli/internal.h"
#include "cli/setup/init.h"
#include "cli/wait.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/cli/cli.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/raft/recovery.h"

#include <stdio.h>
#include <string.h>
#include <sys/mman.h>

enum { TIMEOUT_S = 300, REQUEST_MS = 40000, POLL_MS = 500, FD_PATH_LEN = 32, UNFINISHED = -1 };

struct scaling {
    struct cli *cli;
    const json_t *listed;
    bool confirmed;
    bool warned; /* of what a switchover loses */
    size_t switchovers;
    char waiting[CLI_TEXT_LEN]; /* what the command is waiting for */
};

/* A file that lasts as long as this process, since a hook's container may have no writable directory. */
static const char *memory_file(const char *text, char ret[FD_PATH_LEN])
{
    int fd = memfd_create("pgquorum", MFD_CLOEXEC);

    snprintf(ret, FD_PATH_LEN, "/proc/self/fd/%d", fd >= 0 && dprintf(fd, "%s", text) > 0 ? fd : -1);
    return ret;
}

/* Sets up the API client without a member's volume: the credentials are derived from the secret, and the listed hosts
 * lead to the cluster. */
static int open_client(struct container *c, char file[FD_PATH_LEN], struct buf *nodes)
{
    json_auto_t *authority = container_authority(c), *document = NULL;
    text_auto *text = NULL;
    char ca_file[FD_PATH_LEN], address[ADDR_LEN];
    struct cli *cli = c->setup.cli;

    document = json_pack("{s:s, s:{s:s, s:{s:s, s:o}}}", "scope", c->scope, "restapi", "cafile",
                         memory_file(member_text(authority, "ca_cert"), ca_file), "authentication", "username",
                         API_USER, "password", container_password(c, "api"));
    text = json_dumps(document, JSON_INDENT(1));
    cli->config_file = memory_file(text != NULL ? text : "", file);
    EACH_PAIR(c->members, name, host) {
        join_address(json_string_value(host), CLI_PORT, address);
        buf_printf(nodes, "https://%s,", address);
    }
    cli->nodes = cli->nodes != NULL ? cli->nodes : buf_cstr(nodes);
    return cli_open(cli);
}

static bool is_listed(const struct scaling *s, const char *name)
{
    return json_object_get(s->listed, name) != NULL;
}

/* Sends a change, and takes ownership of `body`. The next round sees the effect, or repeats the request. */
static int request(struct scaling *s, const struct cluster *c, const char *method, const char *path, json_t *body)
{
    text_auto *text = json_dumps(body, 0);
    call_auto call = {0};
    bool answered = cluster_call(s->cli, c, cluster_leader(c), method, path, text, REQUEST_MS, &call);
    bool refused = request_refused(&call);

    if (answered && call.status == 200 && strcmp(method, "PATCH") == 0)
        snprintf(s->waiting, sizeof(s->waiting), "Recorded which removed members may return.");
    else
        snprintf(s->waiting, sizeof(s->waiting), "%s", answered ? buf_cstr(&call.answer) : call.errmsg);
    json_decref(body);
    return refused ? cli_error(s->cli, "the cluster refuses the request: %s", s->waiting) : UNFINISHED;
}

/* Returns the IDs of removed members that are listed again, or NULL. IDs are never reused, so the permission to return
 * does not outlast the member's next removal. */
static json_t *returning_ids(const struct scaling *s, const struct cluster *c)
{
    json_t *ids = NULL;

    EACH_ITEM(json_object_get(c->state, "removed"), record) {
        if (!is_listed(s, member_text(record, "name")) || cluster_member(c, member_text(record, "name")) != NULL)
            continue;
        ids = ids != NULL ? ids : json_array();
        json_array_append(ids, json_object_get(record, "node_id"));
    }
    return ids;
}

static int remove_next(struct scaling *s, const struct cluster *c, const struct selection *leaving)
{
    const struct api_member *leader = cluster_leader(c), *successors[MEMBERS_MAX];
    size_t staying = 0, running = 0, successors_nr = 0;
    char path[sizeof("/members/") + NAME_LEN], names[CLI_TEXT_LEN];
    bool leaves;

    EACH_OF(c->api.members, c->api.members_nr, member) {
        staying += is_listed(s, member->name);
        running += is_listed(s, member->name) && (member->state == API_STREAMING || member == leader);
        if (is_listed(s, member->name) && member_is_ready(member) && successors_nr < MEMBERS_MAX)
            successors[successors_nr++] = member;
    }
    members_names(leaving, names, sizeof(names));
    if (staying == 0)
        return cli_error(s->cli, "nothing was changed: PGQUORUM_MEMBERS lists none of the members (%s)", names);
    leaves = leader != NULL && !is_listed(s, leader->name);
    if (leaves && !s->warned)
        move_losses_warn(s->cli, c);
    s->warned = s->warned || leaves;
    if (!s->confirmed)
        (void)prompt_confirm(s->cli, &s->confirmed, "Remove %s from the cluster?", names);
    if (!s->confirmed)
        return cli_error(s->cli, "no member was removed");
    snprintf(s->waiting, sizeof(s->waiting), "Waiting for a leader, and for most of the members that stay to stream.");
    if (leader == NULL || 2 * running <= staying || (leaves && successors_nr == 0))
        return UNFINISHED;
    if (leaves) {
        return request(s, c, "POST", "/switchover",
                       json_pack("{s:s, s:s}", "leader", member_name(leader), "candidate",
                                 successors[s->switchovers++ % successors_nr]->name));
    }
    snprintf(path, sizeof(path), "/members/%s", leaving->members[0]->name);
    return request(s, c, "DELETE", path, NULL);
}

static int await_votes(struct scaling *s, const struct cluster *c)
{
    EACH_OF(c->api.voters, c->api.voters_nr, voter) {
        if (is_listed(s, *voter))
            continue;
        snprintf(s->waiting, sizeof(s->waiting), "The vote of %s still counts. %s", *voter, c->api.membership);
        return UNFINISHED;
    }
    return 0;
}

/* Waits until any one member may stop, because a StatefulSet replaces its first pod even if another one is down. Fewer
 * than three voters can never spare one, so they do not wait. */
static int await_may_stop(struct scaling *s, const struct cluster *c)
{
    call_auto call = {0};
    const char *why = call.errmsg;

    if (c->api.voters_nr < 3)
        return 0;
    if (cli_call(s->cli, c->base, "GET", "/may-stop", NULL, CLI_CALL_MS, &call))
        why = buf_cstr(&call.answer);
    snprintf(s->waiting, sizeof(s->waiting), "Waiting until any one member may stop: %.*s.", (int)strcspn(why, "\n"),
             why);
    return call.status == 200 ? 0 : UNFINISHED;
}

static int step(struct scaling *s, const struct cluster *c)
{
    json_t *stored = json_given(json_object_get(c->state, "config"), RETURNING_KEY);
    json_auto_t *ids = returning_ids(s, c);
    struct selection leaving = {0};
    int rv;

    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (!is_listed(s, member->name))
            selection_add(&leaving, member);
    }
    if (ids != stored && !json_equal(ids, stored))
        rv = request(s, c, "PATCH", "/config", json_pack("{s:O?}", RETURNING_KEY, ids));
    else
        rv = leaving.nr > 0 ? remove_next(s, c, &leaving) : await_votes(s, c);
    if (rv == 0 && cli_flag(s->cli, "before-update"))
        rv = await_may_stop(s, c);
    return rv;
}

static int scale(struct scaling *s, uint64_t timeout_ms)
{
    struct wait wait = wait_begin(s->cli, "the members", timeout_ms, POLL_MS);
    char shown[CLI_TEXT_LEN] = "";

    do {
        cluster_auto c = {0};
        int rv = UNFINISHED;

        snprintf(s->waiting, sizeof(s->waiting), "Waiting for a majority of the voters.");
        if (cluster_find(s->cli, NULL, &c) == 0 && c.quorum && json_object_get(c.state, "config") != NULL)
            rv = step(s, &c);
        if (rv == 0)
            cli_say(s->cli, "Every member is listed. The containers of all others may stop.");
        if (rv != UNFINISHED)
            return rv;
        if (strcmp(shown, s->waiting) != 0)
            cli_say(s->cli, "%s", s->waiting);
        memcpy(shown, s->waiting, sizeof(shown));
    } while (wait_again(&wait));
    return cli_error(s->cli, "the command has not finished, so keep all containers running and repeat it");
}

int container_scale(struct container *c)
{
    struct scaling s = {.cli = c->setup.cli, .listed = c->members, .confirmed = cli_flag(c->setup.cli, "force")};
    const char *timeout = cli_text(s.cli, "timeout");
    int64_t seconds = TIMEOUT_S;
    char file[FD_PATH_LEN];
    buf_auto nodes = {.max = MEMBERS_MAX * URL_LEN};
    int rv;

    if (timeout != NULL && (!value_parse_int_text(timeout, "s", &seconds) || seconds < 1 || seconds > INT_MAX))
        return cli_usage_error(s.cli, "--timeout: expected a number of seconds");
    rv = open_client(c, file, &nodes);
    if (rv == 0)
        rv = scale(&s, (uint64_t)seconds * 1000);
    s.cli->config_file = s.cli->nodes = NULL;
    return rv;
}

static bool is_declared(struct cli *cli, uint64_t node_id)
{
    json_auto_t *id = json_id(node_id);
    cluster_auto c = {0};

    if (cluster_find(cli, NULL, &c) != 0 || !c.quorum)
        return false;
    return json_has_text(json_object_get(json_object_get(c.state, "config"), RETURNING_KEY), json_string_value(id));
}

bool container_may_return(struct cli *cli)
{
    char *reseed[] = {(char[]){"pgquorum"}, (char[]){"raft"}, (char[]){"reseed"}, (char[]){"--force"}, NULL};
    struct identity identity;
    struct replay replay;
    bool joined;

    if (cli_open(cli) != 0)
        return false;
    joined = local_replay(cli, &identity, &replay);
    replay_close(&replay);
    if (!joined)
        return true;
    if (!is_declared(cli, identity.id))
        return false;
    cli_say(cli, "This member was listed again, so it rejoins the cluster.");
    return cli_run(&cli->io, 4, reseed) == 0;
}
