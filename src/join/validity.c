#include "pgquorum/join/validity.h"

#include <assert.h>
#include <sys/param.h>

enum {
    DAY_S = 86400,
    CLOCK_SKEW_S = DAY_S,
    RENEWAL_S = 30 * DAY_S, /* before `doctor` warns */
    SERVER_S = 800 * DAY_S,
    APPLE_MAX_S = 825 * DAY_S,
    TEN_YEARS_S = 3650 * DAY_S,
};

static struct validity from_now(int64_t now_s, int64_t length_s)
{
    return (struct validity){.from_s = MAX(now_s - CLOCK_SKEW_S, 0), .until_s = now_s + length_s};
}

bool validity_is_lasting(struct validity v)
{
    return v.until_s == VALIDITY_LASTING.until_s;
}

struct validity validity_of_ten_years(int64_t now_s)
{
    return from_now(now_s, TEN_YEARS_S);
}

struct validity validity_renewed(struct validity former, int64_t now_s)
{
    struct validity renewed = from_now(now_s, SERVER_S);

    assert(!validity_is_lasting(former));
    renewed.until_s = MAX(renewed.until_s, former.until_s);
    return renewed;
}

/* A renewal after a wrong clock keeps the later end, and can so exceed Apple's limit. That is corrected as soon as it
 * needs no earlier end. */
bool validity_needs_renewal(struct validity v, int64_t now_s)
{
    bool too_long = v.until_s - v.from_s > APPLE_MAX_S && v.until_s <= now_s + SERVER_S;

    return now_s < v.from_s || v.until_s <= now_s + RENEWAL_S || too_long;
}
