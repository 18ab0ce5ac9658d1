#include "log_follow.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "agent/postgres/status/client_sampler.h"
#include "agent/postgres/status/read_errors.h"

enum { EVERY_MS = 3000 };

void log_follow_take(struct pg *pg, const char *piece)
{
    read_errors_search(pg, piece);
    client_sampler_logged(pg, piece, false);
}

/* The first read only finds the end for the clients' errors: what precedes it may be days old. */
static void tail_read(struct pg *pg, struct job *job)
{
    const struct log_task *log = (const struct log_task *)(void *)job;
    struct log_follow *follow = &pg->log_follow;

    read_errors_search(pg, log->text);
    if (follow->position.inode != 0)
        client_sampler_logged(pg, log->text, log->torn);
    follow->busy = false;
    follow->position = log->end;
    follow->stderr_is_file = log->of_postmaster;
}

void log_follow_check(struct pg *pg)
{
    struct log_follow *follow = &pg->log_follow;

    if (follow->busy || pg->facts.run != PG_RUN_UP || pg_now_ms(pg) < follow->due_ms ||
        (follow->has_pipe && pg->client_sampler.lacks_collector))
        return;
    follow->due_ms = pg_now_ms(pg) + EVERY_MS;
    follow->busy = job_submit(pg, log_task_new(pg, &follow->position, !follow->has_pipe), tail_read) == 0;
}
