/* Walsenders during a stop.
 *
 * A fast stop ends when every client of a walsender has confirmed all WAL, or has been silent for wal_sender_timeout:
 * a minute. Nobody can write meanwhile, so three kinds of walsenders are ended:
 *
 * - Those that the policy does not need (policy/stop_senders.c).
 * - Those of logical slots, after a moment. A consumer may be paused, or confirm only now and then. Its slot stays, and
 *   it gets again what it has not confirmed.
 * - All others, once the shutdown checkpoint is written and none gets any further.
 *
 * Whether the next primary has everything is checked before it is handed the lock. */

#include "senders.h"
#include "agent/postgres/pg.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    SIGNAL_EVERY_MS = 25,
    CONSUMERS_MS = 500,
    SENDERS_STUCK_MS = 2000,
    SENDERS_UNSEEN_MS = 10000, /* instead, when a walsender may advance without showing it */
};

/* ---- walsenders that the stop does not need ---- */

static void end_unneeded(struct pg *pg)
{
    struct senders *senders = &pg->senders;

    for (unsigned i = 0; i < pg->facts.senders_nr; i++) {
        const struct pg_sender *sender = &pg->facts.senders[i];
        uint32_t bit = UINT32_C(1) << i;

        if (((senders->unneeded | senders->ended) & bit) == 0)
            continue;
        if (process_signal_child(pg->process.pid, sender->pid, SIGTERM) && (senders->ended & bit) == 0)
            log_info(pg->cfg.log, "the stop of PostgreSQL does not wait for %s to catch up", sender->application_name);
        senders->ended |= bit;
    }
}

static void end_consumers(struct pg *pg)
{
    struct senders *senders = &pg->senders;
    unsigned closed = 0;

    for (unsigned i = 0; i < senders->consumers_nr; i++) {
        if (process_signal_child(pg->process.pid, senders->consumers[i], SIGTERM))
            closed++;
    }
    if (closed > 0 && !senders->consumers_ended) {
        log_info(pg->cfg.log,
                 "closing %u session(s) of logical replication that do not confirm: they resume on the next primary",
                 closed);
    }
    senders->consumers_ended = true;
}

/* The signals are repeated, because after the first one a walsender waits for room in its socket to say goodbye. */
static void timer_cb(uv_timer_t *timer)
{
    struct pg *pg = timer->data;

    if (pg->facts.run != PG_RUN_STOPPING) {
        uv_timer_stop(timer);
        return;
    }
    end_unneeded(pg);
    if (pg_now_ms(pg) >= pg->senders.stop_ms + CONSUMERS_MS)
        end_consumers(pg);
}

void senders_note_consumers(struct pg *pg, const PGresult *res)
{
    struct senders *senders = &pg->senders;

    senders->consumers_nr = 0;
    for (int i = 0; res != NULL && i < PQntuples(res) && senders->consumers_nr < SERVER_SLOTS_MAX; i++)
        senders->consumers[senders->consumers_nr++] = atoi(PQgetvalue(res, i, 0));
    for (unsigned i = 0; res == NULL && i < pg->facts.slots_nr; i++) {
        if (pg->facts.slots[i].logical && pg->facts.slots[i].active_pid != 0)
            senders->consumers[senders->consumers_nr++] = pg->facts.slots[i].active_pid;
    }
}

void senders_stop(struct pg *pg)
{
    struct senders *senders = &pg->senders;

    senders->stop_ms = pg_now_ms(pg);
    senders->unneeded = 0;
    senders->ended = 0;
    senders->consumers_ended = false;
    uv_timer_start(&senders->timer, timer_cb, SIGNAL_EVERY_MS, SIGNAL_EVERY_MS);
}

void senders_want_ended(void *ctx, uint32_t senders)
{
    struct pg *pg = ctx;

    pg->senders.unneeded = senders;
}

/* ---- walsenders that get no further ---- */

struct progress {
    uint64_t digest; /* changes when any of the processes advances; 0: there is none */
    bool partial;    /* it may miss an advance */
};

/* With update_process_title off, what a walsender has read is the only sign of its progress. In pages: wakeups are reads too.
 * False without CONFIG_TASK_IO_ACCOUNTING. */
static bool pages_read(int pid, uint64_t *ret)
{
    char path[64], text[64];

    snprintf(path, sizeof(path), "/proc/%d/io", pid);
    if (!file_head(path, text, sizeof(text)) || sscanf(text, "rchar: %" SCNu64, ret) != 1)
        return false;
    *ret /= 8192;
    return true;
}

/* "postgres: CLUSTER: walsender USER ADDRESS streaming LSN". False: it is none, or gone. */
static bool sender_title(int pid, char *ret, size_t size)
{
    char path[64];

    snprintf(path, sizeof(path), "/proc/%d/cmdline", pid);
    return file_head(path, ret, size) && strncmp(ret, "postgres: ", 10) == 0 && strstr(ret, " walsender ") != NULL;
}

/* Returns how far all walsenders are, and with `end` ends them. */
static struct progress senders_walk(struct pg *pg, bool end)
{
    char path[64], title[256];
    uint64_t digest = 0;
    bool partial = false;
    FILE *file;
    int pid;

    snprintf(path, sizeof(path), "/proc/%d/task/%d/children", pg->process.pid, pg->process.pid);
    file = fopen(path, "re");
    if (file == NULL) /* a kernel without CONFIG_PROC_CHILDREN: wal_sender_timeout counts */
        return (struct progress){0};
    while (fscanf(file, "%d", &pid) == 1) {
        uint64_t pages = 0;

        if (!sender_title(pid, title, sizeof(title)))
            continue;
        /* From 17 on the newest WAL is sent from wal_buffers, without a read. */
        if (strstr(title, " streaming ") == NULL && strstr(title, " START_REPLICATION") == NULL)
            partial |= !pages_read(pid, &pages) || pg->major >= 17;
        digest += pages;
        digest = (digest ^ (uint64_t)pid) * UINT64_C(0x100000001b3) + 1;
        for (const char *at = title; *at != '\0'; at++)
            digest = (digest ^ (uint8_t)*at) * UINT64_C(0x100000001b3);
        if (end && process_signal_child(pg->process.pid, pid, SIGTERM))
            log_warning(pg->cfg.log, "the stop of PostgreSQL waits for a standby that does not answer; ending '%s'",
                        title);
    }
    fclose(file);
    return (struct progress){.digest = digest, .partial = partial};
}

void senders_check(struct pg *pg)
{
    struct control_watch *watch = &pg->control_watch;
    enum pg_control_state state = pg->facts.control.state;
    uint64_t now_ms = pg_now_ms(pg);
    struct progress progress;

    if (pg->process.pid == 0 || pg->facts.run != PG_RUN_STOPPING || !pg->facts.control.valid ||
        (state != PG_CONTROL_SHUTDOWN && state != PG_CONTROL_SHUTDOWN_IN_RECOVERY)) {
        watch->senders = 0;
        return;
    }
    progress = senders_walk(pg, false);
    if (progress.digest != watch->senders) {
        watch->senders = progress.digest;
        watch->senders_ms = now_ms;
    } else if (progress.digest != 0 &&
               now_ms - watch->senders_ms >= (progress.partial ? SENDERS_UNSEEN_MS : SENDERS_STUCK_MS)) {
        senders_walk(pg, true);
        watch->senders_ms = now_ms;
    }
}
