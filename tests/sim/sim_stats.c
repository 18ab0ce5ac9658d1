#include "sim_stats.h"

#include "sim_command.h"
#include "sim_fault.h"

#include <inttypes.h>

enum { STEP_MS = 50 };

const char *sim_situation_text(enum sim_situation situation)
{
    static const char *const texts[] = {
#define X(id, text) text,
        SIM_SITUATIONS(X)
#undef X
    };

    return texts[situation];
}

void sim_stats_add(struct sim_stats *sum, const struct sim_stats *one)
{
    sum->runs += one->runs;
    sum->failed += one->failed;
    sum->doubled += one->doubled;
    sum->world_ms += one->world_ms;
    sum->events += one->events;
    sum->writes += one->writes;
    sum->promotions += one->promotions;
    sum->orders += one->orders;
    sum->memberships += one->memberships;
    for (unsigned i = 0; i < SIM_STATS_FAULTS; i++)
        sum->faults[i] += one->faults[i];
    for (unsigned i = 0; i < SIM_STATS_COMMANDS; i++) {
        sum->commands[i].given += one->commands[i].given;
        sum->commands[i].accepted += one->commands[i].accepted;
    }
    for (unsigned i = 0; i < SIM_SITUATION_NR; i++)
        sum->situations[i] += one->situations[i];
    for (unsigned i = 0; i < SIM_STATS_TIMES; i++)
        sum->recoveries[i] += one->recoveries[i];
    if (one->recovery_max_ms > sum->recovery_max_ms)
        sum->recovery_max_ms = one->recovery_max_ms;
}

void sim_stats_recovery(struct sim_stats *stats, uint64_t ms)
{
    uint64_t at = ms / STEP_MS;

    stats->recoveries[at < SIM_STATS_TIMES ? at : SIM_STATS_TIMES - 1]++;
    if (ms > stats->recovery_max_ms)
        stats->recovery_max_ms = ms;
}

uint64_t sim_stats_faults(const struct sim_stats *stats)
{
    uint64_t n = 0;

    for (unsigned i = 0; i < SIM_STATS_FAULTS; i++)
        n += stats->faults[i];
    return n;
}

/* Upper bound of the class in which the share lies. */
static uint64_t recovery_at(const struct sim_stats *stats, unsigned percent)
{
    uint64_t all = 0, below = 0;

    for (unsigned i = 0; i < SIM_STATS_TIMES; i++)
        all += stats->recoveries[i];
    for (unsigned i = 0; i < SIM_STATS_TIMES; i++) {
        below += stats->recoveries[i];
        if (below * 100 >= all * percent)
            return (i + 1) * STEP_MS;
    }
    return 0;
}

void sim_stats_print(const struct sim_stats *stats, double seconds, unsigned jobs, FILE *out)
{
    double hours = (double)stats->world_ms / 3600000;

    fprintf(out, "runs %" PRIu64 ", failed %" PRIu64 ", run twice for equal digests %" PRIu64 "\n", stats->runs,
            stats->failed, stats->doubled);
    fprintf(out,
            "cluster-hours %.1f in %.0f s on %u processes: %.0f x real time for each; events %" PRIu64
            ", writes %" PRIu64 ", promotions %" PRIu64 "\n",
            hours, seconds, jobs, seconds > 0 ? hours * 3600 / seconds / jobs : 0, stats->events, stats->writes,
            stats->promotions);
    fprintf(out, "recovery once faults are over: p50 %" PRIu64 " ms, p99 %" PRIu64 " ms, max %" PRIu64 " ms\n",
            recovery_at(stats, 50), recovery_at(stats, 99), stats->recovery_max_ms);
    fprintf(out, "faults %" PRIu64 ", orders %" PRIu64 ":\n", sim_stats_faults(stats), stats->orders);
    for (unsigned i = 0; i < SIM_STATS_FAULTS; i++) {
        const char *name = i < SIM_FAULT_NR                   ? sim_fault_name((enum sim_fault)i)
                           : i - SIM_FAULT_NR < SIM_PG_FAULTS ? sim_pg_fault_name((enum sim_pg_fault)(i - SIM_FAULT_NR))
                                                              : "";

        if (stats->faults[i] > 0)
            fprintf(out, "  %s%-20s %10" PRIu64 "\n", i < SIM_FAULT_NR ? "" : "postgres ", name, stats->faults[i]);
    }
    fprintf(out, "procedures and requests, accepted of given:\n");
    for (unsigned i = 0; i < sim_commands_nr(); i++)
        fprintf(out, "  %-24s %8" PRIu64 " of %" PRIu64 "\n", sim_command_name(i), stats->commands[i].accepted,
                stats->commands[i].given);
    fprintf(out, "situations:\n");
    for (unsigned i = 0; i < SIM_SITUATION_NR; i++)
        fprintf(out, "  %10" PRIu64 "  %s\n", stats->situations[i], sim_situation_text((enum sim_situation)i));
}

bool sim_stats_complete(const struct sim_stats *stats, FILE *out)
{
    bool complete = true;

    for (unsigned i = 0; i < SIM_SITUATION_NR; i++) {
        if (stats->situations[i] > 0 || (i == SIM_WIPED_RETURNED && stats->faults[SIM_FAULT_WIPE] == 0))
            continue;
        fprintf(out, "never reached: %s\n", sim_situation_text((enum sim_situation)i));
        complete = false;
    }
    if (stats->world_ms < UINT64_C(1000) * 3600 * 1000 || sim_stats_faults(stats) < 700000) {
        fprintf(out, "too little was run: 1,000 cluster-hours and 700,000 faults are asked for\n");
        complete = false;
    }
    return complete;
}
