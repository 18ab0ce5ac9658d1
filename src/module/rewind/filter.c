/* The WAL filter: a library that the agent preloads into pg_rewind (docs/internals/rejoin.md).
 *
 * pg_rewind lists the source's files with one query, and copies every WAL segment in the answer, also old and recycled
 * ones. This library adds the agent's condition to that query. Every other query passes unchanged. */

#include "filter.h"

#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void *PQexec(void *connection, const char *query);

static void *(*libpq_exec)(void *connection, const char *query);
static char *narrowed; /* NULL: the listing passes too */

/* The agent puts this library first in LD_PRELOAD. The programs that pg_rewind runs, such as restore_command, get only
 * the rest. */
static void leave_environment(void)
{
    const char *preload = getenv("LD_PRELOAD");
    const char *others = preload != NULL ? strchr(preload, ' ') : NULL;

    if (others != NULL)
        setenv("LD_PRELOAD", others + 1, 1);
    else
        unsetenv("LD_PRELOAD");
    unsetenv(FILTER_VARIABLE);
}

__attribute__((constructor)) static void load(void)
{
    const char *condition = getenv(FILTER_VARIABLE);

    *(void **)&libpq_exec = dlsym(RTLD_NEXT, "PQexec"); /* NULL if libpq is linked statically */
    if (condition == NULL)
        return;
    if (asprintf(&narrowed, "SELECT * FROM (%s) listed (path) WHERE %s", FILTER_LISTING, condition) < 0)
        narrowed = NULL;
    leave_environment();
    if (libpq_exec != NULL && narrowed != NULL)
        fputs(FILTER_LOADED "\n", stderr);
}

void *PQexec(void *connection, const char *query)
{
    if (narrowed == NULL || strcmp(query, FILTER_LISTING) != 0)
        return libpq_exec(connection, query);
    fputs(FILTER_APPLIED "\n", stderr);
    return libpq_exec(connection, narrowed);
}
