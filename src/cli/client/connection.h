#ifndef PGQUORUM_CLI_CONNECTION_H
#define PGQUORUM_CLI_CONNECTION_H

/* How an application connects: the settings with which each driver finds the right server and notices a lost host. */

#include "cli/internal.h"

enum connection_driver { FOR_LIBPQ,
                         FOR_JDBC,
                         FOR_NODE };
enum connection_route { VIA_MEMBERS,
                        VIA_VIP,
                        VIA_PGBOUNCER };

struct connection {
    enum connection_driver driver;
    enum connection_route route;
    const json_t *only; /* a member; NULL all */
    bool prefer_standby;
    const char *dbname, *username; /* may be NULL */
    unsigned answer_timeout_s;     /* pgJDBC and node-postgres; 0 none */
};

/* Returns the virtual IP with its prefix length, or "" if the cluster has none that works. */
const char *cluster_vip(const struct cluster *c);
/* How many working virtual IPs it has. Each site may have its own. */
size_t cluster_vips_nr(const struct cluster *c);
bool cluster_uses_tls(const struct cli *cli, const struct cluster *c);
/* 0 if the member has no PgBouncer of its own. */
int pooler_port(const json_t *member);
/* A URI, or for node-postgres its configuration as JSON. False if no member offers that route. */
bool connection_write(const struct cli *cli, const struct cluster *c, const struct connection *how, struct buf *out);

#endif
