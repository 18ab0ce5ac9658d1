#include "slot_state.h"

#include <assert.h>
#include <string.h>

/* ReplicationSlotOnDisk, version 5. */
enum { VERSION_AT = 8,
       CONFIRMED_AT = 112,
       SYNCED_AT = 193,
       FAILOVER_AT = 194,
       STATE_LEN = 200,
       STATE_VERSION = 5 };

enum slot_keeper slot_state_keeper(const uint8_t *state, size_t len)
{
    uint32_t version;

    if (len != STATE_LEN)
        return KEEPER_NONE;
    memcpy(&version, state + VERSION_AT, sizeof(version));
    if (version != STATE_VERSION || state[SYNCED_AT] > 1 || state[FAILOVER_AT] > 1)
        return KEEPER_NONE;
    return state[SYNCED_AT] == 1 ? KEEPER_POSTGRES : KEEPER_AGENT;
}

enum slot_keeper slot_state_wanted_keeper(const uint8_t *state, size_t len, bool no_sync)
{
    if (slot_state_keeper(state, len) == KEEPER_NONE)
        return KEEPER_NONE;
    return state[FAILOVER_AT] == 1 && !no_sync ? KEEPER_POSTGRES : KEEPER_AGENT;
}

enum slot_keeper slot_state_copy_keeper(const uint8_t *state, size_t len, bool no_sync, uint64_t replayed_lsn)
{
    enum slot_keeper keeper = slot_state_wanted_keeper(state, len, no_sync);
    uint64_t confirmed_lsn;

    if (keeper != KEEPER_POSTGRES)
        return keeper;
    memcpy(&confirmed_lsn, state + CONFIRMED_AT, sizeof(confirmed_lsn));
    return confirmed_lsn != 0 && confirmed_lsn <= replayed_lsn ? KEEPER_POSTGRES : KEEPER_NONE;
}

void slot_state_set_keeper(uint8_t *state, size_t len, enum slot_keeper keeper)
{
    assert(keeper != KEEPER_NONE && slot_state_keeper(state, len) != KEEPER_NONE);
    state[SYNCED_AT] = keeper == KEEPER_POSTGRES;
}
