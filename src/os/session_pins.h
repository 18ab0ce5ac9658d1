/* The table behind session.h, for the code that makes the settings by statements. */
#ifndef PGQUORUM_OS_SESSION_PINS_H
#define PGQUORUM_OS_SESSION_PINS_H

#include "os/session.h"

#include <stddef.h>

struct pin {
    const char *name, *value; /* a value has at most one space */
    enum session_kind kind;
    unsigned since; /* first major version that accepts it; 0: all */
};

extern const struct pin session_pins[];
extern const size_t session_pins_nr;

#endif
