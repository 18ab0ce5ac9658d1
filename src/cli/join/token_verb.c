/* `pgquorum token` creates, lists and revokes the tokens with which new hosts join. Each subcommand is one request to
 * this host's agent, through its Unix socket. */
#include "token_verb.h"

#include "cli/client/request.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/join/join_protocol.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

json_t *token_create(struct cli *cli, bool witness, unsigned uses, int64_t ttl_s, char errmsg[ERRMSG_LEN])
{
    char body[128];

    snprintf(body, sizeof(body), "{\"role\": \"%s\", \"uses\": %u, \"ttl\": %" PRId64 "}",
             witness ? "witness" : "database", uses, ttl_s);
    return request_local(cli, "POST", "/tokens", body, errmsg);
}

static bool is_document(enum format format)
{
    return format == FORMAT_JSON || format == FORMAT_YAML;
}

/* Standard output has only the token, so that it can be redirected to a file. */
static int create(struct cli *cli, enum format format)
{
    const char *uses_text = cli_text(cli, "uses"), *ttl_text = cli_text(cli, "ttl");
    int64_t uses = 1, ttl_s = JOIN_TTL_S;
    char errmsg[ERRMSG_LEN];
    json_auto_t *token = NULL;

    if (uses_text != NULL && (!value_parse_int_text(uses_text, NULL, &uses) || uses < 1 || uses > MEMBERS_MAX))
        return cli_usage_error(cli, "--uses expects a number from 1 to %d", MEMBERS_MAX);
    if (ttl_text != NULL && (!value_parse_int_text(ttl_text, "s", &ttl_s) || ttl_s < 1 || ttl_s > JOIN_TTL_MAX_S))
        return cli_usage_error(cli, "--ttl expects a time from 1s to %dd, such as 10min", JOIN_TTL_MAX_S / 86400);
    token = token_create(cli, cli_flag(cli, "witness"), (unsigned)uses, ttl_s, errmsg);
    if (token == NULL)
        return cli_error(cli, "%s", errmsg);
    if (is_document(format)) {
        objects_print(cli->io.out, format, json_incref(token));
        return 0;
    }
    fprintf(cli->io.err, "Token %s admits %" PRId64 " %s host%s until %s. Run `sudo pgquorum join TOKEN` there with:\n",
            member_text(token, "id"), uses, member_text(token, "role"), uses == 1 ? "" : "s",
            member_text(token, "expires"));
    cli_say(cli, "%s", member_text(token, "token"));
    return 0;
}

static int list(struct cli *cli, enum format format)
{
    static const struct column columns[] = {
        {"ID", false, NULL},  {"Role", false, NULL},    {"State", false, NULL},  {"Used", true, NULL},
        {"Uses", true, NULL}, {"Expires", false, NULL}, {"Author", false, NULL},
    };
    static const char *const keys[] = {"id", "role", "state", "used", "uses", "expires", "author"};
    char errmsg[ERRMSG_LEN];
    json_auto_t *tokens = request_local(cli, "GET", "/tokens", NULL, errmsg), *rows = NULL;

    if (tokens == NULL)
        return cli_error(cli, "%s", errmsg);
    if (is_document(format)) {
        objects_print(cli->io.out, format, json_incref(tokens));
        return 0;
    }
    rows = json_array();
    EACH_ITEM(tokens, token) {
        json_t *row = json_array();

        EACH_OF(keys, LENGTH_OF(keys), key)
            json_array_append(row, json_object_get(token, *key));
        json_array_append_new(rows, row);
    }
    table_print(cli->io.out, format, NULL, columns, LENGTH_OF(columns), rows);
    return 0;
}

/* Only the ID is sent, since the path is logged. */
static int revoke(struct cli *cli, enum format format, const char *id_or_token)
{
    char path[64], errmsg[ERRMSG_LEN];
    struct join_token token;
    struct join_keys keys;
    json_auto_t *revoked = NULL;

    if (join_token_parse(id_or_token, &token) && join_token_keys(&token, &keys))
        snprintf(path, sizeof(path), "/tokens/%016" PRIx64, keys.id);
    else if (strlen(id_or_token) == 16 && strspn(id_or_token, "0123456789abcdef") == 16)
        snprintf(path, sizeof(path), "/tokens/%.16s", id_or_token);
    else
        return cli_usage_error(cli, "expected a token, or its ID as `token list` shows it");
    revoked = request_local(cli, "DELETE", path, NULL, errmsg);
    if (revoked == NULL)
        return cli_error(cli, "%s", errmsg);
    if (is_document(format))
        objects_print(cli->io.out, format, json_incref(revoked));
    else
        cli_say(cli, "Token %s is revoked.", member_text(revoked, "id"));
    return 0;
}

int token_verb(struct cli *cli)
{
    bool creates = same_text(cli->subcommand->name, "create"), revokes = same_text(cli->subcommand->name, "revoke");
    enum format format;
    int rv = format_get(cli, &format);

    if (rv == 0)
        rv = cli_open(cli);
    if (rv == 0)
        rv = own_agent_need_release(cli);
    if (rv != 0)
        return rv;
    if (revokes)
        return revoke(cli, format, cli->args.texts[1]);
    return creates ? create(cli, format) : list(cli, format);
}
