#include "include_file.h"

#include "pgquorum/buf.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { TEXT_MAX = 1 << 20 };

static bool host_is_plain(const char *host)
{
    for (const char *at = host; *at != '\0'; at++) {
        if (!isalnum((unsigned char)*at) && strchr("._-:%", *at) == NULL)
            return false;
    }
    return host[0] != '\0';
}

static void add_database(struct buf *text, const struct include_file *file, const char *name, const char *options)
{
    bool more = options != NULL && options[0] != '\0';

    buf_printf(text, "%s = host=%s port=%d%s%s\n", name, file->host, file->port, more ? " " : "", more ? options : "");
}

bool include_file_set(struct include_file *file, json_t *databases, const char *host, int port)
{
    struct include_file next = {.port = port};
    char marker[2 * NAME_LEN];
    const char *name;
    json_t *options;
    struct buf text;
    bool ok;

    if (!host_is_plain(host))
        return false;
    snprintf(next.host, sizeof(next.host), "%s", host);
    buf_init(&text, TEXT_MAX);
    buf_printf(&text, "%s", INCLUDE_FILE_HEADER);
    if (json_object_size(databases) == 0)
        add_database(&text, &next, "*", NULL);
    json_object_foreach(databases, name, options)
        add_database(&text, &next, name, json_string_value(options));
    next.version = crc32c(0, text.bytes, text.len) | 1;
    snprintf(next.label, sizeof(next.label), "pgquorum_%08" PRIx32, next.version);
    snprintf(marker, sizeof(marker), "dbname=%s", next.label);
    add_database(&text, &next, INCLUDE_FILE_MARKER, marker);
    next.text = (char *)(uintptr_t)buf_cstr(&text);
    ok = !text.failed && include_file_copy(file, &next);
    buf_close(&text);
    return ok;
}

bool include_file_copy(struct include_file *to, const struct include_file *from)
{
    char *text = from->text != NULL ? strdup(from->text) : NULL;

    if (text == NULL && from->text != NULL)
        return false;
    free(to->text);
    *to = *from;
    to->text = text;
    return true;
}

void include_file_close(struct include_file *file)
{
    free(file->text);
    *file = (struct include_file){0};
}
