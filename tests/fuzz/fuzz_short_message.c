#include "fuzz.h"

#include "module/short_message.h"

#include <assert.h>
#include <string.h>

/* The bytes are read as a short message from an upstream server, and as a message that a sender shortens. */

static char shortened[WAL_MESSAGE_MAX], expanded[WAL_MESSAGE_MAX];

static void check_expansion(const char *message, size_t len)
{
    size_t whole = short_message_expand(message, len, expanded), kept = len - sizeof(uint32_t);

    if (whole == 0)
        return;
    assert(whole <= WAL_MESSAGE_MAX && kept >= sizeof(struct wal_data) && kept <= whole);
    assert(expanded[0] == WAL_DATA && memcmp(expanded + 1, message + 1, kept - 1) == 0);
    for (size_t i = kept; i < whole; i++)
        assert(expanded[i] == 0);
}

/* S371 */
static void check_round_trip(const char *message, size_t len)
{
    size_t short_len = short_message_make(message, len, shortened), whole;

    if (short_len == 0)
        return;
    whole = short_message_expand(shortened, short_len, expanded);
    assert(short_len < len && shortened[0] == SHORT_WAL_DATA);
    assert(whole == len && memcmp(expanded, message, len) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    check_expansion((const char *)bytes, len);
    check_round_trip((const char *)bytes, len);
    return 0;
}
