#include "cli/client/connection.h"
#include "cli/client/haproxy.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

/* dsn: how to connect. As Patroni, host and port of one member; or what a driver needs to find the right server itself,
 * also after a failover. */

enum { ANSWER_TIMEOUT_MAX_S = 86400 };

static const char *const formats[] = {[FOR_LIBPQ] = "uri",
                                      [FOR_FRAMEWORK] = "framework",
                                      [FOR_JDBC] = "jdbc",
                                      [FOR_NODE] = "node",
                                      [FOR_GO] = "go",
                                      [FOR_PGX] = "pgx",
                                      [FOR_ASYNCPG] = "asyncpg",
                                      [FOR_POSTGRES_JS] = "postgres.js",
                                      [FOR_ANY] = "plain",
                                      NULL};

/* The index of the option's value among the names; -1 if it is none of them. */
static int choice(const char *value, const char *const *names)
{
    for (int i = 0; names[i] != NULL; i++) {
        if (same_text(value, names[i]))
            return i;
    }
    return -1;
}

static int read_options(const struct cli *cli, const char *format, struct connection *ret)
{
    const char *via = cli_text(cli, "via"), *timeout = cli_text(cli, "answer-timeout");
    int driver = choice(format, formats);
    int route = via != NULL ? choice(via, (const char *[]){"members", "vip", "pgbouncer", NULL}) : VIA_MEMBERS;
    int64_t seconds = 0;

    if (driver < 0)
        return cli_usage_error(cli, "Invalid value for '--format' / '-f': '%s' is not one of 'host', 'uri', "
                                    "'framework', 'jdbc', 'node', 'go', 'pgx', 'asyncpg', 'postgres.js', 'plain', "
                                    "'haproxy'.",
                               format);
    if (route < 0)
        return cli_usage_error(cli, "--via: expected members, vip or pgbouncer, not '%s'", via);
    if (timeout != NULL && ((driver != FOR_JDBC && driver != FOR_NODE) ||
                            !value_parse_int_text(timeout, "s", &seconds) || seconds < 1 ||
                            seconds > ANSWER_TIMEOUT_MAX_S))
        return cli_usage_error(cli, "--answer-timeout: expected 1 to %d seconds, with -f jdbc or -f node",
                               ANSWER_TIMEOUT_MAX_S);
    *ret = (struct connection){.driver = (enum connection_driver)driver,
                               .route = (enum connection_route)route,
                               .verifies = cli_flag(cli, "verify"),
                               .dbname = cli_text(cli, "dbname"),
                               .username = cli_text(cli, "username"),
                               .answer_timeout_s = (unsigned)seconds};
    return 0;
}

/* Only for a person: scripts may read both streams. */
static void say_note(const struct cli *cli, const char *note)
{
    fflush(cli->io.out);
    if (cli->terminal)
        fprintf(cli->io.err, "Note: %s\n", note);
}

/* These drivers have no option that ends a connection whose data is not acknowledged. */
static void say_limits(const struct cli *cli, const struct connection *how, size_t addresses_nr)
{
    if (how->route == VIA_VIP && addresses_nr == 1 && how->driver != FOR_POSTGRES_JS)
        say_note(cli, "If the primary's host is lost within 250 ms of a login, only keepalives end the client's wait.");
    if (how->route != VIA_VIP || addresses_nr > 1)
        say_note(cli, "After the loss of a host this driver can wait for 15 minutes or more. A virtual IP or "
                      "-f haproxy prevents that.");
    if (how->driver == FOR_GO && addresses_nr > 1)
        say_note(cli, "A list of hosts needs pgx, or lib/pq 1.11 or later.");
    if (how->driver == FOR_ASYNCPG && addresses_nr > 1)
        say_note(cli, "A list of hosts needs asyncpg 0.28 or later, whose logins can fail while one host is silent.");
    if (how->driver == FOR_ANY && !how->verifies)
        say_note(cli, "node-postgres needs sslmode=no-verify in place of sslmode=require.");
}

static void say_cost(const struct cli *cli, const struct connection *how)
{
    const char *cost = "After the loss of a host this driver can wait for 15 minutes or more. --via vip prevents "
                       "that, and so does --answer-timeout, which limits every statement.";

    if (connection_is_for_libpq(how))
        cost = "tcp_user_timeout also ends a COPY whose server reads nothing for that long; raise it for bulk loads.";
    else if (how->answer_timeout_s != 0)
        cost = "A statement fails if its answer takes longer than that timeout, but may still commit.";
    else if (how->driver == FOR_NODE && how->route == VIA_VIP)
        return;
    else if (how->route == VIA_VIP)
        cost = "If the primary's host is lost within 250 ms of a login, pgJDBC needs --answer-timeout, or low values "
               "of net.ipv4.tcp_keepalive_time and tcp_keepalive_intvl on its own host.";
    say_note(cli, cost);
}

/* What the application must set itself, because no string can. */
static void say_settings(const struct cli *cli, const struct cluster *c, const struct connection *how,
                         size_t addresses_nr)
{
    bool by_transaction = how->route == VIA_PGBOUNCER && cluster_pools_by_transaction(c);
    bool may_prepare = connection_is_for_libpq(how) || how->driver == FOR_ASYNCPG || how->driver == FOR_ANY;

    if (how->verifies)
        say_note(cli, "Copy the cluster's CA file to the client as ca.crt; see "
                      "docs/secure/certificates.md#verify-the-server");
    if (how->verifies && (how->driver == FOR_NODE || how->driver == FOR_POSTGRES_JS))
        say_note(cli, "Start Node.js with NODE_EXTRA_CA_CERTS=ca.crt.");
    if (how->route == VIA_PGBOUNCER && how->driver == FOR_GO)
        say_note(cli, "This is for lib/pq, and pgx refuses it. For pgx, use -f pgx.");
    if (by_transaction && how->driver == FOR_ANY)
        say_note(cli, "Do not give this to Go's lib/pq, which needs an option for transaction pooling. Use -f go.");
    if (by_transaction && may_prepare)
        say_note(cli, "Before PgBouncer 1.22, turn off the driver's prepared statements; see "
                      "docs/connect/drivers.md#through-pgbouncer");
    if (how->driver == FOR_JDBC && (how->route != VIA_VIP || addresses_nr > 1))
        say_note(cli, "With HikariCP, set validationTimeout=250, or each idle connection to a lost host costs 10 s.");
}

static int print_connection(const struct cli *cli, const struct cluster *c, struct connection *how)
{
    static const char *const missing[] = {
        [VIA_MEMBERS] = "Can not find a suitable member",
        [VIA_VIP] = "the cluster has no working virtual IP",
        [VIA_PGBOUNCER] = "no PgBouncer was found; run `pgquorum pgbouncer setup` on each database host",
    };
    bool lists_by_default = how->driver == FOR_LIBPQ || how->driver == FOR_JDBC;
    buf_auto text = {.max = 1 << 16};
    const char *unverifiable;
    size_t addresses_nr;

    if (!cli_flag(cli, "via") && !lists_by_default && how->only == NULL && !how->prefer_standby)
        how->route = connection_usual_route(c);
    if ((how->route != VIA_MEMBERS && how->prefer_standby) || (how->route == VIA_VIP && how->only != NULL))
        return cli_usage_error(cli, "--via %s always leads to the leader", cli_text(cli, "via"));
    addresses_nr = connection_addresses_nr(cli, c, how);
    if (addresses_nr > 1 && (how->driver == FOR_ANY || (how->driver == FOR_NODE && how->route != VIA_VIP)))
        return cli_error(cli, "%s takes only one host. " ONE_ADDRESS_BY_HAPROXY "%s You can also choose a host with "
                              "--member; with --via pgbouncer that leads to the primary",
                         how->driver == FOR_NODE ? "node-postgres" : "a plain URL",
                         cluster_vip(c)[0] == '\0' ? " " ONE_ADDRESS_BY_VIP : "");
    unverifiable = how->verifies ? connection_unverifiable(cli, c, how) : NULL;
    if (unverifiable != NULL)
        return cli_error(cli, "--verify: %s", unverifiable);
    if (!connection_write(cli, c, how, &text))
        return cli_error(cli, "%s", missing[how->route]);
    if (text.failed)
        return cli_error(cli, "--dbname and --username: expected names in UTF-8");
    cli_say(cli, "%s", buf_cstr(&text));
    if (connection_is_for_libpq(how) || how->driver == FOR_JDBC || how->driver == FOR_NODE)
        say_cost(cli, how);
    else
        say_limits(cli, how, addresses_nr);
    if (connection_binds_channel(cli, c, how))
        say_note(cli, OLD_LIBPQ_ADVICE);
    say_settings(cli, c, how, addresses_nr);
    return 0;
}

static int print_haproxy(struct cli *cli)
{
    static const char *const others[] = {"role", "member", "via", "dbname", "username", "answer-timeout", "verify",
                                         NULL};
    cluster_auto c = {0};
    int rv;

    for (const char *const *option = others; *option != NULL; option++) {
        if (cli_flag(cli, *option))
            return cli_usage_error(cli, "-f haproxy prints one file for all members, databases and users; leave out --%s",
                                   *option);
    }
    rv = cluster_find(cli, cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, &c);
    if (rv != 0)
        return rv;
    cluster_say_quorum(cli, &c);
    return haproxy_print(cli, &c);
}

int dsn_verb(struct cli *cli)
{
    const char *format = cli_text(cli, "format"), *role;
    bool one = format == NULL || strcmp(format, "host") == 0;
    struct connection how = {0};
    const struct api_member *member = NULL;
    cluster_auto c = {0};
    int rv;

    if (same_text(format, "haproxy"))
        return print_haproxy(cli);
    if (cli_text(cli, "member") != NULL && cli_text(cli, "role") != NULL)
        return cli_error(cli, "--role and --member are mutually exclusive options");
    if (one && (cli_flag(cli, "via") || cli_flag(cli, "answer-timeout")))
        return cli_usage_error(cli, "--via and --answer-timeout need the -f of a driver, such as -f uri");
    if (one && cli_flag(cli, "verify"))
        return cli_usage_error(cli, "--verify needs the -f of a driver, such as -f uri");
    if ((!one && (rv = read_options(cli, format, &how)) != 0) || (rv = role_get(cli, "leader", &role)) != 0 ||
        (rv = cluster_find(cli, cli->args.texts_nr > 0 ? cli->args.texts[0] : NULL, &c)) != 0)
        return rv;
    cluster_say_quorum(cli, &c);
    for (size_t i = 0; member == NULL && i < c.api.members_nr; i++) {
        if (member_is_asked_for(cli, &c.api.members[i], role))
            member = &c.api.members[i];
    }
    how.only = cli_text(cli, "member") != NULL ? member : NULL;
    how.prefer_standby = strcmp(role, "replica") == 0 || strcmp(role, "standby") == 0;
    if (member == NULL && (one || cli_text(cli, "member") != NULL))
        rv = cli_error(cli, "Can not find a suitable member");
    else if (one)
        cli_say(cli, "host=%s port=%d", member->host, (int)member->port);
    else
        rv = print_connection(cli, &c, &how);
    if (rv == 0 && one && member_is_leader(member) && cli_text(cli, "member") == NULL)
        say_note(cli, "This names only today's primary, and fails after the next failover. For an application, use "
                      "the -f of its driver; see `pgquorum help dsn`.");
    return rv;
}
