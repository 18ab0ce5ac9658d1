/* What a SQLSTATE says about an application, in our own words. Pure. */
#ifndef PGQUORUM_SQLSTATES_H
#define PGQUORUM_SQLSTATES_H

#include <stdbool.h>

enum error_kind {
    ERROR_ROUTINE,   /* healthy applications cause it too, or it is unknown */
    ERROR_LOGIN,     /* a refused login */
    ERROR_WRITE,     /* only a write fails so */
    ERROR_STATEMENT, /* any other failed statement */
};

enum error_kind sqlstate_kind(const char *sqlstate, bool fatal);
const char *sqlstate_meaning(const char *sqlstate);
/* For a log without SQLSTATEs: that of a common English message; "" unknown. */
const char *sqlstate_of_message(const char *message);

#endif
