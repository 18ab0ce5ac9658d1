/* Arguments of the form [CLUSTER_NAME] [MEMBER_NAMES]...: decides whether the first one names the cluster. */
#include "cli/internal.h"

#include "pgquorum/base/json.h"
#include "pgquorum/base/nearest.h"

#include <stdio.h>
#include <string.h>

/* "; did you mean n2?" or "". `cluster` is one more candidate, or NULL. */
static void suggest(const struct cluster *c, const char *cluster, const char *word, char ret[CLI_TEXT_LEN])
{
    struct nearest search = nearest_begin(word);

    if (cluster != NULL)
        nearest_offer(&search, cluster);
    EACH_OF(c->api.members, c->api.members_nr, member)
        nearest_offer(&search, member->name);
    ret[0] = '\0';
    if (search.best != NULL)
        snprintf(ret, CLI_TEXT_LEN, "; did you mean %s?", search.best);
}

static int insert_cluster_name(struct cli *cli, const struct cluster *c)
{
    struct cli_args *args = &cli->args;

    if (args->texts_nr == CLI_ARGS_MAX)
        return cli_usage_error(cli, "Too many arguments");
    memcpy(args->cluster_name, c->name, sizeof(args->cluster_name));
    memmove((void *)&args->texts[1], (void *)&args->texts[0], args->texts_nr * sizeof(args->texts[0]));
    args->texts[0] = args->cluster_name;
    args->texts_nr++;
    return 0;
}

/* The cluster's name wins over a member of the same name. Without it only the configured cluster can be meant. */
static int resolve_first(struct cli *cli, const struct cluster *c, const char *first)
{
    const char *scope = cli->config->scope;
    char hint[CLI_TEXT_LEN];

    if (first != NULL && strcmp(first, c->name) == 0)
        return 0;
    if (scope != NULL && strcmp(scope, c->name) != 0)
        return cli_error(cli, "the nodes that answer belong to cluster %s, not %s", c->name, scope);
    if (first == NULL || cluster_member(c, first) != NULL)
        return insert_cluster_name(cli, c);
    suggest(c, c->name, first, hint);
    return cli_error(cli, "%s is neither the cluster %s nor one of its members%s", first, c->name, hint);
}

int cluster_find_members(struct cli *cli, unsigned trailing, struct cluster *ret)
{
    const struct cli_args *args = &cli->args;
    char hint[CLI_TEXT_LEN];
    int rv = cluster_find_any(cli, ret);

    if (rv != 0)
        return rv;
    rv = resolve_first(cli, ret, args->texts_nr > trailing ? args->texts[0] : NULL);
    if (rv != 0) {
        cluster_close(ret);
        return rv;
    }
    for (unsigned i = 1; i + trailing < args->texts_nr; i++) {
        if (cluster_member(ret, args->texts[i]) != NULL)
            continue;
        suggest(ret, NULL, args->texts[i], hint);
        cli_warn(cli, "%s is not a member of cluster %s%s", args->texts[i], ret->name, hint);
    }
    return 0;
}
