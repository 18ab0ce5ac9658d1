/* Whether PostgreSQL could load a library. No code of the library runs: the dynamic linker only lists what it needs. */
#include "pgquorum/join_protocol.h"
#include "pgquorum/json.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#define LIBDIR "$libdir"

/* `directory` is `len` bytes long. A file that cannot be inspected counts as present. */
static bool find_in(const struct library_loader *loader, const char *directory, size_t len, const char *name,
                    char ret[PATH_MAX])
{
    size_t skip = strncmp(directory, LIBDIR, strlen(LIBDIR)) == 0 ? strlen(LIBDIR) : 0;
    struct stat st;

    for (int suffix = 0; suffix < 2; suffix++) {
        snprintf(ret, PATH_MAX, "%s%.*s/%s%s", skip > 0 ? loader->libdir : "", (int)(len - skip), directory + skip,
                 name, suffix ? ".so" : "");
        if (ret[0] != '/' || (skip > 0 && loader->libdir[0] == '\0') ||
            (stat(ret, &st) == 0 ? !S_ISDIR(st.st_mode) : errno != ENOENT))
            return true;
    }
    return false;
}

/* As the server does. From version 18 it looks for "$libdir/NAME" in dynamic_library_path too. */
static bool find(const struct library_loader *loader, const char *name, char ret[PATH_MAX])
{
    const char *slash = strrchr(name, '/'), *path = loader->search_path;

    if (slash != NULL && find_in(loader, name, (size_t)(slash - name), slash + 1, ret))
        return true;
    if (slash != NULL && strncmp(name, LIBDIR "/", strlen(LIBDIR "/")) != 0)
        return false;
    for (size_t len; *path != '\0'; path += len + (path[len] != '\0')) {
        len = strcspn(path, ":");
        if (find_in(loader, path, len, slash != NULL ? name + strlen(LIBDIR "/") : name, ret))
            return true;
    }
    return false;
}

static bool loads(const struct library_loader *loader, const char *name, char ret[REASON_LEN])
{
    char path[PATH_MAX], preload[PATH_MAX + sizeof("LD_PRELOAD=")];
    const char *const argv[] = {"env", "LD_TRACE_LOADED_OBJECTS=1", preload, loader->program, "-V", NULL};
    const char *text, *line;
    struct buf output;
    struct stat st;

    if (!find(loader, name, path)) {
        snprintf(ret, REASON_LEN, "the library %.200s is missing", name);
        return false;
    }
    if (strpbrk(path, " :$") != NULL || stat(path, &st) != 0) /* LD_PRELOAD cannot name it */
        return true;
    snprintf(preload, sizeof(preload), "LD_PRELOAD=%s", path);
    (void)loader->run(loader->ctx, argv, &output);
    text = buf_cstr(&output);
    line = strstr(text, " not found");
    line = line != NULL ? line : strstr(text, "cannot be preloaded");
    if (line != NULL) {
        while (line > text && line[-1] != '\n' && line[-1] != '\t')
            line--;
        snprintf(ret, REASON_LEN, "the library %.60s cannot be loaded: %.*s", name, (int)strcspn(line, "\n"), line);
    }
    buf_close(&output);
    return line == NULL;
}

bool libraries_load(const struct library_loader *loader, json_t *names, char ret[REASON_LEN])
{
    EACH_KEY(names, name) {
        if (!loads(loader, name, ret))
            return false;
    }
    return true;
}
