#include "sim_unsynced.h"

#include "sim_pg_private.h"

#include <stdio.h>
#include <string.h>

struct record {
    const char *name; /* NULL: the model never reads this file */
    char *text;
    size_t size;
};

static struct record record_of(struct sim_data *d, enum pg_file which)
{
    if (which == PG_FILE_PROVENANCE)
        return (struct record){"provenance", d->provenance, sizeof(d->provenance)};
    if (which == PG_FILE_STARTS)
        return (struct record){"starts", d->start_record, sizeof(d->start_record)};
    if (which == PG_FILE_INHERITANCE)
        return (struct record){"inheritance", d->inheritance, sizeof(d->inheritance)};
    return (struct record){0};
}

void sim_unsynced_write(struct sim_pg *pg, enum pg_file which, const char *text)
{
    struct record record = record_of(&pg->data, which);
    struct sim_unsynced *file = &pg->data.unsynced[which];

    if (record.name == NULL || strcmp(record.text, text) == 0)
        return;
    if (pg_now(pg) >= file->until_ms)
        memcpy(file->on_disk, record.text, record.size);
    file->until_ms = pg_now(pg) + pg->node->sim->setup.writeback_s * UINT64_C(1000);
    snprintf(record.text, record.size, "%s", text);
}

void sim_unsynced_power_off(struct sim_pg *pg)
{
    struct sim *s = pg->node->sim;

    for (enum pg_file which = 0; which < PG_FILES; which++) {
        struct record record = record_of(&pg->data, which);
        struct sim_unsynced *file = &pg->data.unsynced[which];

        if (record.name == NULL || pg_now(pg) >= file->until_ms)
            continue;
        file->until_ms = 0;
        if (sim_draw(s, SIM_STREAM_PACE, 3) == 0)
            continue;
        if (sim_draw(s, SIM_STREAM_PACE, 2) == 0)
            file->on_disk[0] = '\0';
        memcpy(record.text, file->on_disk, record.size);
        s->stats.situations[SIM_UNSYNCED_LOST]++;
        sim_note(s, pg->node, "  the record of %s is %s", record.name, record.text[0] == '\0' ? "empty" : "older");
    }
}
