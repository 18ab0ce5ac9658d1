#include "unverified.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/kept_files.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { SLOT_PATH_LEN = PG_PATH_LEN + 2 * NAME_LEN };

struct drop_task {
    struct job job;
    struct slot_copies copies;
    uint32_t below_timeline;
};

void slot_copies_init(struct slot_copies *ret, const struct pg *pg)
{
    memcpy(ret->data_dir, pg->data_dir, sizeof(ret->data_dir));
    memcpy(ret->slots, pg->slots.wanted, sizeof(ret->slots));
    ret->slots_nr = pg->slots.wanted_nr;
    ret->syncs_slots = pg->major >= PG_SYNCS_SLOTS / 10000;
}

static void copy_path(const struct slot_copies *copies, unsigned i, const char *suffix, char ret[SLOT_PATH_LEN])
{
    snprintf(ret, SLOT_PATH_LEN, "%s/pg_replslot/%.63s%.16s", copies->data_dir, copies->slots[i].name, suffix);
}

/* A slot's marker file holds "GENERATION TIMELINE". */
static uint32_t verified_on(const struct slot_copies *copies, unsigned i)
{
    char path[SLOT_PATH_LEN], text[64];

    copy_path(copies, i, "", path);
    if (!copies->slots[i].logical || access(path, F_OK) != 0)
        return UINT32_MAX;
    copy_path(copies, i, "/" SLOT_NOTE_FILE, path);
    if (file_head(path, text, sizeof(text)))
        return (uint32_t)strtoul(text + strcspn(text, " "), NULL, 10);
    return copies->syncs_slots && access(path, F_OK) != 0 ? UINT32_MAX : 0;
}

uint32_t slot_copies_timeline(const struct slot_copies *copies)
{
    uint32_t lowest = UINT32_MAX;

    for (unsigned i = 0; i < copies->slots_nr; i++) {
        uint32_t timeline = verified_on(copies, i);

        lowest = timeline < lowest ? timeline : lowest;
    }
    return lowest;
}

/* Drops a slot as PostgreSQL does, by renaming its directory to NAME.tmp. The next start removes that. */
static void drop_run(struct job *job)
{
    const struct drop_task *drop = (const struct drop_task *)(void *)job;
    char path[SLOT_PATH_LEN], dropped[SLOT_PATH_LEN];

    for (unsigned i = 0; i < drop->copies.slots_nr && job->err == 0; i++) {
        if (verified_on(&drop->copies, i) >= drop->below_timeline)
            continue;
        copy_path(&drop->copies, i, "", path);
        copy_path(&drop->copies, i, ".tmp", dropped);
        if (rename(path, dropped) != 0 || sync_parent(path) != 0)
            (void)file_failed(job, "drop the slot copy", path);
    }
}

struct job *slot_copies_drop(const struct pg *pg, uint32_t below_timeline)
{
    struct drop_task drop = {.job.run = drop_run, .below_timeline = below_timeline};

    assert(pg->process.pid == 0 && below_timeline != 0);
    slot_copies_init(&drop.copies, pg);
    return JOB_COPY(drop);
}
