/* The percent-encoding of URLs. */
#ifndef PGQUORUM_PERCENT_H
#define PGQUORUM_PERCENT_H

#include "pgquorum/base/buf.h"

#include <ctype.h>
#include <string.h>

/* Letters, digits and the characters of `kept` are appended as they are. */
static inline void percent_encode(struct buf *out, const char *text, const char *kept)
{
    for (const unsigned char *at = (const unsigned char *)text; *at != '\0'; at++)
        buf_printf(out, isalnum(*at) || strchr(kept, *at) != NULL ? "%c" : "%%%02X", *at);
}

#endif
