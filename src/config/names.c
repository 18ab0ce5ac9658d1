#include "pgquorum/config/names.h"

#include <string.h>

const char *names_flaw(const char *member, const char *data_dir, const char *raft_dir)
{
    for (const char *at = member; *at != '\0'; at++) {
        if ((unsigned char)*at > '~')
            return "PostgreSQL cannot make a standby synchronous if its name (--name) is not ASCII";
    }
    if (strpbrk(member, "\"'") != NULL)
        return "the API conceals quoted text from callers without a password, so a name (--name) cannot have quotes";
    if (strchr(data_dir, ' ') != NULL)
        return "pgBackRest cannot reach a data directory (--data-dir) from another host if its path has a space";
    if (strpbrk(data_dir, DATA_DIR_SPECIAL) != NULL || strlen(data_dir) > DATA_DIR_MAX) {
        return "a major upgrade fails if the data directory (--data-dir) has over 82 bytes, "
               "or any of " DATA_DIR_SPECIAL;
    }
    if (strpbrk(raft_dir, "\",") != NULL || strlen(raft_dir) > RAFT_DIR_MAX) {
        return "restores and restore tests fail if the Raft directory (--raft-data-dir, by default named after the "
               "scope and the member) has over 80 bytes, a comma or a double quote";
    }
    return NULL;
}
