#include "storage_format.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The file `identity`: text for people, "key = value" lines in a fixed order, and a last line with
 * the checksum of everything before it. */

enum { IDENTITY_LEN_MAX = 4096 };

static void put_hex(struct buf *out, const uint8_t *bytes, size_t len)
{
    for (size_t i = 0; i < len; i++)
        buf_printf(out, "%02x", bytes[i]);
}

void identity_encode(const struct identity *id, struct buf *out)
{
    size_t start = out->len;

    buf_printf(out, "format = %d\n", STORAGE_FORMAT);
    buf_printf(out, "scope = %s\nname = %s\nself_addr = %s\n", id->scope, id->name, id->self_addr);
    buf_printf(out, "cluster_id = ");
    put_hex(out, id->cluster_id, sizeof id->cluster_id);
    buf_printf(out, "\njoined = %d\n", id->joined ? 1 : 0);
    buf_printf(out, "id = %" PRIu64 "\n", id->id);
    buf_printf(out, "incarnation = %" PRIu64 "\n", id->incarnation);
    buf_printf(out, "generation = %" PRIu64 "\n", id->generation);
    buf_printf(out, "founders = %u\n", id->founders_nr);
    for (unsigned i = 0; i < id->founders_nr; i++)
        buf_printf(out, "founder = %" PRIu64 " %" PRIu64 "\n", id->founders[i].id,
                   id->founders[i].incarnation);
    if (id->superseded != 0)
        buf_printf(out, "superseded = %" PRIu64 "\n", id->superseded);
    if (id->recalled != 0)
        buf_printf(out, "recalled = %" PRIu64 "\n", id->recalled);
    if (!out->failed)
        buf_printf(out, "crc32c = %08" PRIx32 "\n",
                   crc32c(0, out->bytes + start, out->len - start));
}

/* Reads the lines of a NUL-terminated text one after the other. */
struct lines {
    char *at;
    bool failed;
};

/* Value of the next line, which must have that key; NUL-terminated in place. */
static char *line_value(struct lines *l, const char *key)
{
    size_t len = strlen(key);
    char *value, *end;

    if (l->failed || strncmp(l->at, key, len) != 0 || strncmp(l->at + len, " = ", 3) != 0)
        goto err;
    value = l->at + len + 3;
    end = strchr(value, '\n');
    if (end == NULL)
        goto err;
    *end = 0;
    l->at = end + 1;
    return value;

err:
    l->failed = true;
    return NULL;
}

static void line_text(struct lines *l, const char *key, char *dst, size_t dst_len)
{
    const char *value = line_value(l, key);

    if (value == NULL || strlen(value) >= dst_len)
        l->failed = true;
    else
        memcpy(dst, value, strlen(value) + 1);
}

static uint64_t line_u64(struct lines *l, const char *key)
{
    char *value = line_value(l, key), *end;
    uint64_t v;

    if (value == NULL || value[0] < '0' || value[0] > '9') {
        l->failed = true;
        return 0;
    }
    v = strtoull(value, &end, 10);
    l->failed = *end != 0;
    return v;
}

static void line_founder(struct lines *l, uint64_t *ret_id, uint64_t *ret_incarnation)
{
    char *value = line_value(l, "founder"), *end = NULL;

    if (value == NULL)
        return;
    *ret_id = strtoull(value, &end, 10);
    if (*end == ' ')
        *ret_incarnation = strtoull(end + 1, &end, 10);
    l->failed = *end != 0;
}

static void line_cluster_id(struct lines *l, uint8_t ret[16])
{
    const char *value = line_value(l, "cluster_id");

    if (value == NULL || strlen(value) != 32 || strspn(value, "0123456789abcdef") != 32) {
        l->failed = true;
        return;
    }
    for (size_t i = 0; i < 16; i++) {
        char pair[3] = {value[2 * i], value[2 * i + 1], 0};

        ret[i] = (uint8_t)strtoul(pair, NULL, 16);
    }
}

/* The checksum line is right: everything before it is as it was written. */
static bool checksum_right(const char *text)
{
    const char *line = strstr(text, "\ncrc32c = ");
    char expected[32];

    if (line == NULL)
        return false;
    snprintf(expected, sizeof expected, "crc32c = %08" PRIx32 "\n",
             crc32c(0, text, (size_t)(line + 1 - text)));
    return strcmp(line + 1, expected) == 0;
}

int identity_decode(const uint8_t *bytes, size_t len, struct identity *ret)
{
    char text[IDENTITY_LEN_MAX];
    struct lines l = {.at = text};
    struct identity id = {0};
    uint64_t format, founders;

    if (len >= sizeof text || memchr(bytes, 0, len) != NULL)
        return ERR_CORRUPT;
    memcpy(text, bytes, len);
    text[len] = 0;
    if (!checksum_right(text))
        return ERR_CORRUPT;
    format = line_u64(&l, "format");
    if (!l.failed && format > STORAGE_FORMAT)
        return ERR_NEWER;
    line_text(&l, "scope", id.scope, sizeof id.scope);
    line_text(&l, "name", id.name, sizeof id.name);
    line_text(&l, "self_addr", id.self_addr, sizeof id.self_addr);
    line_cluster_id(&l, id.cluster_id);
    id.joined = line_u64(&l, "joined") != 0;
    id.id = line_u64(&l, "id");
    id.incarnation = line_u64(&l, "incarnation");
    id.generation = line_u64(&l, "generation");
    founders = line_u64(&l, "founders");
    if (l.failed || founders > VOTERS_MAX)
        return ERR_CORRUPT;
    for (; id.founders_nr < founders && !l.failed; id.founders_nr++)
        line_founder(&l, &id.founders[id.founders_nr].id, &id.founders[id.founders_nr].incarnation);
    if (!l.failed && strncmp(l.at, "superseded", strlen("superseded")) == 0)
        id.superseded = line_u64(&l, "superseded");
    if (!l.failed && strncmp(l.at, "recalled", strlen("recalled")) == 0)
        id.recalled = line_u64(&l, "recalled");
    if (line_value(&l, "crc32c") == NULL || *l.at != 0)
        return ERR_CORRUPT;
    *ret = id;
    return 0;
}
