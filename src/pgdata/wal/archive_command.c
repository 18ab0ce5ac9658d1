#include "archive_command.h"

#include "pgquorum/base/text.h"

#include <string.h>

static const char *without(const char *guard, const char *setting)
{
    return starts_with(setting, guard) ? setting + strlen(guard) : setting;
}

const char *archive_command_unguarded(const char *setting)
{
    return without(PLACEHOLDER_GUARD, without(STANDBY_GUARD, setting));
}

void archive_command_expand(const char *command, const char *path, const char *name, const char *restart,
                            struct buf *out)
{
    for (const char *at = command; *at != '\0'; at++) {
        const char *value = at[0] != '%'   ? NULL
                            : at[1] == 'p' ? path
                            : at[1] == 'f' ? name
                            : at[1] == 'r' ? restart
                            : at[1] == '%' ? "%"
                                           : NULL;

        buf_append(out, value != NULL ? value : at, value != NULL ? strlen(value) : 1);
        at += value != NULL;
    }
}
