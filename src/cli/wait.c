#include "wait.h"

#include "cli/internal.h"
#include "os/clock.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>
#include <time.h>

/* The lines of progress come at doubling times, because some waits take an hour. */
enum {
    FIRST_LINE_MS = 10000,
    LINES_APART_MAX_MS = 60000,
};

struct wait wait_begin(const struct cli *cli, const char *what, uint64_t limit_ms, unsigned pause_ms)
{
    struct wait wait = {.cli = cli, .what = what, .limit_ms = limit_ms, .pause_ms = pause_ms};

    wait_renew(&wait);
    return wait;
}

void wait_renew(struct wait *wait)
{
    wait->begun_ms = monotonic_ms();
    wait->checked_ms = 0;
    wait->line_ms = FIRST_LINE_MS;
}

bool wait_again(struct wait *wait)
{
    uint64_t waited_ms = monotonic_ms() - wait->begun_ms;

    if (wait->checked_ms >= wait->limit_ms)
        return false;
    fflush(wait->cli->io.out);
    if (wait->what != NULL && waited_ms >= wait->line_ms) {
        fprintf(wait->cli->io.err, "Still waiting for %s (%" PRIu64 " s)\n", wait->what, waited_ms / 1000);
        wait->line_ms = waited_ms + MIN(waited_ms, LINES_APART_MAX_MS);
    }
    wait_once(wait->pause_ms);
    wait->checked_ms = monotonic_ms() - wait->begun_ms;
    return true;
}

void wait_once(unsigned ms)
{
    struct timespec pause = {.tv_sec = ms / 1000, .tv_nsec = (long)(ms % 1000) * 1000000};

    nanosleep(&pause, NULL);
}

bool progress_due(uint64_t *shown_ms, unsigned every_ms)
{
    uint64_t now_ms = monotonic_ms();
    bool due = *shown_ms != 0 && now_ms >= *shown_ms + every_ms;

    if (due || *shown_ms == 0)
        *shown_ms = now_ms;
    return due;
}
