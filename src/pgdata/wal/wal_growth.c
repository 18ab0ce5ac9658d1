#include "wal_growth.h"

#include "pgdata/wal/wal_decode.h"
#include "pgdata/wal/wal_format.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"

#include <assert.h>
#include <limits.h>
#include <search.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    PAGE_LEN = 8192, /* PostgreSQL's defaults */
    SEGMENT_PAGES = 131072,
    WHOLE_DATABASE = 0 /* as a node: the sum of its relations, also of removed ones */
};

struct relation {
    uint32_t database, node; /* the key */
    uint64_t pages;          /* up to the last one that the WAL names */
    bool created;            /* by the WAL */
    uint8_t *written;        /* unless created: a bit for each page */
    size_t written_len;
};

static int compare_relations(const void *a, const void *b)
{
    return memcmp(a, b, offsetof(struct relation, pages));
}

static struct relation *find(const struct wal_growth *g, uint32_t database, uint32_t node)
{
    struct relation key = {.database = database, .node = node};
    struct relation **found = tfind(&key, &g->relations, compare_relations);

    return found != NULL ? *found : NULL;
}

/* NULL without memory. */
static struct relation *find_or_add(struct wal_growth *g, uint32_t database, uint32_t node)
{
    struct relation *r = find(g, database, node);

    if (r != NULL)
        return r;
    r = malloc(sizeof(*r));
    if (r == NULL)
        return NULL;
    *r = (struct relation){.database = database, .node = node};
    if (tsearch(r, &g->relations, compare_relations) != NULL)
        return r;
    free(r);
    return NULL;
}

static void free_relation(void *relation)
{
    struct relation *r = relation;

    free(r->written);
    free(r);
}

static void mark_written(struct relation *r, uint32_t page)
{
    size_t at = page / CHAR_BIT;

    if (at >= r->written_len) {
        size_t len = 2 * at + 1;
        uint8_t *larger = realloc(r->written, len);

        if (larger == NULL)
            return;
        memset(larger + r->written_len, 0, len - r->written_len);
        r->written = larger;
        r->written_len = len;
    }
    r->written[at] |= (uint8_t)(1U << page % CHAR_BIT);
}

static void extend(struct wal_growth *g, struct relation *r, uint64_t pages)
{
    struct relation *database = find_or_add(g, r->database, WHOLE_DATABASE);
    uint64_t more = pages - r->pages;

    r->pages = pages;
    if (database != NULL)
        database->pages += more;
    if (r->created)
        g->created_bytes += more * PAGE_LEN;
    else
        g->reached_bytes += more * PAGE_LEN;
    g->created_peak = MAX(g->created_peak, g->created_bytes);
}

static void write_page(struct wal_growth *g, const struct wal_block *block)
{
    struct relation *r = find_or_add(g, block->relation.database, block->relation.node);

    if (r == NULL)
        return;
    if (!r->created)
        mark_written(r, block->number);
    if (block->number >= r->pages)
        extend(g, r, (uint64_t)block->number + 1);
}

static struct relation_id read_relation(struct reader *r)
{
    struct relation_id id;

    id.tablespace = reader_u32(r);
    id.database = reader_u32(r);
    id.node = reader_u32(r);
    return id;
}

static void create_file(struct wal_growth *g, struct reader data)
{
    struct relation_id id = read_relation(&data);
    bool main_fork = reader_u32(&data) == 0;
    struct relation *r = main_fork && !data.failed ? find_or_add(g, id.database, id.node) : NULL;

    if (r != NULL && r->pages == 0)
        r->created = true;
}

/* A job that fills and drops a table again and again needs its room only once. */
static void remove_files(struct wal_growth *g, struct reader files)
{
    while (files.left > 0 && !files.failed) {
        struct relation_id id = read_relation(&files);
        struct relation *r = find(g, id.database, id.node);

        if (r != NULL && r->created) {
            assert(g->created_bytes >= r->pages * PAGE_LEN);
            g->created_bytes -= r->pages * PAGE_LEN;
            tdelete(r, &g->relations, compare_relations);
            free_relation(r);
        }
    }
}

static bool ends_transaction(const struct wal_record *record)
{
    unsigned kind = record->info & XACT_MASK;

    return record->rmgr == RM_XACT &&
           (kind == XACT_COMMIT || kind == XACT_COMMIT_PREPARED || kind == XACT_ABORT || kind == XACT_ABORT_PREPARED);
}

void wal_growth_read(struct wal_growth *g, const struct wal_record *record)
{
    struct wal_parts parts;

    assert(record->whole != NULL);
    if (record->whole->failed || !wal_decode(record->whole->bytes, record->whole->len, g->major, &parts))
        return;
    EACH_OF(parts.blocks, parts.blocks_nr, block) {
        if (block->main_fork && block->relation.node != WHOLE_DATABASE) /* the other forks are tiny */
            write_page(g, block);
    }
    if (record->rmgr == RM_STORAGE && record->info == STORAGE_CREATE)
        create_file(g, parts.main_data);
    else if (ends_transaction(record))
        remove_files(g, wal_read_ending(record, parts.main_data, g->major).removed_files);
}

void wal_growth_clear(struct wal_growth *g)
{
    tdestroy(g->relations, free_relation);
    *g = (struct wal_growth){.major = g->major};
}

struct file_use wal_growth_of_file(const struct wal_growth *g, uint32_t database, uint32_t node, uint32_t segment,
                                   uint64_t size)
{
    const struct relation *r = node != WHOLE_DATABASE ? find(g, database, node) : NULL;
    uint64_t first = (uint64_t)segment * SEGMENT_PAGES, end = first + MIN(size / PAGE_LEN, SEGMENT_PAGES);
    struct file_use use = {0};

    if (r == NULL || r->created)
        return use;
    for (uint64_t page = first; page < MIN(end, r->pages); page++) {
        size_t at = page / CHAR_BIT;

        use.reached_bytes += PAGE_LEN;
        if (at < r->written_len && (r->written[at] & 1U << page % CHAR_BIT) != 0)
            use.written_bytes += PAGE_LEN;
    }
    return use;
}

uint64_t wal_growth_of_database(const struct wal_growth *g, uint32_t database)
{
    const struct relation *sum = find(g, database, WHOLE_DATABASE);

    return sum != NULL ? sum->pages * PAGE_LEN : 0;
}
