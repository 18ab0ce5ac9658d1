#include "pgquorum/api/states.h"

#include "pgquorum/raft/status.h"

#include <assert.h>
#include <stddef.h>

const char *api_state_text(enum api_state state)
{
    static const char *const texts[API_SERVER_STATES] = {
        [API_OTHER_STATE] = "",
        [API_UNREACHABLE] = "unreachable",
        [API_UNKNOWN] = "unknown",
        [API_STREAMING] = "streaming",
        [API_IN_ARCHIVE_RECOVERY] = "in archive recovery",
    };

    if (state < API_SERVER_STATES)
        return texts[state];
    return state <= API_CRASHED ? pg_state_text((enum pg_state)(state - API_SERVER_STATES)) : NULL;
}

const char *api_role_text(enum api_role role)
{
    static const char *const texts[API_SERVER_ROLES] = {
        [API_OTHER_ROLE] = "",
        [API_LEADER] = "leader",
        [API_SYNC_STANDBY] = "sync_standby",
        [API_QUORUM_STANDBY] = "quorum_standby",
        [API_WITNESS] = "witness",
    };

    if (role < API_SERVER_ROLES)
        return texts[role];
    return role <= API_PROMOTED ? pg_role_text((enum pg_role)(role - API_SERVER_ROLES)) : NULL;
}

/* A member of a newer release may report a state that this one lacks. */
enum api_state api_state_of(enum pg_state state)
{
    return (unsigned)state <= PG_CRASHED ? (enum api_state)(API_SERVER_STATES + state) : API_UNKNOWN;
}

enum api_role api_role_of(enum pg_role role)
{
    assert(role <= ROLE_PROMOTED);
    return (enum api_role)(API_SERVER_ROLES + role);
}
