/* Reads from the running server which configuration is in effect, and keeps a record of it for the next start. */
#ifndef PGQUORUM_IN_EFFECT_H
#define PGQUORUM_IN_EFFECT_H

#include <jansson.h>
#include <stdbool.h>

struct pg;

struct in_effect {
    /* All NULL until the running server has answered. */
    json_t *settings;     /* parameters that need a restart; name: {"setting", "shown", "boot"} (fallback_plan.h) */
    json_t *contexts;     /* every parameter; name: pg_settings.context */
    json_t *alter_system; /* name: true, where ALTER SYSTEM overrides the generated file */
    json_t *errors;       /* name or file: what the server finds wrong in the files on disk */
    void (*after)(struct pg *pg);
    bool saving, save_again;
};

/* Queries over the open connection pg->settings.sql, then calls `after`, also after an error. */
void in_effect_read(struct pg *pg, void (*after)(struct pg *pg));
/* After a change of facts.run. */
void in_effect_run_changed(struct pg *pg);
void in_effect_close(struct pg *pg);

#endif
