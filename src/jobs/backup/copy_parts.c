#include "copy_parts.h"

#include "copy_private.h"
#include "jobs/common/pgbackrest.h"
#include "os/blocking_sql.h"
#include "os/fs.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum { UNUSED_DATABASE_BYTES = 16 << 20 }; /* twice the size of its catalogs */

/* ---- the manifest ---- */

struct manifest {
    json_t *bytes;     /* by a database's OID */
    json_t *separable; /* a key for each OID that pgBackRest can leave out: those with a file PG_VERSION */
    json_t *oids;      /* by name */
    uint64_t total_bytes;
    const struct wal_growth *growth;
    json_t *rewritten;      /* by OID: the sum of file_use.written_bytes */
    uint64_t reached_bytes; /* the sum of file_use.reached_bytes */
};

static void add_count(json_t *counts, const char *key, uint64_t more)
{
    json_add(counts, key, json_integer((json_int_t)member_count(counts, key) + (json_int_t)more));
}

/* The files of a main fork are NODE, NODE.1 and so on. `name` ends with "=". */
static void note_replay(struct manifest *m, const char *oid, const char *name, uint64_t bytes)
{
    char *end;
    uint32_t node = (uint32_t)strtoul(name, &end, 10), segment = 0;
    struct file_use use;

    if (*end == '.')
        segment = (uint32_t)strtoul(end + 1, &end, 10);
    if (*end != '=')
        return;
    use = wal_growth_of_file(m->growth, (uint32_t)strtoul(oid, NULL, 10), node, segment, bytes);
    m->reached_bytes += use.reached_bytes;
    add_count(m->rewritten, oid, use.written_bytes);
}

/* A file's line is PATH={..."size":N...}, and a database's is NAME={"db-id":OID...}. */
static void read_manifest_line(struct manifest *m, const char *line)
{
    static const char id_key[] = "={\"db-id\":", size_key[] = "\"size\":";
    const char *id = strstr(line, id_key), *size = strstr(line, size_key);
    uint64_t bytes = size != NULL ? strtoull(size + strlen(size_key), NULL, 10) : 0;
    char oid[NUMBER_TEXT_LEN];
    int name_at = 0;

    if (id != NULL) {
        json_object_setn_new_nocheck(m->oids, line, (size_t)(id - line),
                                     json_integer(strtoll(id + strlen(id_key), NULL, 10)));
        return;
    }
    m->total_bytes += bytes;
    if (sscanf(line, "pg_data/base/%10[0-9]/%n", oid, &name_at) != 1)
        (void)sscanf(line, "pg_tblspc/%*[0-9]/PG_%*[0-9_]/%10[0-9]/%n", oid, &name_at);
    if (name_at == 0)
        return;
    add_count(m->bytes, oid, bytes);
    json_add_true(m->separable, oid, starts_with(line + name_at, "PG_VERSION="));
    if (m->growth != NULL)
        note_replay(m, oid, line + name_at, bytes);
}

/* `growth` may be NULL. Close *ret in any case. */
static bool manifest_read(struct copy *c, const char *label, const struct wal_growth *growth, struct manifest *ret)
{
    buf_auto text = {0};
    char *rest;

    *ret = (struct manifest){.bytes = json_object(),
                             .separable = json_object(),
                             .oids = json_object(),
                             .growth = growth,
                             .rewritten = json_object()};
    if (!pgbackrest_manifest(c->repository, label, &text))
        return false;
    if (text.failed || buf_cstr(&text)[0] == '\0')
        return copy_fail(c, "the manifest of the backup %s is empty or too large", label);
    for (char *line = strtok_r((char *)text.bytes, "\n", &rest); line != NULL; line = strtok_r(NULL, "\n", &rest))
        read_manifest_line(ret, line);
    return true;
}

static void manifest_close(struct manifest *m)
{
    json_decref(m->bytes);
    json_decref(m->separable);
    json_decref(m->oids);
    json_decref(m->rewritten);
}

/* ---- the parts ---- */

static const char *part_of(const struct copy_parts *parts, uint64_t oid)
{
    return member_text(parts->part_of, NUMBER_TEXT(oid));
}

/* Moves all databases of one part into another. */
static void merge(struct copy_parts *parts, const char *from, const char *into)
{
    json_auto_t *old_part = json_string(from), *new_part = json_string(into); /* the arguments may be replaced */

    assert(from[0] != '\0');
    EACH_PAIR(parts->part_of, oid, part) {
        if (json_equal(part, old_part))
            json_object_set(parts->part_of, oid, new_part);
    }
}

/* The new database can be in the backup too, if it was created while that ran. */
static void follow_file_copy(struct copy_parts *parts, uint64_t created, uint64_t source)
{
    if (json_object_get(parts->part_of, NUMBER_TEXT(created)) == NULL)
        json_add(parts->part_of, NUMBER_TEXT(created), json_string(part_of(parts, source)));
    else if (part_of(parts, created)[0] != '\0')
        merge(parts, part_of(parts, created), part_of(parts, source));
    else if (part_of(parts, source)[0] != '\0')
        merge(parts, part_of(parts, source), "");
}

/* The copy's own sessions use a template (session.h). An unused `postgres` is not worth a part. */
static bool is_in_every_copy(const struct manifest *m, const char *oid)
{
    uint64_t number = strtoull(oid, NULL, 10);

    if (number == member_count(m->oids, "postgres"))
        return member_count(m->bytes, oid) < UNUSED_DATABASE_BYTES;
    return number == member_count(m->oids, "template1") || number == member_count(m->oids, "template0");
}

/* A database that is created from another one's files gets all of them, with zeros for their holes. */
static uint64_t new_bytes(const struct manifest *m, const struct copy_wal *wal)
{
    const struct wal_growth *growth = &wal->growth;
    json_auto_t *sizes = json_copy(m->bytes);
    uint64_t bytes = growth->created_peak + growth->reached_bytes - MIN(m->reached_bytes, growth->reached_bytes);

    EACH_ITEM(wal->file_copies, pair) {
        uint32_t created = (uint32_t)json_integer_value(json_array_get(pair, 0));
        uint32_t source = (uint32_t)json_integer_value(json_array_get(pair, 1));
        uint64_t size = member_count(sizes, NUMBER_TEXT(source)) + wal_growth_of_database(growth, source);

        json_add(sizes, NUMBER_TEXT(created), json_integer((json_int_t)size));
        bytes += size;
    }
    return bytes;
}

bool copy_parts_find(struct copy *c, const char *label, const struct copy_wal *wal, bool page_images,
                     struct copy_parts *ret)
{
    struct manifest m;
    bool ok = manifest_read(c, label, &wal->growth, &m);

    *ret = (struct copy_parts){.part_of = json_object(),
                               .bytes = json_object(),
                               .in_backup = json_incref(m.separable),
                               .oids = json_incref(m.oids),
                               .common_bytes = m.total_bytes,
                               .rewritten = json_object(),
                               .new_bytes = new_bytes(&m, wal)};
    EACH_KEY(m.separable, oid) {
        json_add(ret->part_of, oid, json_string(page_images && !is_in_every_copy(&m, oid) ? oid : ""));
    }
    EACH_ITEM(wal->file_copies, pair) {
        follow_file_copy(ret, (uint64_t)json_integer_value(json_array_get(pair, 0)),
                         (uint64_t)json_integer_value(json_array_get(pair, 1)));
    }
    EACH_KEY(m.separable, oid) {
        const char *part = member_text(ret->part_of, oid);

        if (part[0] != '\0') {
            add_count(ret->bytes, part, member_count(m.bytes, oid));
            add_count(ret->rewritten, part, member_count(m.rewritten, oid));
            ret->common_bytes -= member_count(m.bytes, oid);
        }
    }
    manifest_close(&m);
    return ok;
}

void copy_parts_close(struct copy_parts *parts)
{
    json_decref(parts->part_of);
    json_decref(parts->bytes);
    json_decref(parts->in_backup);
    json_decref(parts->oids);
    json_decref(parts->rewritten);
    *parts = (struct copy_parts){0};
}

/* ---- choosing ---- */

json_t *copy_parts_with_database(const struct copy_parts *parts, uint64_t oid, const char *name)
{
    const char *present = part_of(parts, oid), *former = part_of(parts, member_count(parts->oids, name));
    json_t *chosen = json_object();

    json_add_true(chosen, present, present[0] != '\0');
    json_add_true(chosen, former, former[0] != '\0');
    return chosen;
}

json_t *copy_parts_next(const struct copy_parts *parts, const json_t *done, uint64_t limit)
{
    json_t *chosen = json_object();
    const char *largest = NULL;
    uint64_t bytes;

    EACH_KEY(parts->bytes, part) {
        if (!member_flag(done, part) &&
            (largest == NULL || member_count(parts->bytes, part) > member_count(parts->bytes, largest)))
            largest = part;
    }
    if (largest == NULL)
        return chosen;
    json_add_true(chosen, largest, true);
    bytes = copy_parts_bytes(parts, chosen);
    EACH_KEY(parts->bytes, part) {
        uint64_t more = member_count(parts->bytes, part);

        if (!member_flag(done, part) && !member_flag(chosen, part) && bytes + more <= limit) {
            json_add_true(chosen, part, true);
            bytes += more;
        }
    }
    return chosen;
}

uint64_t copy_parts_bytes(const struct copy_parts *parts, const json_t *chosen)
{
    uint64_t bytes = parts->common_bytes;

    EACH_KEY(chosen, part) {
        bytes += member_count(parts->bytes, part);
    }
    return bytes;
}

uint64_t copy_parts_peak(const struct copy_parts *parts, const json_t *chosen)
{
    uint64_t bytes = copy_parts_bytes(parts, chosen) + parts->new_bytes;

    EACH_KEY(parts->rewritten, part) {
        if (!member_flag(chosen, part))
            bytes += member_count(parts->rewritten, part);
    }
    return bytes;
}

uint64_t copy_parts_largest_peak(const struct copy_parts *parts)
{
    uint64_t untouched = 0; /* the rewritten pages of a part are in every copy */

    EACH_KEY(parts->bytes, part) {
        untouched = MAX(untouched, member_count(parts->bytes, part) - member_count(parts->rewritten, part));
    }
    return copy_parts_peak(parts, NULL) + untouched;
}

json_t *copy_parts_left_out(const struct copy_parts *parts, const json_t *chosen)
{
    json_t *oids = json_object();

    EACH_KEY(parts->part_of, oid) {
        const char *part = member_text(parts->part_of, oid);

        json_add_true(oids, oid, part[0] != '\0' && !member_flag(chosen, part));
    }
    return oids;
}

/* The plan may go into the Raft log, so it lists what the copy has, which is short for one database. */
bool copy_parts_choose(struct copy *c, const struct copy_parts *parts, const json_t *chosen, json_t *plan)
{
    json_auto_t *left_out = copy_parts_left_out(parts, chosen), *only = json_object();
    struct restore_plan changed = restore_plan_of(plan);

    assert(c->beside);
    EACH_KEY(parts->in_backup, oid) {
        json_add_true(only, oid, !member_flag(left_out, oid));
    }
    changed.only = json_object_size(left_out) > 0 ? only : NULL;
    json_struct_write(restore_plan_keys(), &changed, plan);
    if (copy_has_room(c, copy_parts_bytes(parts, chosen)))
        return true;
    return copy_has_room(c, copy_parts_peak(parts, chosen)); /* for its message */
}

/* ---- the files ---- */

json_t *copy_plan_left_out(struct copy *c, const json_t *plan)
{
    const json_t *only = restore_plan_of(plan).only;
    struct manifest m;
    json_t *oids = NULL;

    if (only == NULL)
        return json_object();
    if (manifest_read(c, restore_plan_of(plan).backup, NULL, &m))
        oids = json_object();
    EACH_KEY(m.separable, oid) {
        json_add_true(oids, oid, !member_flag(only, oid));
    }
    manifest_close(&m);
    return oids;
}

static void add_directories(const char *parent, const json_t *oids, json_t *paths)
{
    dir_auto *list = opendir(parent);
    char path[PG_PATH_LEN];

    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (member_flag(oids, name))
            json_array_append_new(paths, json_string_nocheck(path_join(path, parent, name)));
    }
}

json_t *copy_directories_of(const struct copy *c, const json_t *oids)
{
    char links[PG_PATH_LEN], tablespace[PG_PATH_LEN], path[PG_PATH_LEN];
    dir_auto *list = opendir(path_join(links, c->data_dir, "pg_tblspc"));
    json_t *paths = json_array();

    assert(c->beside || json_object_size(oids) == 0); /* only then are its tablespaces its own */
    add_directories(path_join(path, c->data_dir, "base"), oids, paths);
    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        dir_auto *versions = opendir(path_join(tablespace, links, name));

        for (const char *version = directory_next(versions); version != NULL; version = directory_next(versions))
            add_directories(path_join(path, tablespace, version), oids, paths);
    }
    return paths;
}

bool copy_misses_page(const struct copy *c, const char *line)
{
    json_auto_t *oids = NULL, *directories = NULL;
    char oid[NUMBER_TEXT_LEN];
    int path_at = 0;

    (void)sscanf(line, "WARNING: page %*u of relation %n", &path_at);
    if (path_at == 0)
        return false;
    if (sscanf(line + path_at, "base/%10[0-9]", oid) != 1 &&
        sscanf(line + path_at, "pg_tblspc/%*[0-9]/PG_%*[0-9_]/%10[0-9]", oid) != 1)
        return true; /* a shared catalog */
    oids = json_pack("{s:b}", oid, true);
    directories = copy_directories_of(c, oids);
    EACH_ITEM(directories, directory) {
        if (has_file(json_string_value(directory), "PG_VERSION"))
            return true;
    }
    return false;
}
