#include "pgquorum/config/key_error.h"

#include <stdarg.h>
#include <stdio.h>

int key_expected(struct key_error *ret, const char *section, const char *name, const char *format, ...)
{
    char expected[REASON_LEN];

    FORMAT_ARGUMENTS(expected, sizeof(expected), format);
    if (section != NULL)
        snprintf(ret->key, sizeof(ret->key), "%s.%.64s", section, name);
    else
        snprintf(ret->key, sizeof(ret->key), "%s", name);
    return errmsg_fail(ERR_INVALID, ret->message, "%s: expected %s", ret->key, expected);
}
