#include "pgquorum/base/lsn.h"

#include "pgquorum/base/text.h"

#include <inttypes.h>
#include <stdio.h>

static bool hex_parse(const char **at, uint32_t *ret)
{
    unsigned digits = 0;

    for (*ret = 0; hex_digit(**at) < 16; (*at)++, digits++)
        *ret = *ret << 4 | (uint32_t)hex_digit(**at);
    return digits > 0 && digits <= 8;
}

bool lsn_parse(const char *text, uint64_t *ret)
{
    uint32_t high, low;

    if (!hex_parse(&text, &high) || *text++ != '/' || !hex_parse(&text, &low) || *text != '\0')
        return false;
    *ret = (uint64_t)high << 32 | low;
    return true;
}

void lsn_text(uint64_t lsn, char ret[LSN_LEN])
{
    snprintf(ret, LSN_LEN, "%" PRIX32 "/%" PRIX32, (uint32_t)(lsn >> 32), (uint32_t)lsn);
}
