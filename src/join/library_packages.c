/* Asks a member's package manager which packages the databases' libraries have come from, so that a joining host can
 * install the same ones. Their names follow no rule: vector.so is in postgresql-17-pgvector. */
#include "library_packages.h"

#include "os/child.h"
#include "os/packages.h"
#include "os/program.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/join/needs.h"

#include <stdlib.h>
#include <string.h>

enum {
    ARGUMENTS_MAX = 256,
    OUTPUT_MAX = 4 << 20,
    SILENCE_MS = 3000, /* the joining host waits for the answer */
};

/* The query fails if one file has no package, but still lists the others. */
static void query_owners(const char *const *query, const json_t *files, struct buf *output)
{
    const char *argv[ARGUMENTS_MAX + 1] = {0};
    char **environment = child_environ(NULL, true, false);
    const struct program program = {
        .argv = argv, .environment = environment, .capture = CAPTURE_STDOUT, .silence_ms = SILENCE_MS};
    size_t n = 0;

    for (; query[n] != NULL; n++)
        argv[n] = query[n];
    EACH_KEY(files, library) {
        if (n < ARGUMENTS_MAX)
            argv[n++] = member_text(files, library);
    }
    if (environment != NULL)
        (void)program_run(&program, output);
    free((void *)environment);
}

/* dpkg may add the architecture, as in "libpq5:amd64: FILE". */
static json_t *owner_of(const char *listing, const char *file)
{
    buf_auto ending = {.max = OUTPUT_MAX};
    const char *line;

    buf_printf(&ending, ": %s\n", file);
    line = ending.failed ? NULL : strstr(listing, buf_cstr(&ending));
    if (line == NULL)
        return NULL;
    while (line > listing && line[-1] != '\n')
        line--;
    return json_stringn(line, strcspn(line, ":"));
}

json_t *library_packages(const json_t *needs)
{
    const char *const *query = package_owner_query();
    json_auto_t *files = needs_library_files(needs);
    json_t *owners = json_object();
    buf_auto listing = {.max = OUTPUT_MAX};

    if (query != NULL && json_object_size(files) > 0)
        query_owners(query, files, &listing);
    EACH_KEY(files, library)
        json_add(owners, library, owner_of(buf_cstr(&listing), member_text(files, library)));
    return json_pack("{s:s*, s:o}", "manager", package_manager(), "owners", owners);
}
