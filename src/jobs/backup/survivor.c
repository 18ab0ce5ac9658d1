#include "survivor.h"

#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/timeline.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* ---- counting recoveries ---- */

struct recoveries {
    size_t count;
    size_t marked;     /* those that are no restores */
    uint32_t timeline; /* whose they are */
    uint32_t restored; /* the timeline that its last restore has begun, if that was followed by a backup; 0 none */
};

/* A timeline can be replaced before its history file is archived. The nearest one below it then stands in. */
static uint32_t nearest_archived(const json_t *files, uint32_t timeline)
{
    uint32_t nearest = 1;

    EACH_KEY(files, name) {
        uint32_t id = ancestry_file_id(files, name);

        if (id > nearest && id <= timeline)
            nearest = id;
    }
    return nearest;
}

/* A mark also stands for its cluster's earlier recoveries, which an older release or an unfinished promotion has left
 * unmarked. */
static void add_marked(const struct recovery_mark *mark, json_t *seen)
{
    char key[NAME_LEN];

    for (uint32_t number = 1; number <= mark->count; number++) {
        snprintf(key, sizeof(key), "%" PRIX32 " %" PRIu32, mark->cluster, number);
        json_add_true(seen, key, true);
    }
}

/* Gives `seen` a key for each recovery behind this timeline. A restore to an earlier time cuts marks off the history
 * file, so it inherits those of the timeline that it replaces. A test restore replaces none. */
static void collect_recoveries(const json_t *files, uint32_t timeline, json_t *seen)
{
    const char *text = ancestry_text(files, timeline);
    struct ancestry path;
    bool known = ancestry_parse(text, timeline, &path);

    for (unsigned i = 0; known && i < path.n; i++) {
        const struct pg_history_line *line = &path.lines[i];
        struct recovery_mark mark;
        uint32_t replaced;
        uint64_t us;

        if (history_text_mark_of(text, ancestry_child(&path, i), &mark)) {
            add_marked(&mark, seen);
        } else if (restore_entry(line, &replaced, &us) && replaced != 0) {
            if (member_flag(seen, line->reason) || replaced >= timeline)
                continue;
            json_add_true(seen, line->reason, true);
            collect_recoveries(files, nearest_archived(files, replaced), seen);
        }
    }
    free(path.lines);
}

/* A test restore counts here too: it has backups in this stanza only if its owner has taken the stanza over. */
static uint32_t last_restore_with_backup(const struct histories *h, uint32_t timeline)
{
    struct ancestry path;
    uint32_t restored = 0, backed_up = 0, replaced;
    uint64_t us;

    (void)ancestry_read(h->files, timeline, &path);
    EACH_ITEM(h->backups, backup) {
        if (ancestry_has_backup(&path, backup))
            backed_up = (uint32_t)backup_row_of(backup).timeline;
    }
    for (unsigned i = 0; i < path.n && ancestry_child(&path, i) <= backed_up; i++) {
        if (restore_entry(&path.lines[i], &replaced, &us))
            restored = ancestry_child(&path, i);
    }
    free(path.lines);
    return restored;
}

static struct recoveries recoveries_of(const struct histories *h, uint32_t timeline)
{
    struct recoveries r = {.timeline = timeline, .restored = last_restore_with_backup(h, timeline)};
    json_auto_t *seen = json_object();

    collect_recoveries(h->files, timeline, seen);
    r.count = json_object_size(seen);
    EACH_KEY(seen, key) {
        if (!starts_with(key, "restore"))
            r.marked++;
    }
    return r;
}

/* Whether history `a` wins over `b` by having more recoveries. A restore takes a timeline ID above all in the archive.
 * So if b's restore has a higher ID than `a`, the owner has chosen `b` while `a` existed. That is a tie, since `a` may
 * be dead, or only unreachable. */
static bool outranks(struct recoveries a, struct recoveries b)
{
    return a.count > b.count && a.timeline >= b.restored;
}

uint32_t timeline_outranking(const struct histories *h, uint32_t timeline)
{
    struct recoveries own = recoveries_of(h, timeline);

    EACH_KEY(h->files, name) {
        uint32_t id = ancestry_file_id(h->files, name);

        if (id != 0 && outranks(recoveries_of(h, id), own))
            return id;
    }
    return 0;
}

/* ---- the timeline to restore ---- */

struct branch {
    struct ancestry path;
    struct recoveries recoveries;
    const json_t *newest_backup; /* on its path; NULL none */
    json_t *lineage;             /* of collect_lineage() */
    bool beaten;
};

struct branches {
    struct branch *all;
    unsigned n;
};

static bool has_timeline(const json_t *lineage, uint32_t timeline)
{
    char key[NAME_LEN];

    snprintf(key, sizeof(key), "%" PRIu32, timeline);
    return member_flag(lineage, key);
}

/* Gives `lineage` a key for this timeline, and for each that its cluster has used before: the ancestors, and those that
 * a restore has replaced. */
static void collect_lineage(const json_t *files, uint32_t timeline, json_t *lineage)
{
    char key[NAME_LEN];
    struct ancestry path;

    if (has_timeline(lineage, timeline))
        return;
    snprintf(key, sizeof(key), "%" PRIu32, timeline);
    json_add_true(lineage, key, true);
    (void)ancestry_read(files, timeline, &path);
    EACH_OF(path.lines, path.n, line) {
        uint32_t replaced;
        uint64_t us;

        collect_lineage(files, line->timeline, lineage);
        if (restore_entry(line, &replaced, &us) && replaced != 0)
            collect_lineage(files, replaced, lineage);
    }
    free(path.lines);
}

static void add_branch(struct branches *b, const struct histories *h, uint32_t timeline)
{
    struct branch *branch = &b->all[b->n];

    if (ANY_OF(b->all, b->n, other, other->path.timeline == timeline))
        return;
    b->n++;
    (void)ancestry_read(h->files, timeline, &branch->path); /* the plan reports a missing history file */
    branch->recoveries = recoveries_of(h, timeline);
    branch->lineage = json_object();
    collect_lineage(h->files, timeline, branch->lineage);
    EACH_ITEM(h->backups, backup) {
        if (ancestry_has_backup(&branch->path, backup))
            branch->newest_backup = backup;
    }
}

/* Whether `later` has taken the place of `timeline`, by its own failovers and restores or by those of a timeline that
 * it has replaced. */
static bool supersedes(const json_t *files, uint32_t later, uint32_t timeline, uint32_t segment_size)
{
    struct ancestry path;
    bool known = ancestry_read(files, later, &path);
    bool found = later == timeline || (known && ancestry_succeeds(&path, timeline, files, segment_size));

    for (unsigned i = 0; known && !found && i < path.n; i++) {
        uint32_t replaced;
        uint64_t us;

        if (restore_entry(&path.lines[i], &replaced, &us) && replaced != 0 && replaced < later)
            found = supersedes(files, nearest_archived(files, replaced), timeline, segment_size);
    }
    free(path.lines);
    return found;
}

/* When `a` began its first timeline that `b` has never used; 0 unknown. */
static uint64_t parted_at(const struct histories *h, const struct branch *a, const struct branch *b)
{
    uint64_t first_s = 0;

    EACH_OF(h->uses, h->uses_nr, use) {
        bool only_of_a = has_timeline(a->lineage, use->timeline) && !has_timeline(b->lineage, use->timeline);

        if (only_of_a && use->began_s != 0 && (first_s == 0 || use->began_s < first_s))
            first_s = use->began_s;
    }
    return first_s;
}

/* Whether `b` can be restored, and has a commit that `a` lacks and that may be newer than their parting. Two primaries
 * have then run side by side, and no record tells which of them the applications have used. */
static bool went_on_beside(const struct histories *h, const struct branch *b, const struct branch *a)
{
    uint64_t parted_s = parted_at(h, a, b);

    EACH_OF(h->uses, h->uses_nr, use) {
        bool is_of_b = use->timeline == b->path.timeline ||
                       (!has_timeline(a->lineage, use->timeline) && has_timeline(b->lineage, use->timeline));

        if (is_of_b && use->commit_s > parted_s && ancestry_owner(&a->path, use->commit_lsn + 1) != use->timeline)
            return b->newest_backup != NULL;
    }
    return false;
}

/* A clone of a machine archives and takes backups just as the cluster does, so their number and age decide nothing.
 * But a branch without any backup cannot be restored, which ends a tie when one side's backups have expired. A restore
 * may have been practiced on a clone, so it wins only over the history that it has replaced. */
static bool beats(const struct histories *h, const struct branch *a, const struct branch *b, uint32_t segment_size)
{
    if (a->recoveries.count != b->recoveries.count) {
        return outranks(a->recoveries, b->recoveries) && !went_on_beside(h, b, a) &&
               (a->recoveries.marked > b->recoveries.marked || b->newest_backup == NULL ||
                supersedes(h->files, a->path.timeline, b->path.timeline, segment_size));
    }
    /* A timeline that a failover has begun is not given up for the lost primary's (has_ended()). */
    return a->newest_backup != NULL && b->newest_backup == NULL &&
           (!ancestry_has_note(&b->path, a->path.timeline, h->files) || went_on_beside(h, a, b));
}

/* Whether a failover or a restore in the history of `a` has ended `b`, beyond doubt. */
static bool has_ended(const struct histories *h, const struct branch *a, const struct branch *b, uint32_t segment_size)
{
    bool backup_beyond_fork = ancestry_has_note(&a->path, b->path.timeline, h->files) && b->newest_backup != NULL &&
                              !ancestry_has_backup(&a->path, b->newest_backup);

    return !backup_beyond_fork && ancestry_succeeds(&a->path, b->path.timeline, h->files, segment_size) &&
           !went_on_beside(h, b, a);
}

json_t *timeline_heads(const struct histories *h, uint32_t segment_size)
{
    struct branches b = {.all = calloc(json_object_size(h->files) + json_array_size(h->backups), sizeof(*b.all))};
    json_t *heads = b.all != NULL ? json_array() : NULL;

    if (heads == NULL) {
        free(b.all);
        return NULL;
    }
    EACH_ITEM(h->backups, backup)
        add_branch(&b, h, (uint32_t)backup_row_of(backup).timeline);
    EACH_KEY(h->files, name) {
        uint32_t id = ancestry_file_id(h->files, name);

        if (id != 0)
            add_branch(&b, h, id);
    }
    for (unsigned i = 0; i < b.n; i++)
        b.all[i].beaten = ANY_OF(b.all, b.n, other, beats(h, other, &b.all[i], segment_size));
    EACH_OF(b.all, b.n, branch) {
        if (!branch->beaten && !ANY_OF(b.all, b.n, other, !other->beaten && has_ended(h, other, branch, segment_size)))
            json_array_append_new(heads, json_integer(branch->path.timeline));
    }
    EACH_OF(b.all, b.n, branch) {
        free(branch->path.lines);
        json_decref(branch->lineage);
    }
    free(b.all);
    assert(json_array_size(heads) != 1 ||
           timeline_outranking(h, (uint32_t)json_integer_value(json_array_get(heads, 0))) == 0);
    return heads;
}

/* ---- a running cluster and the backups of other histories ---- */

static bool is_own(const struct histories *h, uint32_t timeline, const json_t *backup)
{
    struct ancestry path;
    bool own;

    (void)ancestry_read(h->files, timeline, &path); /* without a history file, only the timeline itself is known */
    own = ancestry_has_backup(&path, backup);
    free(path.lines);
    return own;
}

const json_t *backup_of_second_writer(const struct histories *h, uint32_t timeline, uint64_t began_s)
{
    const json_t *found = NULL;

    EACH_ITEM(h->backups, backup) {
        bool own = is_own(h, timeline, backup);

        if (own && same_text(backup_row_of(backup).type, "full"))
            found = NULL;
        else if (!own && backup_row_of(backup).stop > began_s)
            found = backup;
    }
    return found;
}

/* pgBackRest knows no histories. It keeps the last full backup before `before_s`, and deletes all earlier backups and
 * all WAL whose name sorts before its start. So the backup must be ours, and any other history that has a later one
 * must be abandoned. */
bool expiry_spares_survivor(const struct histories *h, uint32_t timeline, uint64_t before_s)
{
    struct recoveries own = recoveries_of(h, timeline);
    size_t kept = 0;

    EACH_ITEM_AT(h->backups, i, backup) {
        if (same_text(backup_row_of(backup).type, "full") && backup_row_of(backup).stop < before_s)
            kept = i;
    }
    if (kept == 0) /* no backup of this database is due */
        return true;
    if (timeline_outranking(h, timeline) != 0 || !is_own(h, timeline, json_array_get(h->backups, kept)))
        return false;
    for (size_t i = kept; i < json_array_size(h->backups); i++) {
        const json_t *backup = json_array_get(h->backups, i);
        uint32_t other = (uint32_t)backup_row_of(backup).timeline;

        if (!is_own(h, timeline, backup) && !outranks(own, recoveries_of(h, other)))
            return false;
    }
    return true;
}
