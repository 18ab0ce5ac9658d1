#include "cli/client/foreign.h"
#include "cli/internal.h"

#include <ctype.h>
#include <string.h>

/* dsn: how to connect. As Patroni, host and port of one member; or a string that names all members, with which
 * libpq and JDBC find the right one themselves, also after a failover. */

static const json_t *member_find(const struct cli *cli, const struct cluster *c, const char *role)
{
    const char *name = cli_text(cli, "member");
    const json_t *member;
    size_t i;

    json_array_foreach(cluster_members(c), i, member)
    {
        bool suits = name != NULL ? strcmp(member_text(member, "name"), name) == 0 : member_has_role(member, role);

        if (suits && member_text(member, "host")[0] != '\0' && !foreign_at_member(cli, member))
            return member;
    }
    return NULL;
}

static void percent_write(struct buf *out, const char *text)
{
    for (; *text != '\0'; text++)
        buf_printf(out, isalnum((unsigned char)*text) || strchr("-._~", *text) != NULL ? "%c" : "%%%02X",
                   (unsigned char)*text);
}

static void hosts_write(const struct cli *cli, struct buf *out, const struct cluster *c, const json_t *only)
{
    const json_t *member;
    const char *gap = "";
    size_t i;

    json_array_foreach(cluster_members(c), i, member)
    {
        const char *host = member_text(member, "host");

        if (host[0] == '\0' || (only != NULL && member != only) || foreign_at_member(cli, member))
            continue;
        buf_printf(out, strchr(host, ':') != NULL ? "%s[%s]:%d" : "%s%s:%d", gap, host,
                   (int)json_integer_value(json_object_get(member, "port")));
        gap = ",";
    }
}

/* With all members named the client asks each what it is: for the primary, or for any, standbys first. */
static void url_write(const struct cli *cli, const struct cluster *c, const json_t *only, bool writes, bool jdbc,
                      struct buf *out)
{
    const char *dbname = cli_text(cli, "dbname"), *username = cli_text(cli, "username");

    buf_printf(out, jdbc ? "jdbc:postgresql://" : "postgresql://");
    if (username != NULL && !jdbc) {
        percent_write(out, username);
        buf_printf(out, "@");
    }
    hosts_write(cli, out, c, only);
    buf_printf(out, "/");
    percent_write(out, dbname != NULL ? dbname : "postgres");
    buf_printf(out, jdbc ? "?connectTimeout=2" : "?connect_timeout=2");
    if (only == NULL && jdbc)
        buf_printf(out, "&targetServerType=%s", writes ? "primary" : "preferSecondary");
    else if (only == NULL)
        buf_printf(out, "&target_session_attrs=%s", writes ? "read-write" : "prefer-standby");
    if (username != NULL && jdbc) {
        buf_printf(out, "&user=");
        percent_write(out, username);
    }
}

int dsn_verb(struct cli *cli)
{
    const char *format = cli_text(cli, "format"), *role;
    bool one = format == NULL || strcmp(format, "host") == 0, jdbc = format != NULL && strcmp(format, "jdbc") == 0;
    const json_t *member;
    struct cluster c;
    struct buf text;
    int rv;

    if (cli_text(cli, "member") != NULL && cli_text(cli, "role") != NULL)
        return cli_error(cli, "--role and --member are mutually exclusive options");
    if (!one && !jdbc && strcmp(format, "uri") != 0)
        return cli_usage_error(cli, "Invalid value for '--format' / '-f': '%s' is not one of 'host', 'uri', 'jdbc'.",
                               format);
    rv = role_get(cli, "leader", &role);
    if (rv == 0)
        rv = cluster_find(cli, cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, &c);
    if (rv != 0)
        return rv;
    cluster_say_quorum(cli, &c);
    member = member_find(cli, &c, role);
    if (member == NULL && (one || cli_text(cli, "member") != NULL || json_array_size(cluster_members(&c)) == 0)) {
        rv = cli_error(cli, "Can not find a suitable member");
    } else if (one) {
        cli_say(cli, "host=%s port=%d", member_text(member, "host"),
                (int)json_integer_value(json_object_get(member, "port")));
    } else {
        buf_init(&text, 1 << 16);
        url_write(cli, &c, cli_text(cli, "member") != NULL ? member : NULL,
                  strcmp(role, "replica") != 0 && strcmp(role, "standby") != 0, jdbc, &text);
        cli_say(cli, "%s", buf_cstr(&text));
        buf_close(&text);
    }
    cluster_close(&c);
    return rv;
}
