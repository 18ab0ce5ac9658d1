/* Steps that ask PostgreSQL's programs about the data directory. They need no running server. */

#include "on_disk.h"

#include "agent/postgres/configured.h"
#include "agent/postgres/io/layout.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/status/control.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/pgdata/pgparse.h"

#include <stdlib.h>
#include <string.h>

static void control_read(struct pg *pg, int err)
{
    struct controldata data;
    char errmsg[ERRMSG_LEN];

    if (err == 0) {
        err = controldata_parse(buf_cstr(&pg->op.output), &data, errmsg);
        if (err != 0 && pg->op.result.errmsg[0] == '\0')
            errmsg_set(pg->op.result.errmsg, "%s", errmsg);
    }
    if (err == 0)
        control_set(pg, &data);
    op_return(pg, err);
}

void seq_control(struct pg *pg, op_next after)
{
    char program[PG_PATH_LEN];
    const char *argv[] = {pg_bin(pg, "pg_controldata", program), pg->data_dir, NULL};
    struct child_options options = {.argv = argv, .c_locale = true, .timeout_ms = 20000};

    op_enter(pg, NULL, after);
    op_child(pg, &options, control_read);
}

static void version_read(struct pg *pg, int err)
{
    const char *at = err == 0 ? strchr(buf_cstr(&pg->op.output), ')') : NULL; /* "postgres (PostgreSQL) 15.20 ..." */

    pg->binary_major = at != NULL ? (unsigned)strtoul(at + 1, NULL, 10) : 0;
    op_return(pg, err);
}

void seq_version(struct pg *pg, op_next after)
{
    char program[PG_PATH_LEN];
    const char *argv[] = {pg_bin(pg, "postgres", program), "--version", NULL};
    struct child_options options = {.argv = argv, .c_locale = true, .timeout_ms = 10000};

    op_enter(pg, NULL, after);
    op_child(pg, &options, version_read);
}

struct layout_task {
    struct job job;
    struct layout layout;
    unsigned major;
};

static void layout_run(struct job *job)
{
    struct layout_task *work = (struct layout_task *)(void *)job;

    layout_find(&work->layout, work->major);
}

static void layout_found(struct pg *pg, int err)
{
    if (op_return_if_error(pg, err))
        return;
    layout_take(pg, &((struct layout_task *)(void *)pg->op.done_job)->layout);
    seq_version(pg, op_return);
}

void seq_layout(struct pg *pg, unsigned major, op_next after)
{
    struct layout_task work = {.job.run = layout_run, .major = major};

    layout_init(&work.layout, pg);
    op_enter(pg, NULL, after);
    op_job(pg, JOB_COPY(work), layout_found);
}

void seq_parameter(struct pg *pg, const char *name, op_next after)
{
    char program[PG_PATH_LEN], conf[PG_PATH_LEN + 32];
    const char *argv[] = {
        pg_bin(pg, "postgres", program), "-D", pg->data_dir, settings_config_option(pg, conf), "-C", name, NULL};
    struct child_options options = {.argv = argv, .timeout_ms = 20000};

    op_child(pg, &options, after);
}
