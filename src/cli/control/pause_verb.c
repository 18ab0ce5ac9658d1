#include "cli/client/request.h"
#include "cli/internal.h"
#include "cli/wait.h"

/* pause and resume. */

enum { PAUSE_POLL_MS = 200,
       RETURN_MS = 15000 }; /* for an agent that has just started to reach the others */

/* Nothing more is to be waited for: it has noticed, or it is silent and the cluster knows it to be down. */
static bool member_settled(const struct cli *cli, const struct api_member *member, bool pause)
{
    call_auto call = {0};
    document_auto struct api_status status = {0};
    char base[URL_LEN];

    if (!member_base(member, base) || !cli_call(cli, base, "GET", "/patroni", NULL, CLI_FIND_MS, &call))
        return member->state == API_UNREACHABLE || member->state == API_STOPPED;
    status = api_status_take(json_loads(buf_cstr(&call.answer), 0, NULL));
    return status.present && status.pause == pause;
}

/* Until every member has noticed, except those that the cluster knows to be down. */
static void pause_wait(const struct cli *cli, const struct cluster *c, bool pause)
{
    /* A busy member may miss several of our short requests. */
    int64_t seconds = cluster_setting(c, "loop_wait") + 1 + CLI_PATIENT_MS / 1000;
    struct wait wait = wait_begin(cli, NULL, (uint64_t)seconds * 1000, PAUSE_POLL_MS);
    struct selection left = {0};
    char names[MEMBERS_MAX * (NAME_LEN + 2)];

    EACH_OF(c->api.members, c->api.members_nr, member)
        selection_add(&left, member);
    cli_say(cli, "'%s' request sent, waiting until it is recognized by all nodes",
            pause ? "pause" : "resume");
    fflush(cli->io.out);
    do {
        for (size_t i = left.nr; i-- > 0;)
            if (member_settled(cli, left.members[i], pause))
                selection_remove(&left, i);
    } while (left.nr > 0 && wait_again(&wait));
    members_names(&left, names, sizeof(names));
    if (left.nr > 0)
        cli_say(cli, "%s members didn't recognized pause state after %d seconds", names,
                (int)seconds);
    else
        cli_say(cli, "Success: cluster management is %s", pause ? "paused" : "resumed");
}

/* The members refuse to resume until they hear from a primary's agent that was stopped in the pause. */
static bool leader_is_returning(const struct cli *cli, const struct cluster *c)
{
    call_auto call = {0};
    char base[URL_LEN];

    return member_flag(json_object_get(c->state, "lock"), "abandoned") && member_base(cluster_leader(c), base) &&
           cli_call(cli, base, "GET", "/patroni", NULL, CLI_FIND_MS, &call);
}

/* As request_order(). */
static bool pause_request(const struct cli *cli, const struct cluster *c, bool pause, struct http_call *call)
{
    struct wait wait = wait_begin(cli, "the primary's agent to reach the others", RETURN_MS, PAUSE_POLL_MS);

    do {
        http_call_close(call);
        *call = (struct http_call){0};
        if (!request_order(cli, c, "PATCH", "/config", pause ? "{\"pause\": true}" : "{\"pause\": null}", CLI_CALL_MS,
                           call))
            return false;
    } while (call->status == 400 && leader_is_returning(cli, c) && wait_again(&wait));
    return true;
}

static int pause_run(struct cli *cli, bool pause)
{
    cluster_auto c = {0};
    call_auto call = {0};
    int rv = cluster_find(cli, cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, &c);

    if (rv != 0 || (rv = cluster_need_quorum(cli, &c)) != 0)
        return rv;
    if (cluster_paused(&c) == pause)
        return cli_error(cli, pause ? "Cluster is already paused" : "Cluster is not paused");
    if (!pause_request(cli, &c, pause, &call))
        return 1;
    if (call.status != 200)
        cli_say(cli, "Failed: %s cluster management status code=%d, (%s)", pause ? "pause" : "resume", call.status,
                buf_cstr(&call.answer));
    else if (cli_flag(cli, "wait"))
        pause_wait(cli, &c, pause);
    else
        cli_say(cli, "Success: cluster management is %s", pause ? "paused" : "resumed");
    return call.status != 200;
}

int pause_verb(struct cli *cli)
{
    return pause_run(cli, true);
}

static int accept_one_disk(struct cli *cli)
{
    cluster_auto c = {0};
    call_auto call = {0};
    bool yes = cli_flag(cli, "force");
    int rv = cluster_find(cli, cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, &c);

    if (rv != 0 || (rv = cluster_need_quorum(cli, &c)) != 0)
        return rv;
    cli_say(cli, ONE_DISK_NOTICE "\nIf the primary is lost meanwhile, no member takes over, and those commits can be lost.");
    if (!yes && (prompt_confirm(cli, &yes, "Let commits go on without a standby?") != 0 || !yes))
        return cli_error(cli, "not confirmed; nothing was changed");
    if (!request_order(cli, &c, "POST", "/one-disk", NULL, CLI_CALL_MS, &call))
        return 1;
    cli_say(cli, "%s: %s", call.status == 200 ? "Success" : "Failed", buf_cstr(&call.answer));
    return call.status != 200;
}

int resume_verb(struct cli *cli)
{
    return cli_flag(cli, "one-disk") ? accept_one_disk(cli) : pause_run(cli, false);
}
