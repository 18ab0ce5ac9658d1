/* A record has the ID of its subtransaction. So changes are summed up by that ID, and a commit takes those of the
 * subtransactions that it lists. The layouts are those of heapam_xlog.h and standbydefs.h. */

#include "wal_changes.h"

#include "pgdata/wal/wal_decode.h"
#include "pgdata/wal/wal_format.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/pgdata/pages.h"

#include <assert.h>
#include <search.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

enum {
    DELETE_FLAGS_AT = 7,
    DELETE_IS_SPECULATIVE = 0x08, /* INSERT ... ON CONFLICT takes its own row back */
    DELETE_IS_PARTITION_MOVE = 0x10,

    HEAP_IN_PLACE = 0x70,

    DATABASE_DROP = 0x20,
    DATABASE_DROP_BEFORE_15 = 0x10,

    RM_STANDBY = 8,
    STANDBY_LOCK = 0x00,
    STANDBY_RUNNING_XACTS = 0x10,
    NEXT_XID_AT = 12,
};

/* ---- open transactions ---- */

struct transaction {
    uint32_t xid;
    struct change *first, *last;
};

static int compare_transactions(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(uint32_t));
}

static int compare_changes(const void *a, const void *b)
{
    return memcmp(a, b, offsetof(struct change, id) + sizeof(uint32_t));
}

static void *tree_find(void *const *tree, const void *key, int (*compare)(const void *, const void *))
{
    void **node = tfind(key, tree, compare);

    return node != NULL ? *node : NULL;
}

/* Adds a copy. NULL without memory. */
static void *tree_add(void **tree, const void *item, size_t size, int (*compare)(const void *, const void *))
{
    void *copy = malloc(size);

    if (copy != NULL && tsearch(memcpy(copy, item, size), tree, compare) != NULL)
        return copy;
    free(copy);
    return NULL;
}

static void add_first_change(struct wal_changes *w, const struct change *change)
{
    struct transaction key = {.xid = change->xid}, *t = tree_find(&w->transactions, &key, compare_transactions);
    struct change *added;

    if (t == NULL)
        t = tree_add(&w->transactions, &key, sizeof(key), compare_transactions);
    added = t != NULL ? tree_add(&w->changes, change, sizeof(*change), compare_changes) : NULL;
    if (added == NULL) {
        w->failure = "out of memory";
        return;
    }
    added->next = NULL;
    if (t->last != NULL)
        t->last->next = added;
    else
        t->first = added;
    t->last = added;
}

static void add_change(struct wal_changes *w, const struct change *change)
{
    struct change *known = tree_find(&w->changes, change, compare_changes);

    if (known == NULL) {
        add_first_change(w, change);
        return;
    }
    known->count += change->count;
    if (change->first_lsn < known->first_lsn)
        known->first_lsn = change->first_lsn;
}

/* Forgets the transaction. The caller frees its changes. */
static struct change *take_changes(struct wal_changes *w, uint32_t xid)
{
    struct transaction *t = tree_find(&w->transactions, &xid, compare_transactions);
    struct change *first;

    if (t == NULL)
        return NULL;
    first = t->first;
    for (const struct change *change = first; change != NULL; change = change->next)
        tdelete(change, &w->changes, compare_changes);
    tdelete(t, &w->transactions, compare_transactions);
    free(t);
    return first;
}

static void free_changes(struct change *change)
{
    while (change != NULL) {
        struct change *next = change->next;

        free(change);
        change = next;
    }
}

/* ---- records that change or lock a table ---- */

/* TRUNCATE gives a table a new file. So do SET TABLESPACE, and a rewrite, which then drops its transient table. */
static void read_class_change(struct wal_changes *w, unsigned operation, const struct wal_parts *parts,
                              struct change change)
{
    struct class_row old, new;

    wal_classes_apply(&w->classes, operation, parts, &old, &new);
    change.id = old.oid;
    if (old.oid == 0 && (operation == HEAP_DELETE || operation == HEAP_UPDATE || operation == HEAP_HOT_UPDATE)) {
        change.kind = CHANGE_UNKNOWN;
        change.count = 0;
    } else if (operation == HEAP_DELETE && old.rewrites != 0) {
        change.kind = CHANGE_TRUNCATE;
        change.id = old.rewrites;
        change.count = -1;
    } else if (operation == HEAP_DELETE && old.is_table) {
        change.kind = CHANGE_DROP;
    } else if (old.is_table && new.oid != 0 && new.node != old.node) {
        change.kind = CHANGE_TRUNCATE;
        change.count = new.tablespace == old.tablespace ? 1 : 0;
    } else {
        return;
    }
    add_change(w, &change);
}

/* DROP DATABASE first marks the database as invalid, which no abort undoes. That may happen before it has a transaction
 * ID, so the mark is kept under the ID 0. */
static void read_shared_change(struct wal_changes *w, const struct wal_record *record, const struct wal_parts *parts)
{
    struct change mark = {.kind = CHANGE_DROP_DATABASE, .first_lsn = record->lsn};

    mark.database = wal_classes_read_invalid_database(&w->classes, parts);
    if (mark.database != 0)
        add_change(w, &mark);
}

/* SET TABLESPACE writes this record too, but has no transaction ID then. */
static void read_database_drop(struct wal_changes *w, const struct wal_record *record, struct reader r)
{
    struct change drop = {.kind = CHANGE_DROP_DATABASE, .database = reader_u32(&r), .count = 1};
    const struct change *mark = tree_find(&w->changes, &drop, compare_changes);

    drop.xid = record->xid;
    drop.first_lsn = mark != NULL ? mark->first_lsn : record->lsn;
    if (drop.xid != 0)
        add_change(w, &drop);
}

static void read_heap(struct wal_changes *w, const struct wal_record *record, const struct wal_parts *parts)
{
    const struct relation_id *file = &parts->blocks[0].relation;
    struct change change = {.xid = record->xid, .database = file->database, .count = 1, .first_lsn = record->lsn};
    unsigned operation = record->info & HEAP_MASK;

    if (wal_classes_owns(&w->classes, &parts->blocks[0])) {
        read_class_change(w, operation, parts, change);
        return;
    }
    if (file->database == 0 && operation == HEAP_IN_PLACE)
        read_shared_change(w, record, parts);
    if (file->node < FIRST_USER_OID || file->database == 0)
        return;
    change.tablespace = file->tablespace;
    change.id = file->node;
    if (operation == HEAP_UPDATE || operation == HEAP_HOT_UPDATE) {
        change.kind = CHANGE_UPDATE;
        add_change(w, &change);
    } else if (operation == HEAP_DELETE && parts->main_data.left > DELETE_FLAGS_AT) {
        uint8_t flags = parts->main_data.at[DELETE_FLAGS_AT];

        change.kind = (flags & DELETE_IS_PARTITION_MOVE) != 0 ? CHANGE_UPDATE : CHANGE_DELETE;
        if ((flags & DELETE_IS_SPECULATIVE) == 0)
            add_change(w, &change);
    }
}

static void read_locks(struct wal_changes *w, const struct wal_record *record, struct reader r)
{
    for (uint32_t left = reader_u32(&r); left > 0 && !r.failed; left--) {
        struct change lock = {.kind = CHANGE_LOCK, .count = 1, .first_lsn = record->lsn};

        lock.xid = reader_u32(&r);
        lock.database = reader_u32(&r);
        lock.id = reader_u32(&r);
        if (lock.id >= FIRST_USER_OID)
            add_change(w, &lock);
    }
}

/* PostgreSQL writes this record every 15 seconds while it works, and assigns no transaction ID meanwhile. */
static void read_running_transactions(struct wal_changes *w, struct reader r)
{
    (void)reader_bytes(&r, NEXT_XID_AT);
    if (w->first_whole_xid == 0)
        w->first_whole_xid = reader_u32(&r);
}

/* ---- commits and aborts ---- */

/* Transaction IDs wrap around. */
static bool was_read_whole(const struct wal_changes *w, uint32_t xid, const struct change *first)
{
    for (const struct change *change = first; change != NULL; change = change->next) {
        if (change->kind == CHANGE_UNKNOWN)
            return false;
    }
    return w->first_whole_xid != 0 && (int32_t)(xid - w->first_whole_xid) >= 0;
}

static void merge_subtransactions(struct wal_changes *w, uint32_t xid, struct reader subtransactions)
{
    while (subtransactions.left > 0) {
        struct change *first = take_changes(w, reader_u32(&subtransactions));

        for (struct change *change = first; change != NULL; change = change->next) {
            change->xid = xid;
            add_change(w, change);
        }
        free_changes(first);
    }
}

static bool has_change(const struct wal_changes *w, uint32_t xid, enum change_kind kind, uint32_t database,
                       uint32_t oid)
{
    struct change key = {.xid = xid, .kind = kind, .database = database, .id = oid};

    return tree_find(&w->changes, &key, compare_changes) != NULL;
}

/* Whether the transaction's changes to pg_class show why the table loses its file. */
static bool is_explained(const struct wal_changes *w, uint32_t xid, uint32_t database, uint32_t oid)
{
    return has_change(w, xid, CHANGE_DROP, database, oid) || has_change(w, xid, CHANGE_TRUNCATE, database, oid);
}

static bool removes_unexplained_file(const struct wal_changes *w, uint32_t xid, struct reader files)
{
    while (files.left > 0) {
        struct relation_id file;
        struct class_row row;

        memcpy(&file, reader_bytes(&files, sizeof(file)), sizeof(file));
        row = wal_class_of_node(&w->classes, file.database, file.node);
        if (row.oid == 0 ? file.node >= FIRST_USER_OID : row.is_table && !is_explained(w, xid, file.database, row.oid))
            return true;
    }
    return false;
}

/* Marks as unclear each relation that the transaction has locked without a known reason. A table that has lost its file
 * must be among them. */
static void suspect_locked_relations(struct wal_changes *w, uint32_t xid)
{
    const struct transaction *t = tree_find(&w->transactions, &xid, compare_transactions);

    if (t == NULL)
        return;
    for (const struct change *lock = t->first; lock != NULL; lock = lock->next) {
        struct change unclear = *lock;

        unclear.kind = CHANGE_UNCLEAR;
        if (lock->kind == CHANGE_LOCK && !is_explained(w, xid, lock->database, lock->id))
            add_change(w, &unclear);
    }
}

static bool is_notable(const struct wal_changes *w, const struct change *first)
{
    int64_t rows = 0;

    for (const struct change *change = first; change != NULL; change = change->next) {
        if (change_counts_rows(change))
            rows += change->count;
        else if (change->kind != CHANGE_LOCK && change->count > 0)
            return true;
    }
    return rows >= w->min_rows;
}

static bool changes_only_rows(const struct change *first)
{
    for (const struct change *change = first; change != NULL; change = change->next) {
        if (!change_counts_rows(change))
            return false;
    }
    return true;
}

/* Appends a commit to the results, and takes ownership of its changes. */
static void add_commit(struct wal_changes *w, struct found_commit commit)
{
    struct found_commit *added = w->commits_nr < FOUND_COMMITS_MAX ? malloc(sizeof(*added)) : NULL;

    if (added == NULL) {
        w->failure = "too many commits match; raise --min-rows, or continue with a later --since";
        free_changes(commit.changes);
        return;
    }
    *added = commit;
    if (w->last != NULL)
        w->last->next = added;
    else
        w->first = added;
    w->last = added;
    w->commits_nr++;
}

static void end_transaction(struct wal_changes *w, const struct wal_record *record, struct reader data, bool commits)
{
    struct wal_ending ending = wal_read_ending(record, data, w->classes.major);
    struct found_commit commit = {.lsn = record->lsn, .time_us = ending.time_us};

    merge_subtransactions(w, ending.xid, ending.subtransactions);
    if (commits && removes_unexplained_file(w, ending.xid, ending.removed_files))
        suspect_locked_relations(w, ending.xid);
    commit.changes = take_changes(w, ending.xid);
    if (commits) {
        w->oldest_us = w->oldest_us != 0 ? w->oldest_us : ending.time_us;
        w->newest_us = ending.time_us;
    }
    if (commits && ending.time_us >= w->since_us && !was_read_whole(w, ending.xid, commit.changes))
        w->began_late = true;
    if (commits && changes_only_rows(commit.changes) && !wal_bursts_add(w, &commit))
        w->failure = "out of memory";
    if (commits && ending.time_us >= w->since_us && is_notable(w, commit.changes))
        add_commit(w, commit);
    else
        free_changes(commit.changes);
}

bool wal_changes_read(struct wal_changes *w, const struct wal_record *record)
{
    unsigned kind = record->info & XACT_MASK;
    unsigned database_drop = w->classes.major >= 15 ? DATABASE_DROP : DATABASE_DROP_BEFORE_15;
    struct wal_parts parts;

    assert(record->whole != NULL && w->min_rows > 0);
    if (record->whole->failed || !wal_decode(record->whole->bytes, record->whole->len, w->classes.major, &parts)) {
        w->failure = "a WAL record cannot be decoded";
        return false;
    }
    wal_classes_read_images(&w->classes, &parts);
    if (record->rmgr == RM_HEAP && parts.blocks_nr > 0)
        read_heap(w, record, &parts);
    else if (record->rmgr == RM_DATABASE && kind == database_drop)
        read_database_drop(w, record, parts.main_data);
    else if (record->rmgr == RM_STANDBY && record->info == STANDBY_LOCK)
        read_locks(w, record, parts.main_data);
    else if (record->rmgr == RM_STANDBY && record->info == STANDBY_RUNNING_XACTS)
        read_running_transactions(w, parts.main_data);
    else if (record->rmgr == RM_XACT && (kind == XACT_COMMIT || kind == XACT_COMMIT_PREPARED))
        end_transaction(w, record, parts.main_data, true);
    else if (record->rmgr == RM_XACT && (kind == XACT_ABORT || kind == XACT_ABORT_PREPARED))
        end_transaction(w, record, parts.main_data, false);
    return w->failure == NULL;
}

/* ---- the end ---- */

static void remove_commit(struct found_commit **link)
{
    struct found_commit *commit = *link;

    *link = commit->next;
    free_changes(commit->changes);
    free(commit);
}

static bool is_part_of_bursts(const struct wal_changes *w, const struct found_commit *commit)
{
    int64_t other_rows = 0;

    for (const struct change *change = commit->changes; change != NULL; change = change->next) {
        if (!wal_bursts_cover(&w->bursts, change, commit->lsn))
            other_rows += change->count;
    }
    return changes_only_rows(commit->changes) && other_rows < w->min_rows;
}

static void hide_parts(struct wal_changes *w)
{
    struct found_commit **link = &w->first;

    while (*link != NULL) {
        if (is_part_of_bursts(w, *link))
            remove_commit(link);
        else
            link = &(*link)->next;
    }
}

void wal_changes_end(struct wal_changes *w)
{
    bool has_memory = wal_bursts_end_all(w);

    w->last = NULL;
    if (w->hides_parts)
        hide_parts(w);
    if (!has_memory || !wal_bursts_list(&w->bursts, &w->first))
        w->failure = "out of memory";
}

static void free_records(struct wal_changes *w)
{
    while (w->first != NULL)
        remove_commit(&w->first);
    wal_bursts_close(&w->bursts);
    tdestroy(w->changes, free);
    tdestroy(w->transactions, free);
}

void wal_changes_restart(struct wal_changes *w)
{
    free_records(w);
    *w = (struct wal_changes){
        .classes = w->classes, .since_us = w->since_us, .min_rows = w->min_rows, .hides_parts = w->hides_parts};
    wal_classes_forget_rows(&w->classes);
}

void wal_changes_close(struct wal_changes *w)
{
    free_records(w);
    wal_classes_close(&w->classes);
}
