#include "sim_run.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <malloc.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/* The driver: replays one seed or scenario readably, explores many, shrinks a failing one. */

enum { JOBS_MAX = 64, FAILURES_MAX = 100, DOUBLE_EVERY = 64, STUCK_S = 300, FIRST_SEED = 1 };

static const char usage[] =
    "usage: sim --seed S [--quiet]        replay one seed; --quiet: only the result\n"
    "       sim --scenario FILE [--trace]  run a scenario file\n"
    "       sim --seeds A-B               explore these seeds\n"
    "       sim --minutes M | --hours H   explore for so much real time, or cluster-hours\n"
    "options:\n"
    "  --first A     with --minutes or --hours: the first seed\n"
    "  --jobs N      processes (default: one per core)\n"
    "  --small       only seeds with up to three nodes, and ttl and heartbeat no shorter than by default\n"
    "  --fractional  only seeds with ttl 0.5\n"
    "  --procedures  only seeds that draw procedures\n"
    "  --lost-hosts  only seeds that lose single hosts at any moment\n"
    "  --first-failure  explore no further than to the first seed that fails\n"
    "  --complete    fail when a listed situation was never reached, or in less than 1,000 cluster-hours and 700,000 faults\n"
    "  --shrink      with --seed or --scenario: print the smallest scenario that fails alike\n"
    "  --plan        with --seed: print the plan as a scenario, do not run it\n"
    "  --digest      print the digest of each run\n";

struct options {
    uint64_t seed, first, last;
    double minutes, hours;
    const char *scenario;
    unsigned jobs;
    bool one, range, quiet, trace, complete, shrink, plan, digest, first_failure, small, fractional, procedures, lost_hosts;
};

struct failed {
    uint64_t seed;
    char words[512];
};

/* Between the processes. */
struct shared {
    atomic_uint_fast64_t next, world_ms;
    atomic_uint failures_nr;
    atomic_bool stop;
    struct failed failures[FAILURES_MAX];
    struct {
        atomic_uint_fast64_t seed; /* at work on it, 0 none */
        struct sim_stats stats;
    } workers[JOBS_MAX];
};

static double seconds_now(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

static const char *commit_id(void)
{
    const char *id = getenv("SIM_COMMIT"); /* scripts/sim knows it */

    return id == NULL ? "unknown" : id;
}

/* ---- many seeds ---- */

static void report(struct shared *shared, const struct options *o, uint64_t seed, const char *words)
{
    unsigned at = atomic_fetch_add(&shared->failures_nr, 1);

    if (o->first_failure)
        atomic_store(&shared->stop, true);

    if (at < FAILURES_MAX) {
        shared->failures[at].seed = seed;
        snprintf(shared->failures[at].words, sizeof(shared->failures[at].words), "%s", words);
    }
    printf("FAILED seed %" PRIu64 ": %s\n", seed, words);
    fflush(stdout);
}

static void explore_seed(struct shared *shared, unsigned worker, const struct options *o, uint64_t seed)
{
    struct sim_outcome *outcome = calloc(2, sizeof(*outcome));
    struct sim_plan plan;

    assert(outcome != NULL);
    alarm(STUCK_S);
    sim_plan_draw(&plan, seed);
    sim_run_plan(&plan, false, &outcome[0]);
    if (seed % DOUBLE_EVERY == 0 && outcome[0].failure[0] == 0) {
        mallopt(M_PERTURB, (int)(seed / DOUBLE_EVERY % 255) + 1);
        sim_run_plan(&plan, false, &outcome[1]);
        mallopt(M_PERTURB, 0);
        outcome[0].stats.doubled = 1;
        if (outcome[1].digest != outcome[0].digest) {
            snprintf(outcome[0].failure, sizeof(outcome[0].failure), "DIGEST: two runs differ");
            outcome[0].stats.failed = 1;
        }
    }
    alarm(0);
    if (o->digest) {
        printf("digest %016" PRIx64 " seed %" PRIu64 "\n", outcome[0].digest, seed);
        fflush(stdout);
    }
    if (outcome[0].failure[0] != 0)
        report(shared, o, seed, outcome[0].failure);
    sim_stats_add(&shared->workers[worker].stats, &outcome[0].stats);
    atomic_fetch_add(&shared->world_ms, outcome[0].stats.world_ms);
    sim_plan_close(&plan);
    free(outcome);
}

/* Most of the time goes into messages that say nothing new. These clusters have as many faults, and fewer of those. */
static bool is_small(uint64_t seed)
{
    struct sim_setup setup, usual;

    sim_setup_default(&usual);
    sim_setup_draw(&setup, seed);
    return setup.nodes <= usual.nodes && setup.ttl_ms >= usual.ttl_ms && setup.heartbeat_ms >= usual.heartbeat_ms;
}

static bool is_fractional(uint64_t seed)
{
    struct sim_setup setup;

    sim_setup_draw(&setup, seed);
    return setup.ttl_ms % 1000 != 0;
}

static void work(struct shared *shared, unsigned worker, const struct options *o, double until)
{
    /* Each start of a node reads its preallocated log: that memory is kept, not asked of the kernel again. */
    mallopt(M_MMAP_THRESHOLD, 32 << 20);
    mallopt(M_TRIM_THRESHOLD, 256 << 20);
    while (!atomic_load(&shared->stop)) {
        uint64_t seed = atomic_fetch_add(&shared->next, 1);

        if (seed > o->last || (until > 0 && seconds_now() >= until) ||
            (o->hours > 0 && (double)atomic_load(&shared->world_ms) >= o->hours * 3600000) ||
            atomic_load(&shared->failures_nr) >= FAILURES_MAX)
            return;
        if ((o->small && !is_small(seed)) || (o->fractional && !is_fractional(seed)) ||
            (o->procedures && !sim_plan_has_procedures(seed)) || (o->lost_hosts && !sim_seed_loses_hosts(seed)))
            continue;
        atomic_store(&shared->workers[worker].seed, seed);
        explore_seed(shared, worker, o, seed);
        atomic_store(&shared->workers[worker].seed, 0);
    }
}

static pid_t start_worker(struct shared *shared, unsigned worker, const struct options *o, double until)
{
    pid_t pid;

    fflush(NULL);
    pid = fork();
    if (pid < 0) {
        perror("fork");
        exit(2);
    }
    if (pid == 0) {
        work(shared, worker, o, until);
        fflush(NULL);
        _exit(0);
    }
    return pid;
}

/* A worker that died takes its seed with it: that seed failed, another worker goes on. */
static void watch_workers(struct shared *shared, const struct options *o, double until)
{
    pid_t pids[JOBS_MAX];
    unsigned running = o->jobs;

    for (unsigned i = 0; i < o->jobs; i++)
        pids[i] = start_worker(shared, i, o, until);
    while (running > 0) {
        int status;
        pid_t pid = wait(&status);

        if (pid < 0 && errno == EINTR)
            continue;
        for (unsigned i = 0; i < o->jobs; i++) {
            uint64_t seed = atomic_load(&shared->workers[i].seed);
            char words[128];

            if (pids[i] != pid)
                continue;
            pids[i] = -1;
            running--;
            if (WIFEXITED(status) && WEXITSTATUS(status) == 0)
                continue;
            snprintf(words, sizeof(words), "%s",
                     WIFSIGNALED(status) && WTERMSIG(status) == SIGALRM ? "STUCK: the run does not end"
                                                                        : "CRASH: the process died");
            report(shared, o, seed, words);
            shared->workers[i].stats.runs++;
            shared->workers[i].stats.failed++;
            if (atomic_load(&shared->failures_nr) >= FAILURES_MAX || atomic_load(&shared->stop))
                continue;
            pids[i] = start_worker(shared, i, o, until);
            running++;
        }
    }
}

static int run_seed(const struct options *o);

static int explore(const struct options *o)
{
    struct shared *shared =
        mmap(NULL, sizeof(*shared), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    double begin = seconds_now(), until = o->minutes > 0 ? begin + o->minutes * 60 : 0;
    struct sim_stats sum = {0};
    bool sound;

    if (shared == MAP_FAILED) {
        perror("mmap");
        return 2;
    }
    atomic_store(&shared->next, o->first);
    watch_workers(shared, o, until);
    for (unsigned i = 0; i < o->jobs; i++)
        sim_stats_add(&sum, &shared->workers[i].stats);
    sim_stats_print(&sum, seconds_now() - begin, o->jobs, stdout);
    sound = atomic_load(&shared->failures_nr) == 0 && sum.runs > 0;
    if (o->complete && !sim_stats_complete(&sum, stdout))
        sound = false;
    for (unsigned i = 0; i < atomic_load(&shared->failures_nr) && i < FAILURES_MAX; i++)
        printf("failed: seed %" PRIu64 " (replay: scripts/sim --seed %" PRIu64 "): %s\n",
               shared->failures[i].seed, shared->failures[i].seed, shared->failures[i].words);
    printf("%" PRIu64 " passed, %" PRIu64 " failed, commit %s\n", sum.runs - sum.failed, sum.failed, commit_id());
    fflush(stdout);
    if (atomic_load(&shared->failures_nr) > 0 && !o->first_failure) {
        printf("the first of them, shrunk:\n");
        (void)run_seed(&(struct options){.seed = shared->failures[0].seed, .shrink = true});
    }
    munmap(shared, sizeof(*shared));
    return sound ? 0 : 1;
}

/* ---- one plan ---- */

static int shrink(struct sim_plan *plan, const struct sim_outcome *outcome)
{
    char property[16];

    sim_property(outcome->failure, property, sizeof(property));
    sim_shrink(plan, property, stderr);
    snprintf(plan->expect, sizeof(plan->expect), "%s", property);
    printf("# %s\n# found by seed %" PRIu64 " at commit %s\n", outcome->failure, plan->setup.seed, commit_id());
    sim_plan_print(plan, stdout);
    return 1;
}

static int run_one(struct sim_plan *plan, const struct options *o, bool trace)
{
    struct sim_outcome *outcome = calloc(1, sizeof(*outcome));
    char property[16];
    int code;

    assert(outcome != NULL);
    if (o->shrink)
        sim_run_apart(plan, outcome);
    else
        sim_run_plan(plan, trace, outcome);
    sim_property(outcome->failure, property, sizeof(property));
    if (o->digest)
        printf("digest %016" PRIx64 "\n", outcome->digest);
    code = strcmp(property, plan->expect) == 0 ? 0 : 1;
    if (outcome->failure[0] != 0)
        printf("seed %" PRIu64 ", commit %s; events %" PRIu64 ", at %.3f s: %s\n", plan->setup.seed, commit_id(),
               outcome->stats.events, (double)outcome->at_ms / 1000, outcome->failure);
    else if (!o->digest)
        printf("seed %" PRIu64 ": sound\n", plan->setup.seed);
    if (plan->expect[0] != 0 && code != 0)
        printf("expected: %s fails\n", plan->expect);
    if (code != 0 && trace && !o->shrink) {
        printf("the plan:\n");
        sim_plan_print(plan, stdout);
    }
    if (o->shrink && outcome->failure[0] != 0)
        code = shrink(plan, outcome);
    free(outcome);
    return code;
}

static int run_seed(const struct options *o)
{
    struct sim_plan plan;
    int code = 0;

    sim_plan_draw(&plan, o->seed);
    if (o->plan)
        sim_plan_print(&plan, stdout);
    else
        code = run_one(&plan, o, !o->quiet && !o->digest && !o->shrink);
    sim_plan_close(&plan);
    return code;
}

static int run_scenario(const struct options *o)
{
    struct sim_plan plan;
    char words[512];
    FILE *in = fopen(o->scenario, "r");
    int code;

    if (in == NULL) {
        perror(o->scenario);
        return 2;
    }
    if (!sim_plan_read(&plan, in, words, sizeof(words))) {
        fprintf(stderr, "%s: %s\n", o->scenario, words);
        fclose(in);
        return 2;
    }
    fclose(in);
    code = run_one(&plan, o, o->trace);
    sim_plan_close(&plan);
    return code;
}

/* ---- arguments ---- */

static bool number(const char *text, uint64_t *ret)
{
    char *end;

    if (text == NULL)
        return false;
    *ret = strtoull(text, &end, 10);
    return end != text && *end == 0;
}

static bool amount(const char *text, double *ret)
{
    char *end;

    if (text == NULL)
        return false;
    *ret = strtod(text, &end);
    return end != text && *end == 0 && *ret > 0;
}

static bool range(const char *text, struct options *o)
{
    char *end;

    if (text == NULL)
        return false;
    o->range = true;
    o->first = strtoull(text, &end, 10);
    return end != text && *end == '-' && number(end + 1, &o->last) && o->last >= o->first;
}

static bool parse_flag(const char *arg, struct options *o)
{
    const struct {
        const char *name;
        bool *flag;
    } flags[] = {{"--quiet", &o->quiet},   {"--trace", &o->trace}, {"--complete", &o->complete},
                 {"--shrink", &o->shrink}, {"--plan", &o->plan},   {"--digest", &o->digest},
                 {"--first-failure", &o->first_failure}, {"--small", &o->small},
                 {"--fractional", &o->fractional}, {"--procedures", &o->procedures},
                 {"--lost-hosts", &o->lost_hosts}};

    for (size_t i = 0; i < sizeof(flags) / sizeof(flags[0]); i++) {
        if (strcmp(arg, flags[i].name) == 0) {
            *flags[i].flag = true;
            return true;
        }
    }
    return false;
}

static bool parse_value(const char *arg, const char *value, struct options *o)
{
    uint64_t jobs;

    if (strcmp(arg, "--seed") == 0) {
        o->one = true;
        return number(value, &o->seed);
    }
    if (strcmp(arg, "--seeds") == 0)
        return range(value, o);
    if (strcmp(arg, "--first") == 0)
        return number(value, &o->first);
    if (strcmp(arg, "--minutes") == 0)
        return amount(value, &o->minutes);
    if (strcmp(arg, "--hours") == 0)
        return amount(value, &o->hours);
    if (strcmp(arg, "--scenario") == 0) {
        o->scenario = value;
        return value != NULL;
    }
    if (strcmp(arg, "--jobs") != 0 || !number(value, &jobs) || jobs < 1 || jobs > JOBS_MAX)
        return false;
    o->jobs = (unsigned)jobs;
    return true;
}

int main(int argc, char **argv)
{
    long cores = sysconf(_SC_NPROCESSORS_ONLN);
    struct options o = {.first = FIRST_SEED,
                        .last = UINT64_MAX - 1,
                        .jobs = cores < 1 ? 1 : cores > JOBS_MAX ? JOBS_MAX : (unsigned)cores};

    for (int i = 1; i < argc; i++) {
        if (parse_flag(argv[i], &o))
            continue;
        if (!parse_value(argv[i], i + 1 < argc ? argv[i + 1] : NULL, &o)) {
            fputs(usage, stderr);
            return 2;
        }
        i++;
    }
    if (o.one)
        return run_seed(&o);
    if (o.scenario != NULL)
        return run_scenario(&o);
    if (o.range || o.minutes > 0 || o.hours > 0)
        return explore(&o);
    fputs(usage, stderr);
    return 2;
}
