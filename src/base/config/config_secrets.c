/* Secrets from files: beside every secret key stands KEY_file, whose file holds the value; in the environment
 * PGQUORUM_..._PASSWORD_FILE. So a configuration may be shown to others, and systemd's credentials or the secrets of a
 * container runtime can be used. */
#include "config_keys.h"

#include "pgquorum/err.h"
#include "pgquorum/file_head.h"
#include "pgquorum/scoped.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

enum { SECRET_PATH_LEN = 256 };

/* The section that holds the last part of a path; NULL when there is none. */
static json_t *section_of(json_t *document, const char *path, const char **ret_leaf)
{
    const char *dot;
    char name[SECRET_PATH_LEN];

    while (document != NULL && (dot = strchr(path, '.')) != NULL) {
        snprintf(name, sizeof(name), "%.*s", (int)(dot - path), path);
        document = json_object_get(document, name);
        path = dot + 1;
    }
    *ret_leaf = path;
    return json_is_object(document) ? document : NULL;
}

static int secret_apply(struct config_source *source, const char *path, struct config_report *report)
{
    char file_path[SECRET_PATH_LEN];
    const char *leaf, *file, *flaw;
    text_auto *text = NULL;
    json_t *section, *value;

    snprintf(file_path, sizeof(file_path), "%s_file", path);
    section = section_of(source->document, file_path, &leaf);
    value = json_object_get(section, leaf);
    if (value == NULL || json_is_null(value))
        return 0;
    file = json_string_value(value);
    if (file == NULL || json_object_get(section, strrchr(path, '.') + 1) != NULL) {
        config_error(report, config_source_place(source, file_path), file_path,
                     file == NULL ? "expected the path of a file" : "give the value or its file, not both");
        return ERR_INVALID;
    }
    text = file_secret(file, false, &flaw);
    if (text == NULL || strcspn(text, "\r\n") == 0) {
        config_error(report, config_source_place(source, file_path), file_path, "%s: %s", file,
                     text != NULL ? "its first line is empty" : strerror(errno));
        return ERR_INVALID;
    }
    if (flaw != NULL)
        config_warning(report, config_source_place(source, file_path), file_path,
                       "%s has %s; the first line is used as it is", file, flaw);
    value = json_stringn(text, strcspn(text, "\r\n"));
    explicit_bzero(text, strlen(text));
    if (value == NULL) {
        config_error(report, config_source_place(source, file_path), file_path, "%s: is not UTF-8", file);
        return ERR_INVALID;
    }
    json_object_del(section, leaf); /* `file` is gone with it */
    return json_object_set_new(section, strrchr(path, '.') + 1, value) != 0 ? ERR_NOMEM : 0;
}

int config_secrets_read(struct config_source *source, struct config_report *report)
{
    int rv = 0, one;

    for (size_t i = 0; config_key_at(i) != NULL; i++) {
        if ((config_key_at(i)->flags & KEY_SECRET) == 0)
            continue;
        one = secret_apply(source, config_key_at(i)->path, report);
        if (one == ERR_NOMEM)
            return one;
        rv = one != 0 ? one : rv;
    }
    return rv;
}
