/* Maintains facts.streaming_error while a standby does not stream from its upstream.
 *
 * The WAL receiver shows its error only in the log. The agent cannot read a journal or syslog, so if it finds no error
 * it tries the receiver's login itself. */

#include "streaming_error.h"

#include "agent/postgres/conf/connections.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/sqlrun.h"
#include "pgquorum/pgdata/server_log.h"

#include <string.h>

enum {
    SETTLE_MS = 2000, /* errors before this belong to the end of the stream */
    READ_MS = 3000,
    READS_PER_LOGIN = 4,
    CONNECT_MS = 5000,
};

static void login_done(void *ctx, int err, const PGresult *res)
{
    struct pg *pg = ctx;
    struct streaming_error *watch = &pg->streaming_error;

    (void)res;
    if (!watch->from_log)
        server_log_mask(err != 0 ? sql_errmsg(watch->sql) : "", pg->facts.streaming_error);
    sql_drop(&watch->sql);
    pg_changed(pg);
}

static void try_login(struct pg *pg)
{
    struct streaming_error *watch = &pg->streaming_error;
    struct sql_params params = {.n = 0};

    if (watch->sql != NULL ||
        !settings_server_params(pg, &pg->upstream, &pg->config->postgresql.replication, 0, &params))
        return;
    if (!sql_start(&watch->sql, pg->loop, &pg->open_handles,
                   (struct sql_request){.params = &params, .login_ms = CONNECT_MS, .cb = login_done, .ctx = pg}))
        login_done(pg, 0, NULL);
}

static void log_read(struct pg *pg, struct job *job)
{
    const struct log_task *log = (const struct log_task *)(void *)job;
    struct streaming_error *watch = &pg->streaming_error;

    if (watch->job != job)
        return;
    watch->job = NULL;
    watch->position = log->end;
    watch->reads++;
    if (watch->reads == 1) /* the first read only finds the end of the log */
        return;
    if (server_log_streaming_error(log->text, pg->facts.streaming_error)) {
        watch->from_log = true;
        pg_changed(pg);
    } else if (!watch->from_log && watch->reads % READS_PER_LOGIN == 2) {
        try_login(pg);
    }
}

void streaming_error_check(struct pg *pg)
{
    struct streaming_error *watch = &pg->streaming_error;
    const struct pg_facts *facts = &pg->facts;
    bool standby = facts->run == PG_RUN_UP ? facts->recovery : facts->run == PG_RUN_STARTING && facts->standby_signal;
    bool lacking = standby && !facts->receiver_streaming && pg->upstream.host[0] != '\0' && !pg->config->tags.nostream;

    if (watch->due_ms != 0 && (!lacking || strcmp(watch->upstream, pg->upstream.name) != 0))
        streaming_error_close(pg);
    if (!lacking || watch->job != NULL)
        return;
    if (watch->due_ms == 0) {
        watch->due_ms = pg_now_ms(pg) + SETTLE_MS;
        memcpy(watch->upstream, pg->upstream.name, sizeof(watch->upstream));
    } else if (pg_now_ms(pg) >= watch->due_ms) {
        struct job *job = log_task_new(pg, &watch->position, true);

        if (job == NULL)
            return;
        watch->due_ms = pg_now_ms(pg) + READ_MS;
        watch->job = job;
        job_submit(pg, job, log_read);
    }
}

void streaming_error_close(struct pg *pg)
{
    sql_free(pg->streaming_error.sql);
    pg->streaming_error = (struct streaming_error){0};
    pg->facts.streaming_error[0] = '\0';
}
