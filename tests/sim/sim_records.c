#include "sim_records.h"

#include "sim_pace.h"
#include "sim_pg_private.h"

#include <stdio.h>
#include <string.h>

struct record {
    char *text; /* NULL: the model never reads this file */
    size_t size;
};

static struct record record_of(struct sim_data *d, enum pg_file which)
{
    if (which == PG_FILE_PROVENANCE)
        return (struct record){d->provenance, sizeof(d->provenance)};
    if (which == PG_FILE_STARTS)
        return (struct record){d->start_record, sizeof(d->start_record)};
    if (which == PG_FILE_INHERITANCE)
        return (struct record){d->inheritance, sizeof(d->inheritance)};
    return (struct record){0};
}

void sim_records_want(struct sim_pg *pg, enum pg_file which, const char *text)
{
    struct record record = record_of(&pg->data, which);
    struct sim_record_write *write = &pg->record_writes[which];
    struct sim *s = pg->node->sim;

    if (record.text == NULL || strcmp(write->pending ? write->text : record.text, text) == 0)
        return;
    if (s->setup.record_ms == 0 || which == PG_FILE_INHERITANCE) { /* that one is not synced */
        snprintf(record.text, record.size, "%s", text);
        return;
    }
    if (!write->pending)
        write->ends_ms = pg_now(pg) + sim_pace_draw_ms(s, s->setup.record_ms);
    write->pending = true;
    snprintf(write->text, sizeof(write->text), "%s", text);
}

bool sim_records_step(struct sim_pg *pg)
{
    bool ended = false;

    for (enum pg_file which = 0; which < PG_FILES; which++) {
        struct record record = record_of(&pg->data, which);
        struct sim_record_write *write = &pg->record_writes[which];

        if (!write->pending || pg_now(pg) < write->ends_ms)
            continue;
        write->pending = false;
        if (pg->data.kind == PG_DATA_USED)
            snprintf(record.text, record.size, "%s", write->text);
        ended = true;
    }
    return ended;
}

uint64_t sim_records_due_ms(const struct sim_pg *pg)
{
    uint64_t due_ms = UINT64_MAX;

    for (enum pg_file which = 0; which < PG_FILES; which++) {
        if (pg->record_writes[which].pending)
            due_ms = MIN(due_ms, pg->record_writes[which].ends_ms);
    }
    return due_ms;
}

void sim_records_abandon(struct sim_pg *pg)
{
    for (enum pg_file which = 0; which < PG_FILES; which++) {
        if (pg->record_writes[which].pending)
            pg->node->sim->stats.situations[SIM_RECORD_LOST]++;
        pg->record_writes[which].pending = false;
    }
}

void sim_records_check(const struct sim_pg *pg)
{
    /* Data has no record until the cluster that it founds is complete. */
    bool says_not_alone = strstr(pg->data.provenance, "\nalone 0\n") != NULL;

    /* A server that is still asynchronous just after the mode was turned on has promised nothing. */
    if (pg->may_commit_alone && pg->sync_wanted && pg->sync_managed && pg->sync_names[0] == '\0' && says_not_alone)
        sim_fail(pg->node->sim, "S210: %s may commit alone, but its record on disk does not say so", pg->node->name);
}
