/* Why a parser of the dynamic configuration refuses a document: a key for programs, a message for people. Pure. */
#ifndef PGQUORUM_KEY_ERROR_H
#define PGQUORUM_KEY_ERROR_H

#include "pgquorum/base/err.h"
#include "pgquorum/base/limits.h"

struct key_error {
    char key[REASON_LEN];     /* such as "ttl" or "backup.keep" */
    char message[ERRMSG_LEN]; /* "KEY: expected ..." */
};

/* The key is `name` in `section`, which is NULL at the top level. The format says what was expected of its value.
 * Returns ERR_INVALID. */
int key_expected(struct key_error *ret, const char *section, const char *name, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

#endif
