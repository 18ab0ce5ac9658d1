#include "cli/client/request.h"
#include "cli/internal.h"

#include <ctype.h>
#include <string.h>

/* state [KEY]: the replicated state, or one key of it, as JSON; version. */

/* "/state?key=members/n1", percent-encoded. */
static void state_path(const char *key, char *ret, size_t len)
{
    size_t at = (size_t)snprintf(ret, len, "/state%s", key != NULL ? "?key=" : "");

    for (; key != NULL && *key != '\0' && at + 4 < len; key++) {
        unsigned char c = (unsigned char)*key;

        at += (size_t)snprintf(ret + at, len - at,
                               isalnum(c) || strchr("-._~/", c) ? "%c" : "%%%02X", c);
    }
}

int state_verb(struct cli *cli)
{
    cluster_auto c = {0};
    call_auto call = {0};
    json_auto_t *value = NULL;
    char path[CLI_TEXT_LEN];
    int rv = cluster_find(cli, NULL, &c);

    if (rv != 0)
        return rv;
    state_path(cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, path, sizeof(path));
    cluster_say_quorum(cli, &c);
    if (cluster_read(cli, &c, path, &call) && call.status != 200)
        return cli_error(cli, "%s", buf_cstr(&call.answer));
    if ((value = request_json(cli, &call, JSON_NULL, "the state")) == NULL)
        return 1;
    json_dumpf(value, cli->io.out, JSON_INDENT(2) | JSON_ENCODE_ANY);
    fputc('\n', cli->io.out);
    return 0;
}

/* ---- version ---- */

static void version_failed(const struct cli *cli, const char *name, const char *why)
{
    cli_say(cli, "%s: failed to get version: %s", name, why);
    result_warn(cli, "%s: failed to get version: %s", name, why);
    json_array_append_new(result_list(cli, "members"), json_pack("{s:s, s:n, s:n}", "name", name, "version", "postgresql"));
}

static void version_print(const struct cli *cli, const struct api_member *member)
{
    const char *name = member->name;
    call_auto call = {0};
    char base[URL_LEN], postgres[48] = "", why[NAME_LEN];
    document_auto struct api_status status = {0};
    const char *version, *own;
    bool is_own;
    int number;

    if (!member_base(member, base)) {
        version_failed(cli, name, "it has no api_url");
        return;
    }
    status = cli_get_status(cli, base, CLI_CALL_MS / 5, &call);
    version = status.patroni.version;
    own = status.pgquorum.version;
    number = (int)status.server_version.value;
    if (number >= 100000)
        snprintf(postgres, sizeof(postgres), "%d.%d", number / 10000, number % 10000);
    else if (number > 0)
        snprintf(postgres, sizeof(postgres), "%d.%d.%d", number / 10000,
                 number / 100 % 100, number % 100);
    if (version[0] == '\0') {
        snprintf(why, sizeof(why), "status code=%d", call.status);
        version_failed(cli, name, call.err != 0 ? call.errmsg : why);
        return;
    }
    is_own = own[0] != '\0' && strcmp(cli->program, "patronictl") != 0;
    cli_say(cli, "%s: %s %s%s%s", name, is_own ? "pgquorum" : "Patroni", is_own ? own : version,
            number > 0 ? " PostgreSQL " : "", postgres);
    json_array_append_new(result_list(cli, "members"),
                          json_pack("{s:s, s:s, s:s?}", "name", name, "version", is_own ? own : version, "postgresql",
                                    number > 0 ? postgres : NULL));
}

int version_verb(struct cli *cli)
{
    /* Scripts look for a version that has what they need. */
    const char *version = strcmp(cli->program, "patronictl") == 0 ? PATRONI_VERSION : PGQUORUM_VERSION;
    cluster_auto c = {0};
    int rv;

    cli_say(cli, "%s version %s", cli->program, version);
    json_add_text(cli->result, "version", version);
    if (cli->args.texts_nr == 0)
        return 0;
    rv = cluster_find_members(cli, 0, &c);
    if (rv != 0)
        return rv;
    cli_say(cli, "%s", "");
    EACH_OF(c.api.members, c.api.members_nr, member) {
        if (member_given(cli, member, cli->args.texts_nr))
            version_print(cli, member);
    }
    return 0;
}
