#include "sim_setup.h"

#include "sim_resume.h"

#include <inttypes.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

const char *sim_family_name(enum sim_family family)
{
    static const char *const names[SIM_FAMILY_NR] = {
        [SIM_FAMILY_PARTITION] = "partitions", [SIM_FAMILY_LINK] = "links",
        [SIM_FAMILY_PROCESS] = "processes",    [SIM_FAMILY_POWER] = "power",
        [SIM_FAMILY_STALL] = "stalls",         [SIM_FAMILY_CLOCK] = "clocks",
        [SIM_FAMILY_DISK] = "disks",           [SIM_FAMILY_POSTGRES] = "postgres",
        [SIM_FAMILY_ORDER] = "orders",         [SIM_FAMILY_CONFIG] = "configuration",
        [SIM_FAMILY_MEMBERS] = "members",
    };

    return names[family];
}

void sim_setup_default(struct sim_setup *setup)
{
    *setup = (struct sim_setup){
        .seed = 1,
        .nodes = 3,
        .ttl_ms = 3000,
        .loop_wait_s = 1,
        .retry_timeout_s = 1,
        .election_ms = 500,
        .heartbeat_ms = 150,
        .latency_ms = 1,
        .disk_ms = 2,
        .drift_ppm = 9000, /* any two differ by less than 1 % */
        .write_ms = 20,
        .crash_handover = true,
        .safety_s = 600,
        .fault_ms = 5000,
    };
    for (unsigned i = 0; i < SIM_FAMILY_NR; i++)
        setup->weights[i] = 10;
}

/* ---- drawn from a seed ---- */

static uint64_t draw(uint64_t *state, uint64_t below)
{
    uint64_t x = *state += UINT64_C(0x9e3779b97f4a7c15);

    x = (x ^ (x >> 30)) * UINT64_C(0xbf58476d1ce4e5b9);
    x = (x ^ (x >> 27)) * UINT64_C(0x94d049bb133111eb);
    return (x ^ (x >> 31)) % below;
}

static unsigned pick(uint64_t *state, const unsigned *of, size_t nr)
{
    return of[draw(state, nr)];
}

#define PICK(state, ...)                                                                                       \
    pick(state, (const unsigned[]){__VA_ARGS__}, sizeof((const unsigned[]){__VA_ARGS__}) / sizeof(unsigned))

/* Who stays broken for ever: never so many that no majority is left. */
static void draw_end(struct sim_setup *setup, uint64_t *state)
{
    unsigned minority = (setup->nodes - 1) / 2, n;

    setup->end = SIM_END_HEAL;
    setup->end_mask = 0;
    if (minority == 0 || draw(state, 2) == 0)
        return;
    setup->end = (enum sim_end)(1 + draw(state, SIM_END_NR - 1));
    n = setup->end == SIM_END_CORE ? 1 + (unsigned)draw(state, minority) : 1;
    while (n > 0) {
        unsigned bit = 1u << draw(state, setup->nodes);

        if ((setup->end_mask & bit) != 0)
            continue;
        setup->end_mask |= bit;
        n--;
    }
}

bool sim_setup_votes(const struct sim_setup *setup, unsigned node)
{
    return (setup->nonvoters >> node & 1) == 0;
}

const char *sim_setup_flaw(const struct sim_setup *setup)
{
    unsigned all, voters, lost;

    _Static_assert(SIM_NODES == 7, "the text below names it");
    if (setup->nodes < 1 || setup->nodes > SIM_NODES)
        return "nodes must be 1 to 7";
    if (setup->heartbeat_ms == 0 || setup->write_ms == 0)
        return "heartbeat_ms and write_ms must be at least 1";
    if (setup->site_mode > SITES_SYNCHRONOUS)
        return "site_mode must be 0 (labels), 1 (standby) or 2 (synchronous)";
    all = (1u << setup->nodes) - 1;
    voters = all & ~setup->nonvoters;
    lost = setup->end == SIM_END_HEAL ? 0 : voters & setup->end_mask;
    if ((setup->witnesses & setup->nonvoters) != 0)
        return "a witness has a vote";
    if ((all & ~setup->witnesses & ~setup->nofailover) == 0)
        return "no node may be the primary";
    if (setup->grown && ((setup->witnesses | setup->nonvoters | setup->nofailover) & 1) != 0)
        return "the first node of a grown cluster must be a voter that may be the primary";
    if (2 * __builtin_popcount(lost) >= __builtin_popcount(voters))
        return "no majority of voters is left in the end";
    return NULL;
}

/* Half of the seeds try for witnesses and members without a vote. */
static void draw_roles(struct sim_setup *setup, uint64_t *state)
{
    struct sim_setup with = *setup;

    if (draw(state, 2) == 0)
        return;
    for (unsigned i = 0; i < setup->nodes; i++) {
        uint64_t role = draw(state, 4);

        with.witnesses |= (unsigned)(role == 0) << i;
        with.nonvoters |= (unsigned)(role == 1) << i;
    }
    with.failsafe = draw(state, 2) == 0;
    if (sim_setup_flaw(&with) == NULL)
        *setup = with;
}

/* Every database is in one of two sites, and a witness in a third place. */
static void draw_sites(struct sim_setup *setup, uint64_t *state)
{
    for (unsigned i = 0; i < setup->nodes; i++) {
        if ((setup->witnesses >> i & 1) == 0)
            *(draw(state, 2) == 0 ? &setup->east : &setup->west) |= 1u << i;
    }
    setup->site_ms = setup->ttl_ms < 2000 ? 1 : PICK(state, 1, 5, 25);
    setup->site_mode = setup->sync_mode != SYNC_OFF && draw(state, 4) != 0 ? SITES_SYNCHRONOUS : SITES_STANDBY;
}

/* None of the seeds that tests/mutants/list records. */
bool sim_seed_loses_hosts(uint64_t seed)
{
    return seed > 32 && seed % 5 == 3;
}

bool sim_seed_has_bursts(uint64_t seed)
{
    return sim_seed_loses_hosts(seed) || (seed > 32 && seed % 5 == 2);
}

void sim_setup_draw(struct sim_setup *setup, uint64_t seed)
{
    uint64_t state = seed * UINT64_C(0x2545f4914f6cdd1d) + 1;

    sim_setup_default(setup);
    setup->seed = seed;
    setup->nodes = PICK(&state, 1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 6, 7);
    if (sim_seed_loses_hosts(seed) && setup->nodes == 1)
        setup->nodes = 3;
    setup->ttl_ms = 1000 * PICK(&state, 1, 2, 3, 3, 3, 4, 5, 7, 10);
    setup->loop_wait_s = PICK(&state, 1, 1, 1, 2, 5);
    setup->retry_timeout_s = PICK(&state, 1, 1, 2);
    setup->election_ms = PICK(&state, 300, 500, 500, 500, 1000);
    setup->heartbeat_ms = setup->election_ms * 3 / PICK(&state, 10, 10, 15); /* as in production, or more often */
    setup->latency_ms = PICK(&state, 1, 1, 1, 2, 10);
    setup->jitter_ms = setup->latency_ms * PICK(&state, 0, 0, 1, 3);
    setup->loss_permille = PICK(&state, 0, 0, 0, 0, 5);
    setup->disk_ms = PICK(&state, 2, 2, 5, 20);
    setup->write_ms = PICK(&state, 20, 50, 100);
    setup->crash_handover = draw(&state, 4) != 0;
    setup->nofailover = draw(&state, 4) == 0 && setup->nodes > 1 ? 1u << draw(&state, setup->nodes) : 0;
    setup->fault_ms = PICK(&state, 1000, 2000, 3000, 4000);
    setup->aimed = draw(&state, 2) == 0;
    for (unsigned i = 0; i < SIM_FAMILY_MEMBERS; i++)
        setup->weights[i] = PICK(&state, 0, 3, 10, 10, 30);
    if (setup->weights[SIM_FAMILY_PARTITION] + setup->weights[SIM_FAMILY_PROCESS] +
            setup->weights[SIM_FAMILY_STALL] + setup->weights[SIM_FAMILY_POWER] ==
        0)
        setup->weights[draw(&state, 2) == 0 ? SIM_FAMILY_PARTITION : SIM_FAMILY_PROCESS] = 10;
    draw_end(setup, &state);
    setup->snapshot_entries = PICK(&state, 0, 6, 20, 60);
    if (setup->nodes > 1)
        setup->sync_mode = (enum sync_mode)PICK(&state, SYNC_OFF, SYNC_OFF, SYNC_OFF, SYNC_ON, SYNC_QUORUM);
    if (sim_seed_loses_hosts(seed) && setup->sync_mode == SYNC_OFF)
        setup->sync_mode = SYNC_QUORUM;
    setup->sync_strict = setup->sync_mode != SYNC_OFF && draw(&state, 3) == 0;
    /* None of the seeds that tests/mutants/list records. */
    setup->sync_strict_unset = !setup->sync_strict && seed > 32 && seed % 7 > 1;
    if (setup->sync_mode != SYNC_OFF && setup->ttl_ms <= 2000 && seed % 3 != 0)
        setup->ttl_ms = 500;
    setup->slots = draw(&state, 4) == 0;
    setup->whole_log = draw(&state, 4) == 0 ? 1u << draw(&state, setup->nodes) : 0;
    setup->weights[SIM_FAMILY_MEMBERS] = PICK(&state, 0, 0, 3, 10);
    draw_roles(setup, &state);
    setup->preallocate_kb = PICK(&state, 0, 4, 4, 8, 16, 16, 64, 64);
    setup->grown = seed % 8 == 5;
    setup->grown = setup->grown && sim_setup_flaw(setup) == NULL;
    if (seed % 16 == 2)
        draw_sites(setup, &state);
    setup->vote_follows = setup->nodes == 2 && seed % 2 == 1;
    if (setup->vote_follows || setup->site_mode == SITES_STANDBY) {
        /* Where the votes follow the primary, nobody can tell beforehand which nodes are a minority. */
        setup->end = SIM_END_HEAL;
        setup->end_mask = 0;
        setup->weights[SIM_FAMILY_MEMBERS] = 0;
    }
    if (sim_seed_has_bursts(seed))
        setup->link_kb_s = PICK(&state, 1000, 4000, 12000);
    if (seed > 32)
        setup->resume_story = PICK(&state, RESUME_OUTRUN, RESUME_PAUSED, RESUME_DELAYED, RESUME_AHEAD);
}

void sim_setup_draw_hosts(struct sim_setup *setup)
{
    uint64_t state = ~setup->seed * UINT64_C(0x2545f4914f6cdd1d);
    struct sim_pace *pace = &setup->pace;

    if (draw(&state, 4) == 0)
        return;
    pace->slow_links = draw(&state, 3) != 0 ? 1u << draw(&state, setup->nodes) : 0;
    pace->slow_link_kb_s = setup->link_kb_s / PICK(&state, 2, 4, 8, 8);
    pace->slow_replays = (unsigned)draw(&state, 1u << setup->nodes);
    pace->replay_kb_s = setup->link_kb_s / PICK(&state, 2, 4, 8);
    pace->restartpoint_s = PICK(&state, 0, 60, 300);
    pace->compare_ms = PICK(&state, 100, 500, 1000, 3000);
    pace->operation_ms = PICK(&state, 0, 0, 300, 3000);
    pace->restore_ms = PICK(&state, 20, 300, 1500);
    setup->archive_ms = PICK(&state, 0, 100, 1000, 5000);
    setup->record_ms = PICK(&state, 0, 30, 300);
}

/* ---- as text ---- */

enum form { FORM_NUMBER, FORM_SECONDS, FORM_SEED, FORM_BOOL, FORM_SYNC, FORM_END };

static const struct {
    const char *key;
    enum form form;
    size_t at;
} fields[] = {
    {"seed", FORM_SEED, offsetof(struct sim_setup, seed)},
    {"nodes", FORM_NUMBER, offsetof(struct sim_setup, nodes)},
    {"ttl_s", FORM_SECONDS, offsetof(struct sim_setup, ttl_ms)},
    {"loop_wait_s", FORM_NUMBER, offsetof(struct sim_setup, loop_wait_s)},
    {"retry_timeout_s", FORM_NUMBER, offsetof(struct sim_setup, retry_timeout_s)},
    {"election_ms", FORM_NUMBER, offsetof(struct sim_setup, election_ms)},
    {"heartbeat_ms", FORM_NUMBER, offsetof(struct sim_setup, heartbeat_ms)},
    {"latency_ms", FORM_NUMBER, offsetof(struct sim_setup, latency_ms)},
    {"jitter_ms", FORM_NUMBER, offsetof(struct sim_setup, jitter_ms)},
    {"loss_permille", FORM_NUMBER, offsetof(struct sim_setup, loss_permille)},
    {"disk_ms", FORM_NUMBER, offsetof(struct sim_setup, disk_ms)},
    {"drift_ppm", FORM_NUMBER, offsetof(struct sim_setup, drift_ppm)},
    {"write_ms", FORM_NUMBER, offsetof(struct sim_setup, write_ms)},
    {"link_kb_s", FORM_NUMBER, offsetof(struct sim_setup, link_kb_s)},
    {"slow_links", FORM_NUMBER, offsetof(struct sim_setup, pace.slow_links)},
    {"slow_link_kb_s", FORM_NUMBER, offsetof(struct sim_setup, pace.slow_link_kb_s)},
    {"slow_replays", FORM_NUMBER, offsetof(struct sim_setup, pace.slow_replays)},
    {"replay_kb_s", FORM_NUMBER, offsetof(struct sim_setup, pace.replay_kb_s)},
    {"restartpoint_s", FORM_NUMBER, offsetof(struct sim_setup, pace.restartpoint_s)},
    {"compare_ms", FORM_NUMBER, offsetof(struct sim_setup, pace.compare_ms)},
    {"operation_ms", FORM_NUMBER, offsetof(struct sim_setup, pace.operation_ms)},
    {"restore_ms", FORM_NUMBER, offsetof(struct sim_setup, pace.restore_ms)},
    {"archive_ms", FORM_NUMBER, offsetof(struct sim_setup, archive_ms)},
    {"record_ms", FORM_NUMBER, offsetof(struct sim_setup, record_ms)},
    {"resume_story", FORM_NUMBER, offsetof(struct sim_setup, resume_story)},
    {"judge_second_copy", FORM_BOOL, offsetof(struct sim_setup, judge_second_copy)},
    {"judge_resume_s", FORM_NUMBER, offsetof(struct sim_setup, judge_resume_s)},
    {"nofailover", FORM_NUMBER, offsetof(struct sim_setup, nofailover)},
    {"witnesses", FORM_NUMBER, offsetof(struct sim_setup, witnesses)},
    {"nonvoters", FORM_NUMBER, offsetof(struct sim_setup, nonvoters)},
    {"east", FORM_NUMBER, offsetof(struct sim_setup, east)},
    {"west", FORM_NUMBER, offsetof(struct sim_setup, west)},
    {"north", FORM_NUMBER, offsetof(struct sim_setup, north)},
    {"site_ms", FORM_NUMBER, offsetof(struct sim_setup, site_ms)},
    {"site_mode", FORM_NUMBER, offsetof(struct sim_setup, site_mode)},
    {"vote_follows", FORM_BOOL, offsetof(struct sim_setup, vote_follows)},
    {"grown", FORM_BOOL, offsetof(struct sim_setup, grown)},
    {"failsafe", FORM_BOOL, offsetof(struct sim_setup, failsafe)},
    {"crash_handover", FORM_BOOL, offsetof(struct sim_setup, crash_handover)},
    {"init_defaults", FORM_BOOL, offsetof(struct sim_setup, init_defaults)},
    {"origins", FORM_BOOL, offsetof(struct sim_setup, origins)},
    {"sync_mode", FORM_SYNC, offsetof(struct sim_setup, sync_mode)},
    {"sync_strict", FORM_BOOL, offsetof(struct sim_setup, sync_strict)},
    {"sync_strict_unset", FORM_BOOL, offsetof(struct sim_setup, sync_strict_unset)},
    {"snapshot_entries", FORM_NUMBER, offsetof(struct sim_setup, snapshot_entries)},
    {"whole_log", FORM_NUMBER, offsetof(struct sim_setup, whole_log)},
    {"preallocate_kb", FORM_NUMBER, offsetof(struct sim_setup, preallocate_kb)},
    {"safety_s", FORM_NUMBER, offsetof(struct sim_setup, safety_s)},
    {"fault_ms", FORM_NUMBER, offsetof(struct sim_setup, fault_ms)},
    {"aimed", FORM_BOOL, offsetof(struct sim_setup, aimed)},
    {"slots", FORM_BOOL, offsetof(struct sim_setup, slots)},
    {"automatic_slots", FORM_BOOL, offsetof(struct sim_setup, automatic_slots)},
    {"end", FORM_END, offsetof(struct sim_setup, end)},
    {"end_mask", FORM_NUMBER, offsetof(struct sim_setup, end_mask)},
};
enum { FIELDS_NR = sizeof(fields) / sizeof(fields[0]) };

static const char *const sync_modes[] = {"off", "on", "quorum"};
static const char *const ends[SIM_END_NR] = {"heal", "lose", "core", "one-way", "no-start"};

const char *sim_sync_mode_name(enum sync_mode mode)
{
    return sync_modes[mode];
}

void sim_setup_print(const struct sim_setup *setup, FILE *out)
{
    for (unsigned i = 0; i < FIELDS_NR; i++) {
        const void *at = (const char *)setup + fields[i].at;

        fprintf(out, "set %s ", fields[i].key);
        switch (fields[i].form) {
        case FORM_NUMBER:
            fprintf(out, "%u\n", *(const unsigned *)at);
            break;
        case FORM_SECONDS:
            fprintf(out, "%g\n", *(const unsigned *)at / 1000.0);
            break;
        case FORM_SEED:
            fprintf(out, "%" PRIu64 "\n", *(const uint64_t *)at);
            break;
        case FORM_BOOL:
            fprintf(out, "%d\n", *(const bool *)at);
            break;
        case FORM_SYNC:
            fprintf(out, "%s\n", sync_modes[*(const enum sync_mode *)at]);
            break;
        case FORM_END:
            fprintf(out, "%s\n", ends[*(const enum sim_end *)at]);
            break;
        }
    }
    for (unsigned i = 0; i < SIM_FAMILY_NR; i++)
        fprintf(out, "set weight-%s %u\n", sim_family_name((enum sim_family)i), setup->weights[i]);
}

static bool read_name(const char *value, const char *const *names, unsigned n, unsigned *ret)
{
    for (unsigned i = 0; i < n; i++) {
        if (strcmp(value, names[i]) == 0) {
            *ret = i;
            return true;
        }
    }
    return false;
}

static bool read_field(struct sim_setup *setup, unsigned field, const char *value)
{
    void *at = (char *)setup + fields[field].at;
    char *end;
    uint64_t number = strtoull(value, &end, 10);
    bool whole = end != value && *end == 0;
    unsigned name;

    switch (fields[field].form) {
    case FORM_NUMBER:
        *(unsigned *)at = (unsigned)number;
        return whole && number <= UINT32_MAX;
    case FORM_SECONDS:
        *(unsigned *)at = number <= 3600 ? (unsigned)(strtod(value, &end) * 1000 + 0.5) : 0;
        return *end == 0 && *(unsigned *)at != 0;
    case FORM_SEED:
        *(uint64_t *)at = number;
        return whole;
    case FORM_BOOL:
        *(bool *)at = number != 0;
        return whole;
    case FORM_SYNC:
        if (!read_name(value, sync_modes, 3, &name))
            return false;
        *(enum sync_mode *)at = (enum sync_mode)name;
        return true;
    case FORM_END:
        if (!read_name(value, ends, SIM_END_NR, &name))
            return false;
        *(enum sim_end *)at = (enum sim_end)name;
        return true;
    }
    return false;
}

bool sim_setup_read(struct sim_setup *setup, const char *key, const char *value)
{
    for (unsigned i = 0; i < FIELDS_NR; i++) {
        if (strcmp(key, fields[i].key) == 0)
            return read_field(setup, i, value);
    }
    for (unsigned i = 0; i < SIM_FAMILY_NR; i++) {
        if (strncmp(key, "weight-", 7) == 0 && strcmp(key + 7, sim_family_name((enum sim_family)i)) == 0) {
            setup->weights[i] = (unsigned)strtoul(value, NULL, 10);
            return true;
        }
    }
    return false;
}
