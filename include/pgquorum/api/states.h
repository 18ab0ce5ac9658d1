/* The states and roles of a member, as the API shows them. */
#ifndef PGQUORUM_API_STATES_H
#define PGQUORUM_API_STATES_H

#include "pgquorum/raft/status.h"

enum api_state : unsigned {
    API_OTHER_STATE, /* none, or one that this release does not know */
    API_UNREACHABLE,
    API_UNKNOWN, /* the server runs, but does not answer */
    API_STREAMING,
    API_IN_ARCHIVE_RECOVERY,
    /* Every enum pg_state follows. Only those that a reader asks for have a name here. */
    API_SERVER_STATES,
    API_CREATING_REPLICA = API_SERVER_STATES + PG_CREATING_REPLICA,
    API_RUNNING = API_SERVER_STATES + PG_RUNNING,
    API_STARTING = API_SERVER_STATES + PG_STARTING,
    API_START_FAILED = API_SERVER_STATES + PG_START_FAILED,
    API_RESTARTING = API_SERVER_STATES + PG_RESTARTING,
    API_STOPPED = API_SERVER_STATES + PG_STOPPED,
    API_STOP_FAILED = API_SERVER_STATES + PG_STOP_FAILED,
    API_CRASHED = API_SERVER_STATES + PG_CRASHED,
};

/* /cluster shows a member's part in the cluster, and /patroni the role of its server. */
enum api_role : unsigned {
    API_OTHER_ROLE,
    API_LEADER,
    API_SYNC_STANDBY,
    API_QUORUM_STANDBY,
    API_WITNESS,
    /* Every enum pg_role follows. */
    API_SERVER_ROLES,
    API_REPLICA = API_SERVER_ROLES + ROLE_REPLICA,
    API_PRIMARY = API_SERVER_ROLES + ROLE_PRIMARY,
    API_STANDBY_LEADER = API_SERVER_ROLES + ROLE_STANDBY_LEADER,
    API_PROMOTED = API_SERVER_ROLES + ROLE_PROMOTED,
};

/* "" for 0, and NULL after the last value. */
const char *api_state_text(enum api_state state);
const char *api_role_text(enum api_role role);

enum api_state api_state_of(enum pg_state state);
enum api_role api_role_of(enum pg_role role);

#endif
