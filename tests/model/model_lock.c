#include "lock_model.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* model_lock SCOPE [--states-max N] [--depth-max N]: breadth-first exploration of one scope, until
 * no state is new (exit 0), a property is violated (exit 1, with the shortest way there), or the
 * bound is met (exit 3). */

enum { EXIT_HOLDS = 0, EXIT_VIOLATED = 1, EXIT_USAGE = 2, EXIT_BOUND = 3, STATES_MAX = 60000000 };

static const struct lock_scope scopes[] = {
    {.name = "pair",
     .what = "two voters, any number of restarts",
     .nodes = 2,
     .ttl_ms = 1,
     .entries = 3,
     .fallback = 1,
     .renews = 1,
     .candidates = 3,
     .restarting = 15,
     .faults = FAULTS_ANY,
     .memberships_nr = 1,
     .memberships = {3}},
    {.name = "voters",
     .what = "three voters, two restarts",
     .nodes = 3,
     .ttl_ms = 1,
     .entries = 3,
     .fallback = 1,
     .renews = 1,
     .candidates = 7,
     .restarting = 15,
     .faults = 2,
     .memberships_nr = 1,
     .memberships = {7}},
    {.name = "endless",
     .what = "three voters, any number of restarts",
     .nodes = 3,
     .ttl_ms = 1,
     .entries = 3,
     .fallback = 1,
     .renews = 1,
     .candidates = 7,
     .restarting = 15,
     .faults = FAULTS_ANY,
     .memberships_nr = 1,
     .memberships = {7}},
    {.name = "clocks",
     .what = "three voters, clocks of different rates, one restart",
     .nodes = 3,
     .ttl_ms = 2,
     .drift_every_ms = 2,
     .entries = 3,
     .fallback = 1,
     .renews = 1,
     .candidates = 7,
     .restarting = 15,
     .faults = 1,
     .memberships_nr = 1,
     .memberships = {7}},
    {.name = "lives",
     .what = "leftovers of earlier lives, two in flight, one restart",
     .nodes = 3,
     .ttl_ms = 1,
     .entries = 2,
     .fallback = 0,
     .renews = 2,
     .leftovers = true,
     .candidates = 1,
     .held = true,
     .restarting = 1,
     .faults = 1,
     .memberships_nr = 1,
     .memberships = {7}},
    {.name = "ttl",
     .what = "a holder that asks for two different ttls",
     .nodes = 3,
     .ttl_ms = 3,
     .ttl_low_ms = 1,
     .entries = 3,
     .fallback = 0,
     .renews = 1,
     .candidates = 1,
     .restarting = 15,
     .faults = 0,
     .memberships_nr = 1,
     .memberships = {7}},
    {.name = "lower",
     .what = "the ttl is lowered and raised again; one voter and a holder without a vote, two restarts",
     .nodes = 2,
     .ttl_ms = 3,
     .ttl_low_ms = 1,
     .lowering = true,
     .entries = 2,
     .fallback = 1,
     .renews = 1,
     .candidates = 1,
     .held = true,
     .restarting = 15,
     .faults = 2,
     .memberships_nr = 1,
     .memberships = {2}},
    {.name = "lower-three",
     .what = "the ttl is lowered and raised again; three voters, one restart",
     .nodes = 3,
     .ttl_ms = 3,
     .ttl_low_ms = 1,
     .lowering = true,
     .entries = 2,
     .fallback = 0,
     .renews = 1,
     .candidates = 1,
     .held = true,
     .restarting = 15,
     .faults = 1,
     .memberships_nr = 1,
     .memberships = {7}},
    {.name = "outside",
     .what = "the only candidate is no voter",
     .nodes = 4,
     .ttl_ms = 1,
     .entries = 3,
     .fallback = 1,
     .renews = 1,
     .candidates = 8,
     .restarting = 15,
     .faults = 1,
     .memberships_nr = 1,
     .memberships = {7}},
    {.name = "move",
     .what = "one voter, two, and then the other one",
     .nodes = 2,
     .ttl_ms = 1,
     .entries = 4,
     .fallback = 1,
     .renews = 1,
     .candidates = 2,
     .restarting = 15,
     .faults = 1,
     .memberships_nr = 3,
     .memberships = {1, 3, 2}},
    {.name = "leave",
     .what = "three voters, of which one leaves; one restart",
     .nodes = 3,
     .ttl_ms = 1,
     .entries = 3,
     .fallback = 1,
     .renews = 1,
     .candidates = 7,
     .restarting = 15,
     .faults = 1,
     .memberships_nr = 2,
     .memberships = {7, 3}},
    {.name = "join",
     .what = "two voters, and a third one joins; one restart",
     .nodes = 3,
     .ttl_ms = 1,
     .entries = 3,
     .fallback = 1,
     .renews = 1,
     .candidates = 7,
     .restarting = 15,
     .faults = 1,
     .memberships_nr = 2,
     .memberships = {3, 7}},
    {.name = "grow",
     .what = "three voters, and a fourth one joins; one restart",
     .nodes = 4,
     .ttl_ms = 1,
     .entries = 2,
     .fallback = 0,
     .renews = 1,
     .candidates = 7,
     .restarting = 15,
     .faults = 1,
     .memberships_nr = 2,
     .memberships = {7, 15}},
    {.name = "shrink",
     .what = "three voters, then two, then one, which holds the lock and restarts once; the others stay behind",
     .nodes = 3,
     .ttl_ms = 1,
     .entries = 4,
     .fallback = 1,
     .renews = 2,
     .candidates = 1,
     .held = true,
     .behind = 6,
     .restarting = 1,
     .faults = 1,
     .memberships_nr = 3,
     .memberships = {7, 3, 1}},
};

struct exploration {
    struct lock_model model;
    struct state_set states, settled;
    uint32_t at; /* the state in expansion */
    uint64_t steps;
    bool full;
    const char *violation;
    uint32_t depth_reached;
    /* when the way to a violation is told: the state to go to */
    const struct state_key *wanted;
    struct model_state found;
    char text[600];
    bool is_found;
};

static void settle(struct exploration *e, const struct model_state *s)
{
    struct model_state settled;
    struct state_key key;

    lock_model_settle(&e->model, s, &settled);
    lock_model_key(&e->model, &settled, &key);
    if (state_set_add(&e->settled, &key, 0))
        e->violation = lock_model_recover(&e->model, &settled);
}

static void emit(void *ctx, const struct model_state *next, const char *text, const char *violation)
{
    struct exploration *e = ctx;
    struct state_key key;

    (void)text;
    e->steps++;
    if (e->violation != NULL || e->full)
        return;
    if (violation != NULL) {
        e->violation = violation;
        return;
    }
    if (state_set_full(&e->states)) {
        e->full = true;
        return;
    }
    lock_model_key(&e->model, next, &key);
    if (state_set_add(&e->states, &key, e->at))
        settle(e, next);
}

/* Among the successors of a state, the one that is wanted, or (none wanted) the one that violates.
 */
static void emit_told(void *ctx, const struct model_state *next, const char *text,
                      const char *violation)
{
    struct exploration *e = ctx;
    struct state_key key;
    bool hit;

    if (e->is_found)
        return;
    if (e->wanted == NULL) {
        hit = violation != NULL;
    } else if (violation != NULL) {
        hit = false;
    } else {
        lock_model_key(&e->model, next, &key);
        hit = memcmp(&key, e->wanted, sizeof key) == 0;
    }
    if (!hit)
        return;
    e->is_found = true;
    e->found = *next;
    snprintf(e->text, sizeof e->text, "%s", text);
}

/* Names of nodes are kept from step to step here, unlike in the states, which are known up to
 * renaming. */
static void tell(struct exploration *e)
{
    uint32_t way[1000], n = 0;
    struct model_state s;

    for (uint32_t at = e->at; n < 1000; at = e->states.parents[at]) {
        way[n++] = at;
        if (at == 0)
            break;
    }
    lock_model_first(&e->model, &s);
    printf("  shortest way there, %" PRIu32 " steps:\n", n);
    lock_model_print(&e->model, &s);
    e->model.emit = emit_told;
    e->model.explain = true;
    for (uint32_t i = 1; i <= n; i++) {
        e->wanted = i < n ? &e->states.keys[way[n - 1 - i]] : NULL;
        e->is_found = false;
        lock_model_expand(&e->model, &s);
        if (!e->is_found) /* the state itself is dead, not a step from it */
            break;
        s = e->found;
        printf("  %2" PRIu32 ". %s\n", i, e->text);
        lock_model_print(&e->model, &s);
    }
}

static double seconds_since(const struct timespec *start)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)(now.tv_sec - start->tv_sec) + (double)(now.tv_nsec - start->tv_nsec) / 1e9;
}

static void explore(struct exploration *e)
{
    uint32_t level_end = 1;
    struct model_state s;
    struct state_key key;

    e->violation = lock_model_table(&e->model);
    if (e->violation != NULL)
        return;
    lock_model_first(&e->model, &s);
    lock_model_key(&e->model, &s, &key);
    (void)state_set_add(&e->states, &key, 0);
    for (e->at = 0; e->at < e->states.n; e->at++) {
        if (e->at == level_end) {
            e->depth_reached++;
            level_end = e->states.n;
        }
        lock_model_unpack(&e->model, &e->states.keys[e->at], &s);
        lock_model_expand(&e->model, &s);
        if (e->violation != NULL || e->full)
            return;
    }
}

static int report(struct exploration *e, double seconds)
{
    const struct lock_scope *scope = e->model.scope;

    printf("%s (%s): %" PRIu32 " states, %" PRIu64 " steps, depth %" PRIu32 ", %" PRIu32
           " settled, %.1f s, %" PRIu64 " MB\n",
           scope->name, scope->what, e->states.n, e->steps, e->depth_reached, e->settled.n, seconds,
           (state_set_bytes(&e->states) + state_set_bytes(&e->settled)) >> 20);
    if (e->violation != NULL) {
        printf("  VIOLATED: %s\n", e->violation);
        if (e->states.n > 0)
            tell(e);
        return EXIT_VIOLATED;
    }
    if (e->full) {
        printf("  NOT EXHAUSTED: the bound on states was met\n");
        return EXIT_BOUND;
    }
    printf("  holds: every reachable state was seen\n");
    return EXIT_HOLDS;
}

static int usage(void)
{
    fprintf(stderr, "usage: model_lock SCOPE [--states-max N]\n");
    for (unsigned i = 0; i < sizeof scopes / sizeof scopes[0]; i++)
        fprintf(stderr, "  %-10s %s\n", scopes[i].name, scopes[i].what);
    return EXIT_USAGE;
}

static const struct lock_scope *scope_find(const char *name)
{
    for (unsigned i = 0; i < sizeof scopes / sizeof scopes[0]; i++) {
        if (strcmp(scopes[i].name, name) == 0)
            return &scopes[i];
    }
    return NULL;
}

int main(int argc, char **argv)
{
    const struct lock_scope *scope = argc > 1 ? scope_find(argv[1]) : NULL;
    uint32_t states_max = STATES_MAX;
    struct exploration *e;
    struct timespec start;
    int rv;

    if (scope == NULL || (argc != 2 && (argc != 4 || strcmp(argv[2], "--states-max") != 0)))
        return usage();
    if (argc == 4)
        states_max = (uint32_t)strtoul(argv[3], NULL, 10);
    e = calloc(1, sizeof *e);
    if (e == NULL || !lock_model_init(&e->model, scope, emit, e) ||
        !state_set_init(&e->states, states_max) || !state_set_init(&e->settled, states_max)) {
        fprintf(stderr, "model_lock: out of memory\n");
        return EXIT_USAGE;
    }
    clock_gettime(CLOCK_MONOTONIC, &start);
    explore(e);
    rv = report(e, seconds_since(&start));
    state_set_close(&e->states);
    state_set_close(&e->settled);
    lock_model_close(&e->model);
    free(e);
    return rv;
}
