#include "slot_state.h"

#include <assert.h>
#include <string.h>

/* ReplicationSlotOnDisk, version 5. */
enum { VERSION_AT = 8, CONFIRMED_AT = 112, SYNCED_AT = 193, FAILOVER_AT = 194, STATE_LEN = 200, STATE_VERSION = 5 };

enum slot_updater slot_state_updater(const uint8_t *state, size_t len)
{
    uint32_t version;

    if (len != STATE_LEN)
        return UPDATER_NONE;
    memcpy(&version, state + VERSION_AT, sizeof(version));
    if (version != STATE_VERSION || state[SYNCED_AT] > 1 || state[FAILOVER_AT] > 1)
        return UPDATER_NONE;
    return state[SYNCED_AT] == 1 ? UPDATER_POSTGRES : UPDATER_AGENT;
}

enum slot_updater slot_state_wanted_updater(const uint8_t *state, size_t len, bool no_sync)
{
    if (slot_state_updater(state, len) == UPDATER_NONE)
        return UPDATER_NONE;
    return state[FAILOVER_AT] == 1 && !no_sync ? UPDATER_POSTGRES : UPDATER_AGENT;
}

enum slot_updater slot_state_copy_updater(const uint8_t *state, size_t len, bool no_sync, uint64_t replayed_lsn)
{
    enum slot_updater updater = slot_state_wanted_updater(state, len, no_sync);
    uint64_t confirmed_lsn;

    if (updater != UPDATER_POSTGRES)
        return updater;
    memcpy(&confirmed_lsn, state + CONFIRMED_AT, sizeof(confirmed_lsn));
    return confirmed_lsn != 0 && confirmed_lsn <= replayed_lsn ? UPDATER_POSTGRES : UPDATER_NONE;
}

void slot_state_set_updater(uint8_t *state, size_t len, enum slot_updater updater)
{
    assert(updater != UPDATER_NONE && slot_state_updater(state, len) != UPDATER_NONE);
    state[SYNCED_AT] = updater == UPDATER_POSTGRES;
}
