/* A subcommand's logins with the agent's roles. The caller checks PQstatus. */
#ifndef PGQUORUM_CLI_CLIENT_LOGIN_H
#define PGQUORUM_CLI_CLIENT_LOGIN_H

#include "os/blocking_sql.h"
#include "pgquorum/api/cluster.h"
#include "pgquorum/config/config.h"

enum server_kind {
    SERVER_MEMBER,
    SERVER_POOLER,
    SERVER_REMOTE, /* of another cluster */
};

struct login {
    const struct config_role *role;  /* NULL: the superuser */
    const struct api_member *member; /* NULL: `host` and `port` */
    const char *host;
    int port;
    enum server_kind server;
    const char *database;    /* NULL: the agent's */
    const char *time_limit;  /* of a statement, or NO_TIME_LIMIT. NULL: 5 s */
    bool pins_superuser;     /* the session also gets the settings that only a superuser may make */
    unsigned major;          /* of the server; 0: unknown */
    const char *const *more; /* see sql_connect(); its "options" also replace the time limit */
};

#define NO_TIME_LIMIT "0"

PGconn *connect_as(const struct config *config, struct login login);
/* To this member's server, by the same route as the agent. */
PGconn *connect_locally(const struct config *config, const struct config_role *role);

#endif
