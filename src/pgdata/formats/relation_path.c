/* Parses the path of a relation's file, such as "base/5/16384_fsm.1", into its OIDs, fork and segment (pages.h). */

#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pages.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { DEFAULT_TABLESPACE = 1663, GLOBAL_TABLESPACE = 1664 };

static bool take_text(const char **at, const char *text)
{
    if (!starts_with(*at, text))
        return false;
    *at += strlen(text);
    return true;
}

/* Consumes a number and the text `after`, which must follow it. */
static bool take_number(const char **at, uint32_t *ret, const char *after)
{
    size_t digits = strspn(*at, "0123456789");
    unsigned long long number = strtoull(*at, NULL, 10);

    *at += digits;
    *ret = (uint32_t)number;
    return digits > 0 && number <= UINT32_MAX && take_text(at, after);
}

static bool take_directory(const char **at, unsigned major, struct relation_path *ret)
{
    uint32_t its_major, catalog_version;

    if (take_text(at, "global/")) {
        ret->tablespace = GLOBAL_TABLESPACE;
        return true;
    }
    if (take_text(at, "base/")) {
        ret->tablespace = DEFAULT_TABLESPACE;
        return take_number(at, &ret->database, "/");
    }
    return take_text(at, "pg_tblspc/") && take_number(at, &ret->tablespace, "/PG_") &&
           take_number(at, &its_major, "_") && its_major == major && take_number(at, &catalog_version, "/") &&
           take_number(at, &ret->database, "/");
}

bool relation_path_parse(const char *text, unsigned major, struct relation_path *ret)
{
    static const char *const suffixes[] = {[RELATION_FSM] = "_fsm", [RELATION_VM] = "_vm", [RELATION_INIT] = "_init"};
    const char *at = text;

    *ret = (struct relation_path){.fork = RELATION_MAIN};
    if (!take_directory(&at, major, ret) || !take_number(&at, &ret->filenode, ""))
        return false;
    for (unsigned fork = RELATION_FSM; fork < LENGTH_OF(suffixes) && ret->fork == RELATION_MAIN; fork++) {
        if (take_text(&at, suffixes[fork]))
            ret->fork = (enum relation_fork)fork;
    }
    if (take_text(&at, ".") && !take_number(&at, &ret->segment, ""))
        return false;
    return *at == '\0' && snprintf(ret->text, sizeof(ret->text), "%s", text) < RELATION_PATH_LEN;
}
