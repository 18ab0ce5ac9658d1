#include "certificate_clients.h"

#include "cli/setup/account.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/join/installed_chain.h"

#include <errno.h>
#include <string.h>
#include <sys/stat.h>

#define BOTH_AUTHORITIES "both-ca.crt"

static bool has_root(const json_t *list, const char *root)
{
    EACH_ITEM(list, entry) {
        if (root_is_among(root, member_text(entry, "root")))
            return true;
    }
    return false;
}

static bool changes_authority(const json_t *former, const json_t *list)
{
    EACH_ITEM(list, entry) {
        if (!has_root(former, member_text(entry, "root")))
            return true;
    }
    return list == NULL && former != NULL;
}

/* Whether a member's next certificate lacks a name by which clients can verify it today. */
static bool loses_name(const struct api_member *member, const json_t *former, const json_t *list)
{
    const char *name = member->name, *host = member->host;
    const json_t *before = installed_for(former, name, host), *after = installed_for(list, name, host);

    if (host[0] == '\0' || before == after)
        return false;
    /* `init`'s certificate is also for the virtual IP and loopback. Beside installed ones, no client relies on it. */
    if (before == NULL)
        return former == NULL;
    EACH_ITEM(json_object_get(before, "names"), listed) {
        if (!json_has_text(json_object_get(after, "names"), json_string_value(listed)))
            return true;
    }
    return false;
}

static bool changes_names(const struct cluster *c, const json_t *former, const json_t *list)
{
    EACH_OF(c->api.members, c->api.members_nr, member) {
        if (loses_name(member, former, list))
            return true;
    }
    return false;
}

static void add_roots(struct buf *pem, const json_t *list)
{
    EACH_ITEM(list, entry) {
        if (!root_is_among(member_text(entry, "root"), buf_cstr(pem)))
            buf_printf(pem, "%s", member_text(entry, "root"));
    }
}

/* The agent's user names these files and owns their directory, so root uses them with that user's permissions. */
static int write_both(const struct cli *cli, const json_t *former, const json_t *list, char ret_path[PG_PATH_LEN])
{
    json_auto_t *document = managed_without_installed(cli->config);
    const char *own_path = document_text(document, REPLICATION_KEY("sslrootcert"));
    uid_t owner = cli->config_owner != 0 ? cli->config_owner : path_owner(cli->config->raft.data_dir);
    buf_auto pem = {.max = FILE_LEN_MAX};
    account_auto scope = {0};
    text_auto *own = NULL;
    char directory[PG_PATH_LEN];
    struct job job = {0};

    path_join(directory, cli->config->raft.data_dir, SECRETS_DIR);
    path_join(ret_path, directory, BOTH_AUTHORITIES);
    if (!account_enter_uid(owner, &scope) || (mkdir(directory, 0700) != 0 && errno != EEXIST))
        return cli_error(cli, "nothing was changed: cannot create %s: %s", directory, strerror(errno));
    own = own_path != NULL ? file_read(own_path, NULL) : NULL;
    if (own != NULL)
        buf_printf(&pem, "%s\n", own);
    add_roots(&pem, former);
    add_roots(&pem, list);
    if (write_atomically(&job, ret_path, buf_cstr(&pem), 0600, true) != 0)
        return cli_error(cli, "nothing was changed: %s", job.errmsg);
    return 0;
}

static void say_next(FILE *out, const json_t *list)
{
    if (list == NULL)
        fputs("  The members will present the certificates that they had before the first `install`.\n", out);
    EACH_ITEM(list, entry) {
        fprintf(out, "  The certificate from %s is for:", member_text(entry, "issuer"));
        EACH_ITEM(json_object_get(entry, "names"), name)
            fprintf(out, " %s", json_string_value(name));
        fputs("\n", out);
    }
}

int certificate_prepare_clients(const struct cli *cli, const struct cluster *c, const json_t *former,
                                const json_t *list)
{
    bool authority = changes_authority(former, list), names = changes_names(c, former, list), yes = false;
    FILE *err = cli->io.err;
    char both[PG_PATH_LEN];
    int rv;

    if (!authority && !names)
        return 0;
    if (authority && write_both(cli, former, list, both) != 0)
        return 1;
    cli_warn(cli, "this locks out clients that verify the server, unless you have prepared them.");
    json_add_text(cli->result, "both_ca_file", authority ? both : NULL);
    say_next(err, list);
    if (authority)
        fprintf(err, "  Give them this file, which has both the present and the next CA:\n    %s\n", both);
    if (names) {
        fputs("  With sslmode=verify-full they need a name that both certificates have. If there is none, let them "
              "use\n  sslmode=verify-ca until the change is done, and then the name that `pgquorum dsn -f uri` "
              "prints.\n",
              err);
    }
    fputs("  Open sessions, and clients with sslmode=require and no sslrootcert, are not affected.\n", err);
    if (cli_flag(cli, "force") || !prompt_possible(cli))
        return 0;
    rv = prompt_confirm(cli, &yes, "Are the clients prepared?");
    if (rv != 0)
        return rv;
    return yes ? 0 : cli_error(cli, "nothing was changed. Repeat the command when the clients are prepared");
}
