#ifndef PGQUORUM_CLI_CONNECTION_H
#define PGQUORUM_CLI_CONNECTION_H

/* How an application connects: the settings with which each driver finds the right server and notices a lost host. */

#include "cli/internal.h"

/* Advice for a cluster without one address. The second is of no use if its sites already have a virtual IP each. */
#define ONE_ADDRESS_BY_HAPROXY "Run HAProxy on the application's host, with the file of `pgquorum dsn -f haproxy`."
#define ONE_ADDRESS_BY_VIP "Or, within one subnet, set a virtual IP with `pgquorum vip set ADDRESS/PREFIX`."

#define OLD_LIBPQ_ADVICE "A libpq before 13 must omit channel_binding=require."

enum connection_driver {
    FOR_LIBPQ,
    FOR_FRAMEWORK, /* libpq, behind a parser of URLs that knows only one host */
    FOR_JDBC,
    FOR_NODE,
    FOR_GO, /* lib/pq; also pgx, except through PgBouncer */
    FOR_PGX,
    FOR_ASYNCPG,
    FOR_POSTGRES_JS,
    FOR_ANY /* one address, and no option but TLS */
};
enum connection_route { VIA_MEMBERS, VIA_VIP, VIA_PGBOUNCER };

struct connection {
    enum connection_driver driver;
    enum connection_route route;
    const struct api_member *only; /* a member; NULL all */
    bool prefer_standby;
    bool verifies;                 /* the server's certificate and name */
    const char *dbname, *username; /* may be NULL */
    unsigned answer_timeout_s;     /* pgJDBC and node-postgres; 0 none */
};

bool connection_is_for_libpq(const struct connection *how);
/* Returns the virtual IP with its prefix length, or "" if the cluster has none that works. */
const char *cluster_vip(const struct cluster *c);
/* How many working virtual IPs it has. Each site may have its own. */
size_t cluster_vips_nr(const struct cluster *c);
bool cluster_uses_tls(const struct cli *cli, const struct cluster *c);
/* Whether readers should go to this member before the other standbys. */
bool readers_prefer(const struct api_member *member);
/* 0 if the member has no PgBouncer of its own. */
int pooler_port(const struct api_member *member);
/* Whether a member has a PgBouncer of its own that is not set up for session pooling. */
bool cluster_pools_by_transaction(const struct cluster *c);
/* The route for a driver that is not given a list of hosts by default. */
enum connection_route connection_usual_route(const struct cluster *c);
/* Appends the route's addresses as HOST:PORT,..., which are those of its connection string. There may be none. */
void connection_write_addresses(const struct cli *cli, const struct cluster *c, const struct connection *how,
                                struct buf *out);
/* How many addresses the route has. FOR_ANY needs exactly one. */
size_t connection_addresses_nr(const struct cli *cli, const struct cluster *c, const struct connection *how);
/* Why a client could not verify the servers of this string; NULL if it can. */
const char *connection_unverifiable(const struct cli *cli, const struct cluster *c, const struct connection *how);
/* Whether the string has channel_binding=require, by which the server must prove that it knows the role's password. */
bool connection_binds_channel(const struct cli *cli, const struct cluster *c, const struct connection *how);
/* A URI, or for node-postgres its configuration as JSON. False if no member offers that route. */
bool connection_write(const struct cli *cli, const struct cluster *c, const struct connection *how, struct buf *out);

#endif
