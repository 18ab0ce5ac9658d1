/* Looks for kept data after each operation that can leave some, and then until a scrub or the operator removes it. */

#include "kept_watch.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/job.h"
#include "pgdata/files/kept_data.h"
#include "pgquorum/base/array.h"

#include <string.h>

enum { WATCH_MS = 2000 };

struct find_task {
    struct job job;
    char data_dir[PG_PATH_LEN];
    struct kept_data kept[KEPT_KINDS];
};

static void find_run(struct job *job)
{
    struct find_task *find = (struct find_task *)(void *)job;

    kept_find(find->data_dir, find->kept);
}

static bool same_kept(const struct kept_data *a, const struct kept_data *b)
{
    for (unsigned i = 0; i < KEPT_KINDS; i++) {
        if (strcmp(a[i].dir, b[i].dir) != 0 || strcmp(a[i].note, b[i].note) != 0 || a[i].code != b[i].code ||
            a[i].bytes != b[i].bytes)
            return false;
    }
    return true;
}

static void found(struct pg *pg, struct job *job)
{
    const struct find_task *find = (const struct find_task *)(void *)job;

    pg->kept_watch.busy = false;
    if (pg->closing || (same_kept(pg->facts.kept, find->kept) && !pg->kept_watch.due))
        return;
    memcpy(pg->facts.kept, find->kept, sizeof(find->kept));
    pg_changed(pg);
}

static bool may_have_kept(enum pg_order_kind kind)
{
    return kind == PG_ORDER_LOOK || kind == PG_ORDER_SALVAGE || kind == PG_ORDER_REWIND || kind == PG_ORDER_CLONE ||
           kind == PG_ORDER_LEND || kind == PG_ORDER_RECLAIM;
}

void kept_watch_check(struct pg *pg)
{
    struct kept_watch *watch = &pg->kept_watch;
    bool any = ANY_OF(pg->facts.kept, KEPT_KINDS, kept, kept->dir[0] != '\0');
    bool again = any && pg_now_ms(pg) >= watch->began_ms + WATCH_MS;
    struct find_task *find;

    if (pg->op.ended && may_have_kept(pg->op.order.kind))
        watch->due = true;
    if (watch->busy || !(watch->due || again))
        return;
    find = job_new(sizeof(*find), find_run);
    if (find == NULL)
        return;
    memcpy(find->data_dir, pg->real_dir, sizeof(find->data_dir));
    if (!watch->due)
        memcpy(find->kept, pg->facts.kept, sizeof(find->kept));
    *watch = (struct kept_watch){.busy = true, .began_ms = pg_now_ms(pg)};
    (void)job_submit(pg, &find->job, found);
}
