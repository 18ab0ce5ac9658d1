/* What the test build adds to the shipped program: hold points, and Raft followers that apply the log late. A hold
 * point pauses the work at a named place, so that a test can inject a fault exactly there. tests/lab/holds.py controls
 * them. A point is armed while $TEST_HOLDS/POINT is a directory. */

#include "agent/postgres/ops/dispatch.h"
#include "agent/postgres/ops/op.h"
#include "agent/postgres/ops/start.h"
#include "agent/postgres/ops/stop.h"
#include "jobs/backup/copy.h"
#include "jobs/common/job.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/raft/engine.h"
#include "raft/engine/engine_private.h"

#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { POLL_MS = 20, LAG_MAX_MS = 200 };

/* For the linker's --wrap: other files call wrap_FUNCTION, and real_FUNCTION is the original. */
#define WRAP(function)                                                 \
    __typeof__(function) wrap_##function __asm__("__wrap_" #function); \
    __typeof__(function) real_##function __asm__("__real_" #function)

/* One system call both tests the point and reports the arrival, so no report can follow a release. */
static bool held(const char *point)
{
    const char *directory = getenv("TEST_HOLDS");
    char path[PG_PATH_LEN];
    int fd;

    if (directory == NULL)
        return false;
    snprintf(path, sizeof(path), "%s/%s/reached", directory, point);
    fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0644);
    if (fd >= 0)
        close(fd);
    return fd >= 0;
}

static void block(const char *point)
{
    while (held(point))
        poll(NULL, 0, POLL_MS);
}

/* ---- lag ---- */

static uint64_t apply_ms = UINT64_MAX; /* when the waiting entries are due. A process has one engine. */

static uint64_t lag_ms(void)
{
    static unsigned state;
    const char *seed = getenv("TEST_LAG_SEED");

    if (seed == NULL)
        return 0;
    if (state == 0)
        state = (unsigned)strtoul(seed, NULL, 10);
    return (uint64_t)rand_r(&state) % (LAG_MAX_MS + 1);
}

/* The oldest waiting entry sets the time, and then all are applied in order. The node behaves as if it had learned the
 * commit index late. A candidate or leader applies at once; the leader's snapshot replaces the entries that wait. */
static bool postpones(const struct engine *e, const char *point)
{
    if (engine_state(e) == ENGINE_FOLLOWER && !e->installing && e->applied < engine_commit_index(e) &&
        e->applied < e->stored) {
        if (apply_ms == UINT64_MAX)
            apply_ms = e->now_ms + lag_ms();
        if (apply_ms <= e->now_ms && held(point))
            apply_ms = e->now_ms + POLL_MS;
        if (apply_ms > e->now_ms)
            return true;
    }
    apply_ms = UINT64_MAX;
    return false;
}

WRAP(engine_due_ms);
uint64_t wrap_engine_due_ms(const struct engine *e)
{
    uint64_t due_ms = real_engine_due_ms(e);

    return e->phase == ENGINE_RUNNING && apply_ms < due_ms ? apply_ms : due_ms;
}

/* ---- the points ---- */

#define OPERATION(point, function)                        \
    WRAP(function);                                       \
    static void resume_##function(struct pg *pg, int err) \
    {                                                     \
        if (!op_return_if_error(pg, err))                 \
            wrap_##function(pg);                          \
    }                                                     \
    void wrap_##function(struct pg *pg)                   \
    {                                                     \
        if (held(point))                                  \
            op_wait(pg, POLL_MS, resume_##function);      \
        else                                              \
            real_##function(pg);                          \
    }
#define JOB(kind, function, ...)                    \
    WRAP(function);                                 \
    json_t *wrap_##function(struct backup_job *job) \
    {                                               \
        block(kind ".before_job");                  \
        json_t *result = real_##function(job);      \
        block(kind ".after_job");                   \
        return result;                              \
    }
#define COPY(stage, function)                                               \
    WRAP(function);                                                         \
    bool wrap_##function(struct copy *c, const json_t *plan, bool promotes) \
    {                                                                       \
        block("copy.before_" stage);                                        \
        bool ok = real_##function(c, plan, promotes);                       \
        block("copy.after_" stage);                                         \
        return ok;                                                          \
    }
#define STEP(kind, step)
#define APPLY(point, function)             \
    WRAP(function);                        \
    void wrap_##function(struct engine *e) \
    {                                      \
        if (!postpones(e, point))          \
            real_##function(e);            \
    }
#include "holds.def"
#undef OPERATION
#undef JOB
#undef COPY
#undef STEP
#undef APPLY

#define OPERATION(point, function) point "\n"
#define JOB(kind, ...) kind ".before_job\n" kind ".after_job\n"
#define COPY(stage, function) "copy.before_" stage "\ncopy.after_" stage "\n"
#define STEP(kind, step) kind ".after_" step "\n"
#define APPLY OPERATION
static const char points[] =
#include "holds.def"
    ;

WRAP(procedure_next);
void wrap_procedure_next(const struct procedure_view *v, const struct state_procedure *p, struct procedure_clock *clock,
                         struct procedure_step *ret)
{
    char point[3 * NAME_LEN];

    real_procedure_next(v, p, clock, ret);
    if (ret->breach != NULL) {
        fprintf(stderr, "the procedure %s breaks its invariant at '%s': %s\n", p->kind, p->step, ret->breach);
        abort();
    }
    snprintf(point, sizeof(point), "%s.after_%s", p->kind, p->step);
    if (ret->changed && ret->record.state == PROCEDURE_RUNNING && strcmp(ret->record.step, p->step) != 0 && held(point))
        ret->changed = false;
}

int main(int argc, char **argv);
WRAP(main);
int wrap_main(int argc, char **argv)
{
    if (argc == 2 && strcmp(argv[1], "hold-points") == 0)
        return fputs(points, stdout) < 0;
    return real_main(argc, argv);
}
