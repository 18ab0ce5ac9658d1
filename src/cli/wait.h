/* The one way in which a subcommand waits. It checks its condition in a loop, and calls wait_again() in between:
 *
 *     struct wait wait = wait_begin(cli, "the members to reload", RELOAD_MS, POLL_MS);
 *
 *     do {
 *         if (all_have_reloaded(cli))
 *             return 0;
 *     } while (wait_again(&wait));
 *     return cli_error(cli, "not every member has reloaded");
 *
 * The time of the checks counts. Ctrl-C ends the process (cli.c), or if a subcommand catches it, the pause. */
#ifndef PGQUORUM_CLI_WAIT_H
#define PGQUORUM_CLI_WAIT_H

#include <stdbool.h>
#include <stdint.h>

constexpr uint64_t WAIT_FOREVER = UINT64_MAX;

struct cli;
struct wait {
    const struct cli *cli;
    const char *what; /* follows "Still waiting for" on standard error. NULL: the caller shows its own progress */
    uint64_t limit_ms;
    unsigned pause_ms;
    uint64_t begun_ms;   /* on the monotonic clock */
    uint64_t checked_ms; /* when the last check began, from begun_ms */
    uint64_t line_ms;    /* when the next line of progress is due, from begun_ms */
};

struct wait wait_begin(const struct cli *cli, const char *what, uint64_t limit_ms, unsigned pause_ms);
/* Flushes standard output, pauses, and returns true. Returns false at once if the last check began after the time was
 * up. So one slow request cannot end a wait with an answer that is out of date. */
bool wait_again(struct wait *wait);
/* Starts the time again, where the limit applies only to a lack of progress. */
void wait_renew(struct wait *wait);
/* A pause that waits for no condition. */
void wait_once(unsigned ms);

enum { WORK_PROGRESS_MS = 5000 };
/* Whether long work should print its next line of progress. *shown_ms starts as 0. */
bool progress_due(uint64_t *shown_ms, unsigned every_ms);

#endif
