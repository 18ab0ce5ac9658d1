#include "sim_run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* Delta debugging (Zeller): take parts away as long as the rest still fails with the same property. */

struct shrink {
    struct sim_plan best;
    const char *property;
    FILE *progress;
    unsigned tries;
};

/* Takes the candidate over when it still fails; closes it otherwise. */
static bool attempt(struct shrink *k, struct sim_plan *candidate)
{
    struct sim_outcome *outcome = calloc(1, sizeof(*outcome));
    char property[16];
    bool fails;

    if (outcome == NULL)
        abort();
    k->tries++;
    sim_run_apart(candidate, outcome);
    sim_property(outcome->failure, property, sizeof(property));
    fails = strcmp(property, k->property) == 0;
    free(outcome);
    if (!fails) {
        sim_plan_close(candidate);
        return false;
    }
    sim_plan_close(&k->best);
    k->best = *candidate;
    if (k->progress != NULL)
        fprintf(k->progress, "%u faults, %u nodes, %u s after %u tries\n", (unsigned)k->best.items_nr,
                k->best.setup.nodes, k->best.setup.safety_s, k->tries);
    return true;
}

static bool without(struct shrink *k, size_t at, size_t nr)
{
    struct sim_plan candidate;

    sim_plan_copy(&candidate, &k->best);
    memmove(&candidate.items[at], &candidate.items[at + nr],
            (candidate.items_nr - at - nr) * sizeof(candidate.items[0]));
    candidate.items_nr -= nr;
    return attempt(k, &candidate);
}

static void fewer_items(struct shrink *k)
{
    for (size_t size = k->best.items_nr / 2; size > 0; size /= 2) {
        for (size_t at = 0; at + size <= k->best.items_nr;) {
            if (!without(k, at, size))
                at += size;
        }
    }
}

/* Whatever happens after the last fault is not needed, nor what happens before the first one. */
static void shorter(struct shrink *k)
{
    struct sim_plan candidate;
    uint64_t last = k->best.items_nr == 0 ? 0 : k->best.items[k->best.items_nr - 1].at_ms;

    for (unsigned more = 0; more <= 60; more += 20) {
        unsigned safety_s = (unsigned)(last / 1000) + 1 + more;

        if (safety_s >= k->best.setup.safety_s)
            return;
        sim_plan_copy(&candidate, &k->best);
        candidate.setup.safety_s = safety_s;
        if (attempt(k, &candidate))
            return;
    }
}

static void earlier(struct shrink *k)
{
    struct sim_plan candidate;

    for (size_t i = 0; i < k->best.items_nr; i++) {
        uint64_t before = i == 0 ? 0 : k->best.items[i - 1].at_ms, gap = k->best.items[i].at_ms - before;

        for (uint64_t less = gap; less >= 500; less /= 2) {
            sim_plan_copy(&candidate, &k->best);
            for (size_t n = i; n < candidate.items_nr; n++)
                candidate.items[n].at_ms -= less;
            if (attempt(k, &candidate))
                break;
        }
    }
}

static void simpler_setup(struct shrink *k)
{
    static const char *const defaults[][2] = {
        {"nodes", "1"},       {"nodes", "2"},         {"nodes", "3"},        {"nodes", "4"},
        {"nodes", "5"},       {"end", "heal"},        {"jitter_ms", "0"},    {"loss_permille", "0"},
        {"latency_ms", "1"},  {"disk_ms", "2"},       {"drift_ppm", "0"},    {"nofailover", "0"},
        {"write_ms", "100"},  {"loop_wait_s", "1"},   {"ttl_s", "3"},        {"retry_timeout_s", "1"},
        {"election_ms", "500"}, {"heartbeat_ms", "150"}, {"crash_handover", "1"}, {"sync_mode", "off"},
        {"witnesses", "0"},   {"nonvoters", "0"},     {"failsafe", "0"},     {"slots", "0"},
        {"link_kb_s", "0"},   {"slow_links", "0"},    {"slow_replays", "0"}, {"restartpoint_s", "0"},
        {"compare_ms", "0"},  {"operation_ms", "0"},  {"restore_ms", "0"},   {"archive_ms", "0"},
        {"record_ms", "0"},   {"origins", "0"},
    };
    struct sim_plan candidate;

    for (size_t i = 0; i < sizeof(defaults) / sizeof(defaults[0]); i++) {
        sim_plan_copy(&candidate, &k->best);
        if (sim_setup_read(&candidate.setup, defaults[i][0], defaults[i][1]) &&
            memcmp(&candidate.setup, &k->best.setup, sizeof(candidate.setup)) != 0 &&
            candidate.setup.nodes <= k->best.setup.nodes && sim_setup_flaw(&candidate.setup) == NULL)
            attempt(k, &candidate);
        else
            sim_plan_close(&candidate);
    }
}

void sim_shrink(struct sim_plan *plan, const char *property, FILE *progress)
{
    struct shrink k = {.best = *plan, .property = property, .progress = progress};
    size_t before;

    do {
        before = k.best.items_nr;
        fewer_items(&k);
        shorter(&k);
        simpler_setup(&k);
    } while (k.best.items_nr < before);
    earlier(&k);
    shorter(&k);
    *plan = k.best;
}
