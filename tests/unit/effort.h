/* The gate sets PGQUORUM_TEST_SHORT, and the tests that repeat a story with many seeds then run the first quarter. */
#ifndef EFFORT_H
#define EFFORT_H

#include <stdbool.h>
#include <stdlib.h>

static inline bool effort_is_short(void)
{
    return getenv("PGQUORUM_TEST_SHORT") != NULL;
}

static inline unsigned effort(unsigned rounds)
{
    return effort_is_short() ? (rounds + 3) / 4 : rounds;
}

#endif
