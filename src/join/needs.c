/* Checks that a host has the locales, libraries and extensions that the cluster's data needs. Replication does not copy
 * them, and a standby that lacks one may fail only after its promotion. needs.h describes the input. */

#include "pgquorum/join/needs.h"

#include "os/child.h"
#include "os/fs.h"
#include "os/program.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define LIBDIR "$libdir"
#define SHAREDIR "$system"

enum {
    SILENCE_MS = 5000,
    OUTPUT_MAX = 1 << 16,
};

struct check {
    const struct needs_host *host;
    const json_t *needs;
    const char *libdir; /* "" unknown */
};

/* ---- libraries ---- */

/* `directory` is `len` bytes long. A file that cannot be inspected counts as present. */
static bool find_in(const struct check *c, const char *directory, size_t len, const char *name, char ret[PATH_MAX])
{
    size_t skip = strncmp(directory, LIBDIR, strlen(LIBDIR)) == 0 ? strlen(LIBDIR) : 0;
    struct stat st;

    for (int suffix = 0; suffix < 2; suffix++) {
        snprintf(ret, PATH_MAX, "%s%.*s/%s%s", skip > 0 ? c->libdir : "", (int)(len - skip), directory + skip, name,
                 suffix ? ".so" : "");
        if (ret[0] != '/' || (skip > 0 && c->libdir[0] == '\0') ||
            (stat(ret, &st) == 0 ? !S_ISDIR(st.st_mode) : errno != ENOENT))
            return true;
    }
    return false;
}

/* Looks for a library as PostgreSQL does, which from version 18 searches dynamic_library_path for "$libdir/NAME"
 * too. */
static bool find(const struct check *c, const char *name, char ret[PATH_MAX])
{
    const char *slash = strrchr(name, '/'), *path = member_text(c->needs, "library_path");

    if (slash != NULL && find_in(c, name, (size_t)(slash - name), slash + 1, ret))
        return true;
    if (slash != NULL && strncmp(name, LIBDIR "/", strlen(LIBDIR "/")) != 0)
        return false;
    while (*path != '\0') {
        size_t len = strcspn(path, ":");

        if (find_in(c, path, len, slash != NULL ? name + strlen(LIBDIR "/") : name, ret))
            return true;
        path += len;
        if (*path == ':')
            path++;
    }
    return false;
}

/* Whether the library exists and can be loaded. None of its code runs: the dynamic linker only lists its
 * dependencies. */
static bool has_library(const struct check *c, const char *name, char ret[REASON_LEN])
{
    char path[PATH_MAX], preload[PATH_MAX + sizeof("LD_PRELOAD=")];
    const char *const argv[] = {"env", "LD_TRACE_LOADED_OBJECTS=1", preload, c->host->program, "-V", NULL};
    const char *text, *line;
    struct buf output;
    struct stat st;

    if (!find(c, name, path)) {
        snprintf(ret, REASON_LEN, "the library %.200s is missing", name);
        return false;
    }
    if (strpbrk(path, " :$") != NULL || stat(path, &st) != 0) /* LD_PRELOAD cannot name it */
        return true;
    snprintf(preload, sizeof(preload), "LD_PRELOAD=%s", path);
    (void)c->host->run(c->host->ctx, argv, &output);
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

/* ---- extensions ---- */

/* Returns the text of an extension's control file, to be freed; NULL if there is none. */
static char *read_control_file(const struct check *c, const char *name)
{
    const char *configured = member_text(c->needs, "extension_path");
    char list[PATH_MAX], path[PATH_MAX], *rest = list, *text = NULL;

    snprintf(list, sizeof(list), "%s", configured[0] != '\0' ? configured : SHAREDIR);
    while (text == NULL && rest != NULL) {
        const char *directory = strsep(&rest, ":");

        if (strcmp(directory, SHAREDIR) == 0)
            directory = member_text(c->needs, "sharedir");
        snprintf(path, sizeof(path), "%s/extension/%s.control", directory, name);
        text = file_read(path, NULL);
    }
    return text;
}

static bool has_extension(const struct check *c, const char *name, char ret[REASON_LEN])
{
    text_auto *control = strchr(name, '/') == NULL ? read_control_file(c, name) : NULL;
    char library[REASON_LEN], *rest = control;

    if (control == NULL) {
        snprintf(ret, REASON_LEN, "the extension %.200s is not installed", name);
        return false;
    }
    while (rest != NULL) {
        if (sscanf(strsep(&rest, "\n"), " module_pathname = '%255[^']", library) == 1)
            return has_library(c, library, ret);
    }
    return true;
}

/* ---- locales ---- */

/* We ask a new process, because glibc never notices a locale that was installed after its first lookup. */
static bool has_locale(const struct check *c, const char *name, char ret[REASON_LEN])
{
    static const char *const built_in[] = {"", "C", "POSIX", "C.UTF-8", "C.utf8", NULL};
    const char *whose = member_text(json_object_get(c->needs, "locales"), name);
    char variable[PATH_MAX];
    buf_auto output = {0};

    if (text_listed(built_in, name))
        return true;
    snprintf(variable, sizeof(variable), "LC_ALL=%s", name);
    (void)c->host->run(c->host->ctx, (const char *[]){"env", variable, "locale", "charmap", NULL}, &output);
    if (strstr(buf_cstr(&output), "Cannot set LC_CTYPE") == NULL)
        return true;
    snprintf(ret, REASON_LEN, "the locale of %.100s is missing: %.100s", whose, name);
    return false;
}

/* ---- compression ---- */

bool needs_try_compression(const struct needs_host *host, const char *method, struct buf *output)
{
    char option[REASON_LEN];
    const char *const argv[] = {host->program, "-C", "port", "-D", "/", "--config-file=/dev/null", option, NULL};

    snprintf(option, sizeof(option), "--wal_compression=%s", method);
    return host->run(host->ctx, argv, output);
}

/* A server that was built without the method cannot replay the primary's WAL. */
static bool has_compression(const struct check *c, const char *name, char ret[REASON_LEN])
{
    buf_auto output = {0};

    if (needs_try_compression(c->host, name, &output) || strstr(buf_cstr(&output), "wal_compression") == NULL)
        return true;
    snprintf(ret, REASON_LEN, "wal_compression needs a build of PostgreSQL with %.100s", name);
    return false;
}

/* ---- all of them ---- */

static const struct kind {
    const char *name;
    bool (*is_met)(const struct check *c, const char *name, char ret[REASON_LEN]);
} kinds[] = {
    {"locales", has_locale},       {"preloaded", has_library},        {"libraries", has_library},
    {"extensions", has_extension}, {"compressions", has_compression},
};

bool needs_is_kind(const char *key)
{
    return FIND_NAMED(kinds, LENGTH_OF(kinds), key) != NULL;
}

json_t *needs_unmet(const struct needs_host *host, const json_t *needs)
{
    const struct check check = {host, needs, member_text(needs, "libdir")};
    json_t *unmet = json_array();
    char error[REASON_LEN];

    EACH_OF(kinds, LENGTH_OF(kinds), kind) {
        EACH_KEY(json_object_get(needs, kind->name), name) {
            if (kind->is_met(&check, name, error))
                continue;
            utf8_sanitize(error, strlen(error));
            json_array_append_new(unmet,
                                  json_pack("{s:s, s:s, s:s}", "kind", kind->name, "name", name, "error", error));
        }
    }
    return unmet;
}

json_t *needs_library_files(const json_t *needs)
{
    const struct check check = {.needs = needs, .libdir = member_text(needs, "libdir")};
    json_t *files = json_object();
    char path[PATH_MAX];

    EACH_OF(kinds, LENGTH_OF(kinds), kind) {
        EACH_KEY(json_object_get(needs, kind->name), name) {
            if (kind->is_met == has_library && find(&check, name, path) && path[0] == '/')
                json_add_text(files, name, path);
        }
    }
    return files;
}

void needs_add(json_t *needs, const json_t *more)
{
    json_auto_t *copy = json_deep_copy(more);

    (void)json_object_update_recursive(needs, copy);
}

json_t *needs_of_walk(const json_t *walked)
{
    json_t *needs = json_object();

    needs_add(needs, json_object_get(walked, "databases"));
    needs_add(needs, json_object_get(walked, "server"));
    return needs;
}

bool needs_run_in_agent(const void *ctx, const char *const *argv, struct buf *output)
{
    char **environment = child_environ(NULL, true, false);
    const struct program program = {
        .argv = argv, .environment = environment, .capture = CAPTURE_STDOUT | CAPTURE_STDERR, .silence_ms = SILENCE_MS};
    bool ok;

    (void)ctx;
    buf_init(output, OUTPUT_MAX);
    ok = environment != NULL && program_run(&program, output) == 0;
    free((void *)environment);
    return ok;
}
