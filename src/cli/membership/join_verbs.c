#include "cli/client/outdated.h"
#include "cli/client/request.h"
#include "cli/internal.h"
#include "cli/join/joiner.h"
#include "cli/wait.h"

#include <string.h>

/* join: follow the node of this configuration file until it is a member, with its vote if it wants one.
 * replace: give the order that one member takes the place of another, and follow it with --wait. The nodes do
 * the work by themselves; whoever stops these verbs stops nothing. */

enum { FOLLOW_MS = 500, VAIN_LOOKS = 6 /* an agent that was just started */, ORDER_MS = 20000 };

struct follower { /* says what is waited for, when that changes */
    const struct cli *cli;
    char said[CLI_TEXT_LEN];
    unsigned vain; /* looks at an agent that did not answer, or that nobody lets in */
};

static void follow_say(struct follower *f, const char *words)
{
    if (words[0] == '\0' || strcmp(f->said, words) == 0)
        return;
    snprintf(f->said, sizeof(f->said), "%s", words);
    cli_say(f->cli, "%s", words);
    fflush(f->cli->io.out);
}

/* ---- join ---- */

/* One look at the own node: -1 goes on, else the exit code. */
static int join_look(struct follower *f, const char *base)
{
    const struct config *config = f->cli->config;
    json_auto_t *raft = cli_get_json(f->cli, base, "/raft");
    document_auto struct api_cluster cluster = {0};
    const char *waiting = member_text(raft, "waiting"), *refused = join_refusal(raft, &(enum text_code){0});
    int rv = -1;

    if ((raft == NULL || refused[0] != '\0') && ++f->vain < VAIN_LOOKS)
        rv = -1;
    else if (raft == NULL)
        rv = cli_error(f->cli, "the agent of %s does not answer at %s: start it (pgquorum run CONFIG, or its systemd "
                               "unit). It joins automatically; this command only shows the progress",
                       config->name, base);
    else if (refused[0] != '\0')
        rv = cli_error(f->cli, "%s", refused);
    else if (waiting[0] != '\0')
        follow_say(f, waiting);
    else if (json_find_named(json_object_get(raft, "servers"), config->name) != NULL &&
             (cluster = api_cluster_take(cli_get_json(f->cli, base, "/cluster"))).present) {
        const struct api_member *own = members_named(&cluster, config->name);

        if (names_contain(cluster.voters, cluster.voters_nr, config->name))
            rv = 0;
        else if ((own != NULL && own->vote_withheld) ||
                 (!config->raft.voter && cluster.membership[0] == '\0'))
            rv = 0;
        else
            follow_say(f, cluster.membership);
    }
    if (rv == 0)
        cli_say(f->cli, "%s is a member of the cluster %s, %s", config->name, config->scope,
                names_contain(cluster.voters, cluster.voters_nr, config->name) ? "with a vote" : "without a vote");
    return rv;
}

static bool has_token_options(const struct cli *cli)
{
    for (const struct cli_option *option = cli->verb->options; !cli_option_ends(option); option++) {
        if (strcmp(option->name, "group") != 0 && cli_flag(cli, option->name))
            return true;
    }
    return false;
}

int join_verb(struct cli *cli)
{
    struct wait wait = wait_begin(cli, NULL, WAIT_FOREVER, FOLLOW_MS);
    struct follower f = {.cli = cli};
    char base[URL_LEN];
    int rv;

    if (cli->args.texts_nr > 0 || has_token_options(cli))
        return join_by_token(cli);
    rv = cli_open(cli);
    if (rv != 0)
        return rv;
    if (cli->config->name == NULL || cli->config->scope == NULL || !cluster_own_base(cli, base))
        return cli_error(cli, "join is for the node of a configuration file that has name, scope and restapi: name "
                              "the file with -c");
    do {
        rv = join_look(&f, base);
    } while (rv < 0 && wait_again(&wait));
    fflush(cli->io.out);
    if (rv == 0)
        outdated_say(cli->io.err, NULL, cli->config->postgresql.connect_address, NULL);
    return rv;
}

/* ---- replace ---- */

static int replace_call(const struct cli *cli, const struct cluster *c, const char *method, const char *body)
{
    call_auto call = {0};

    if (!request_order(cli, c, method, "/replace", body, ORDER_MS, &call))
        return 1;
    cli_say(cli, "%s: %s", call.status == 200 || call.status == 202 ? "Success" : "Failed", buf_cstr(&call.answer));
    return call.status != 200 && call.status != 202;
}

/* Until the order has ended, by the removal of the old member or because it was taken back. */
static int replace_follow(struct cli *cli, const char *scope, const char *old_name)
{
    struct wait wait = wait_begin(cli, "the replacement", WAIT_FOREVER, FOLLOW_MS);
    struct follower f = {.cli = cli};
    bool under_way = true, member = true;

    while (under_way && wait_again(&wait)) {
        cluster_auto c = {0};

        if (cluster_find(cli, scope, &c) != 0)
            continue; /* it goes on without us, and we look again */
        under_way = !c.quorum || c.base[0] == '\0' || c.api.replacing.present;
        member = cluster_member(&c, old_name) != NULL;
        follow_say(&f, c.api.membership);
    }
    return member ? cli_error(cli, "%s is still a member: the replacement was canceled", old_name) : 0;
}

static int replace_start(struct cli *cli, const struct cluster *c, const char *old_name, const char *new_name)
{
    bool yes = cli_flag(cli, "force");
    char body[2 * NAME_LEN + 32];
    int rv = 0;

    if (strlen(old_name) >= NAME_LEN || strlen(new_name) >= NAME_LEN || strpbrk(old_name, "\"\\") != NULL ||
        strpbrk(new_name, "\"\\") != NULL)
        return cli_error(cli, "names are shorter than %d bytes and without quotes", NAME_LEN);
    if (!yes && cluster_member(c, new_name) != NULL)
        rv = prompt_confirm(cli, &yes, "%s is a member already: %s will be removed without a replacement. Are "
                                       "you sure?", new_name, old_name);
    else if (!yes)
        rv = prompt_confirm(cli, &yes, "Are you sure you want to replace %s by %s in the cluster %s?", old_name,
                            new_name, c->name);
    if (rv == 0 && !yes)
        rv = cli_error(cli, "Canceled replacing %s", old_name);
    if (rv != 0)
        return rv;
    snprintf(body, sizeof(body), "{\"old\": \"%s\", \"new\": \"%s\"}", old_name, new_name);
    rv = replace_call(cli, c, "POST", body);
    if (rv == 0) {
        removal_warn(cli, c, old_name);
        outdated_say(cli->io.err, c, outdated_host(c, new_name), outdated_host(c, old_name));
    }
    return rv == 0 && cli_flag(cli, "wait") ? replace_follow(cli, c->name, old_name) : rv;
}

int replace_verb(struct cli *cli)
{
    unsigned n = cli->args.texts_nr, names = cli_flag(cli, "cancel") ? 0 : 2;
    cluster_auto c = {0};
    int rv;

    if (n < names || n > names + 1)
        return cli_usage_error(cli, "expected [CLUSTER_NAME] OLD_MEMBER NEW_MEMBER, or --cancel");
    rv = cluster_find(cli, n > names ? cli->args.texts[0] : NULL, &c);
    if (rv != 0)
        return rv;
    cluster_print(cli, &c, FORMAT_PRETTY, false);
    return names == 0 ? replace_call(cli, &c, "DELETE", NULL)
                      : replace_start(cli, &c, cli->args.texts[n - 2], cli->args.texts[n - 1]);
}
