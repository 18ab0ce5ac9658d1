#include "cli/client/outdated.h"
#include "cli/client/request.h"
#include "cli/internal.h"
#include "pgquorum/api/explanation.h"
#include "pgquorum/config/backup.h"

#include <string.h>

/* remove NAME, leave: put a member out. The store is the cluster: there is nothing else to remove. */

enum { REMOVE_MS = 20000 };

void removal_warn(const struct cli *cli, const struct cluster *c, const char *name)
{
    bool witness = member_in_role(cluster_member(c, name), API_WITNESS);
    struct backup_settings b;

    fflush(cli->io.out);
    fprintf(cli->io.err, "Warning: removing %s does not withdraw its secrets. It keeps the Raft secret and the API "
                         "password%s\n", name,
            witness ? ", which can change every setting and run programs on all hosts."
                    : ", the PostgreSQL passwords and, if `init` created the cluster, the key of the CA. "
                      "It can go on streaming, log in as a superuser and change every setting.");
    fprintf(cli->io.err, "Once it is removed, stop pgquorum%s there, and erase its disks before it leaves your "
                         "control. Run `pgquorum rotate` on a member to replace the secrets; see \"After removing a "
                         "member\" in the manual's secure/leaked-secrets.md.\n",
            witness ? "" : " and PostgreSQL");
    if (backup_configured(json_object_get(c->state, "config"), &b) && (!witness || strcmp(b.place, name) == 0))
        fprintf(cli->io.err, "It can also read new backups. Close their port (8432 by default) to it.%s%s%s\n",
                b.type == REPOSITORY_DIRECTORY ? " End its access to the repository's file system." : "",
                b.type == REPOSITORY_S3 ? " Give `pgquorum backup setup` new S3 keys, then revoke the old ones." : "",
                b.encrypted ? " It knows the passphrase, which only a new --repository replaces." : "");
}

static int remove_member(const struct cli *cli, const struct cluster *c, const char *name)
{
    call_auto call = {0};
    char path[sizeof "/members/" + NAME_LEN];

    snprintf(path, sizeof(path), "/members/%s", name);
    if (!request_order(cli, c, "DELETE", path, NULL, REMOVE_MS, &call))
        return 1;
    cli_say(cli, "%s: %s", call.status == 200 ? "Success" : (call.status == 202 ? "Not yet" : "Failed"),
            buf_cstr(&call.answer));
    if (call.status == 200 || call.status == 202) {
        removal_warn(cli, c, name);
        outdated_say(cli->io.err, c, NULL, outdated_host(c, name));
    }
    return call.status != 200; /* whoever stops the node behind us must not take a vote away that is needed */
}

/* A node that has just started knows of nobody. */
static int no_member(const struct cli *cli, const struct cluster *c, const char *name)
{
    int rv = cluster_need_quorum(cli, c);

    return rv != 0 ? rv : cli_error(cli, "There is no member %s in the cluster %s", name, c->name);
}

static void say_commits(const struct cli *cli, const struct cluster *c, const char *name)
{
    document_auto struct api_explanation explained = api_explanation_take(cli_get_json(cli, c->base, "/explain"));
    const struct api_prospect *row = FIND_NAMED(explained.members, explained.members_nr, name);

    if (row != NULL && row->if_removed[0] != '\0')
        cli_say(cli, "Without %s, %s.", name, row->if_removed);
}

static int remove_confirmed(const struct cli *cli, const struct cluster *c, const char *name)
{
    bool yes = cli_flag(cli, "force");
    const json_t *transition = json_object_get(c->state, "transition");
    struct backup_settings backup;
    int rv = cluster_need_quorum(cli, c);

    if (backup_configured(json_object_get(c->state, "config"), &backup) && backup.type == REPOSITORY_MEMBER &&
        strcmp(backup.place, name) == 0)
        cli_say(cli,
                "%s holds the backup repository, in %s. Without it nothing can be restored, and WAL piles up on the "
                "primary.\nKeep that directory, and run `pgquorum backup setup` with another --repository.",
                name, backup.path);
    if (strcmp(member_text(transition, "keeper"), name) == 0)
        cli_say(cli, "%s keeps the data from before the %s: there is no way back without it.", name,
                member_text(transition, "kind"));
    if (strcmp(member_text(transition, "heir"), name) == 0)
        cli_say(cli, "Since the restore, %s has the ONLY data that counts: without it, undo or restore again.", name);
    else if (member_is(transition, "kind", "restore") && member_is(transition, "phase", "trial") &&
             json_given(transition, "heir") == NULL && member_is(json_object_get(c->state, "lock"), "holder", name))
        cli_say(cli, "Unless a standby has followed it since the restore, %s has the ONLY data that counts.", name);
    say_commits(cli, c, name);
    if (rv == 0 && !yes)
        rv = prompt_confirm(cli, &yes, "Are you sure you want to remove %s from the cluster %s?", name, c->name);
    if (rv == 0 && !yes)
        rv = cli_error(cli, "Canceled removing %s", name);
    return rv != 0 ? rv : remove_member(cli, c, name);
}

int remove_verb(struct cli *cli)
{
    const char *name = cli->args.texts_nr == 0 ? NULL : cli->args.texts[cli->args.texts_nr - 1];
    struct cluster c;
    int rv;

    if (name == NULL)
        return cli_usage_error(cli, "Missing argument 'MEMBER_NAME'.");
    rv = cluster_find(cli, cli->args.texts_nr > 1 ? cli->args.texts[0] : NULL, &c);
    if (rv != 0)
        return rv;
    cluster_print(cli, &c, FORMAT_PRETTY, false);
    if (cluster_member(&c, name) != NULL)
        rv = remove_confirmed(cli, &c, name);
    else if (strcmp(name, c.name) == 0)
        rv = cli_error(cli, "%s is the cluster. Its store is the cluster itself: to dissolve it, stop "
                            "pgquorum on all nodes and empty raft.data_dir there; the data of PostgreSQL "
                            "stays. To remove one member: remove MEMBER_NAME", name);
    else
        rv = no_member(cli, &c, name);
    cluster_close(&c);
    return rv;
}

int leave_verb(struct cli *cli)
{
    const char *name;
    struct cluster c;
    int rv = cluster_find(cli, NULL, &c);

    if (rv != 0)
        return rv;
    name = cli->config->name;
    if (name == NULL)
        rv = cli_error(cli, "leave is for the node of this configuration file, which names none (name); "
                            "elsewhere: remove MEMBER_NAME");
    else if (cluster_member(&c, name) == NULL)
        rv = no_member(cli, &c, name);
    else
        rv = remove_confirmed(cli, &c, name);
    cluster_close(&c);
    return rv;
}
