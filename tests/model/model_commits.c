/* Walks through every history of a few events, and judges whom the commits wait for (README.md). The judges read only
 * the world and the synchronous set, and take their figures from the manual.
 *
 *   model_commits HOSTS EVENTS */

#include "commits_model.h"

#include "pgquorum/base/array.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    STEP_MS = 10,     /* between two decisions of an agent that has something to do */
    LOOK_MS = 500,    /* ... and of one that only looks */
    CONNECT_MS = 400, /* from the primary's opening, or the standby's start */
    START_MS = 5000,  /* of a standby; longer than any wait without progress */
    CALM_MS = 9000,   /* by then the standbys have started, and the set has followed */
    LATEST_MS = 120000,
    COMMIT_BYTES = 100,
};

enum fault {
    FAULT_ALONE,
    FAULT_EARLY,
    FAULT_LOSS,
    FAULT_STUCK,
    FAULT_SUCCESSOR,
    FAULTS,
};

static const char *const fault_texts[FAULTS] = {
    [FAULT_ALONE] = "a commit is on one disk, although the rule or strict mode forbids that",
    [FAULT_EARLY] = "a commit is on one disk, although a standby that was synchronous is on its way",
    [FAULT_LOSS] = "the synchronous set would let a member take over that lacks an acknowledged commit",
    [FAULT_STUCK] = "commits wait, although they need not",
    [FAULT_SUCCESSOR] = "no standby could take over, although no server has had a fault",
};

static unsigned long histories;
static struct found {
    unsigned long count;
    struct cluster cluster;
    struct world shortest;
} found[FAULTS];

static void count(enum fault fault, const struct world *w)
{
    struct found *f = &found[fault];

    if (f->count++ > 0 && w->events_nr >= f->shortest.events_nr)
        return;
    f->shortest = *w;
    f->cluster = *w->cluster;
}

/* ---- the servers ---- */

bool host_is_connected(const struct world *w, unsigned host)
{
    const struct host *h = &w->hosts[host];

    if (host == w->primary || w->opened_ms == 0 || h->is_lost || h->is_stopped)
        return false;
    return w->now_ms >= MAX(w->opened_ms, h->started_ms) + CONNECT_MS;
}

static bool streams(const struct world *w, unsigned host)
{
    return host_is_connected(w, host) && w->hosts[host].has_caught_up;
}

static bool is_named(const struct world *w, unsigned host)
{
    return strstr(w->names, host_names[host]) != NULL;
}

static void replicate(struct world *w, unsigned host)
{
    struct host *h = &w->hosts[host];

    if (h->is_stopped && !h->is_lost) {
        h->is_stopped = false;
        h->started_ms = w->now_ms + START_MS;
    }
    if (!host_is_connected(w, host)) {
        h->has_caught_up = false;
        return;
    }
    h->lsn = h->is_slow ? h->lsn + 1 : w->hosts[w->primary].lsn;
    h->has_caught_up = h->has_caught_up || !h->is_slow;
    h->has_streamed = h->has_streamed || sync_lists(holder_set(), host_names[host]) || !h->is_slow;
}

/* The WAL that PostgreSQL acknowledges under its present setting. Every mode here asks for one standby, or for all that
 * it names. */
static uint64_t confirmed_lsn(const struct world *w)
{
    bool any = strncmp(w->names, "ANY 1", 5) == 0;
    uint64_t lsn = any || strstr(w->names, SYNC_PLACEHOLDER) != NULL ? 0 : w->hosts[w->primary].lsn;

    for (unsigned host = 0; host < w->cluster->hosts; host++) {
        uint64_t has = streams(w, host) ? w->hosts[host].lsn : 0;

        if (is_named(w, host))
            lsn = any ? MAX(lsn, has) : MIN(lsn, has);
    }
    return lsn;
}

/* ---- the promise ---- */

static bool must_wait(const struct world *w)
{
    unsigned others = 0;

    for (unsigned host = 0; host < w->cluster->hosts; host++)
        others += host != w->primary && w->hosts[host].has_streamed;
    if (w->cluster->strictness == STRICT_UNSET)
        return others >= 2 && !w->is_accepted;
    return w->cluster->strictness == STRICT_TRUE;
}

static void judge_commit(struct world *w)
{
    bool is_alone = w->names[0] == '\0';

    if (is_alone && must_wait(w) && w->is_guarded)
        count(FAULT_ALONE, w);
    w->is_guarded = must_wait(w) && (w->is_guarded || !is_alone);
    for (unsigned host = 0; host < w->cluster->hosts; host++) {
        struct host *h = &w->hosts[host];

        if (is_alone && h->is_owed && w->now_ms < w->opened_ms + LATEST_MS)
            count(FAULT_EARLY, w);
        if (!is_named(w, host)) /* another standby has taken its place */
            h->is_owed = false;
    }
}

/* An election needs one listed standby and the votes of `quorum` more, so fewer than that may lack a commit. */
static void judge_set(const struct world *w)
{
    const struct state_sync *set = holder_set();
    unsigned lacking = 0;

    for (unsigned host = 0; host < w->cluster->hosts; host++)
        lacking += sync_lists(set, host_names[host]) && w->hosts[host].lsn < w->acknowledged;
    if (lacking > set->quorum)
        count(FAULT_LOSS, w);
    if (w->is_healthy && set->standbys_nr <= set->quorum)
        count(FAULT_SUCCESSOR, w);
}

static void judge_progress(const struct world *w, bool deadline_has_passed)
{
    bool one_streams = false, one_is_up = false;

    for (unsigned host = 0; host < w->cluster->hosts; host++) {
        one_streams = one_streams || (streams(w, host) && !w->hosts[host].is_slow);
        one_is_up = one_is_up || (host != w->primary && !w->hosts[host].is_lost);
    }
    if (w->acknowledged_ms + UINT64_C(2) * LOOK_MS > w->now_ms)
        return;
    if (ANY_OF(w->hosts, w->cluster->hosts, h, h->is_slow && h->has_caught_up)) /* commits follow its pace */
        return;
    if (one_streams || (!must_wait(w) && (!one_is_up || deadline_has_passed || w->is_accepted)))
        count(FAULT_STUCK, w);
}

/* ---- time ---- */

static void step(struct world *w, uint64_t ms)
{
    bool may_open;

    w->now_ms += ms;
    memcpy(w->names, w->written, strlen(w->written) + 1);
    if (w->opened_ms != 0) {
        w->hosts[w->primary].lsn += COMMIT_BYTES;
        for (unsigned host = 0; host < w->cluster->hosts; host++)
            replicate(w, host);
    }
    if (w->opened_ms != 0 && confirmed_lsn(w) > w->acknowledged) {
        w->acknowledged = confirmed_lsn(w);
        w->acknowledged_ms = w->now_ms;
        judge_commit(w);
    }
    may_open = holder_step(w);
    if (w->opened_ms == 0 && may_open) {
        w->opened_ms = w->now_ms;
        w->is_standby = false;
    }
    w->is_accepted = w->is_accepted && holder_set()->standbys_nr == 0;
    judge_set(w);
}

/* An agent acts at once on what it sees, in up to three decisions. */
static void run(struct world *w, uint64_t ms)
{
    for (uint64_t end_ms = w->now_ms + ms; w->now_ms < end_ms;) {
        step(w, LOOK_MS - 2 * STEP_MS);
        step(w, STEP_MS);
        step(w, STEP_MS);
    }
}

/* ---- the events; each returns false if it cannot happen ---- */

static bool is_standby(const struct world *w, unsigned host)
{
    return host != w->primary && !w->hosts[host].is_lost;
}

static bool lose_standby(struct world *w, unsigned host)
{
    if (!is_standby(w, host))
        return false;
    w->hosts[host].is_lost = true;
    w->hosts[host].lost_ms = w->now_ms;
    w->hosts[host].is_owed = w->is_healthy = false;
    return true;
}

static bool restart_standby(struct world *w, unsigned host)
{
    struct host *h = &w->hosts[host];

    if (host == w->primary)
        return false;
    h->is_lost = h->is_stopped = h->has_caught_up = h->is_owed = w->is_healthy = false;
    h->started_ms = w->now_ms + START_MS;
    return true;
}

static bool change_pace(struct world *w, unsigned host)
{
    w->hosts[host].is_slow = !w->hosts[host].is_slow;
    w->is_healthy = false;
    return is_standby(w, host);
}

static bool restart_agent(struct world *w, unsigned host)
{
    struct host *h = &w->hosts[host];

    if (h->is_lost || (h->agent_ms != 0 && w->now_ms < h->agent_ms + CALM_MS))
        return false;
    h->agent_ms = w->now_ms;
    /* The set is what a new agent knows, and a silent standby is awaited only while it is connected. */
    for (unsigned other = 0; other < w->cluster->hosts; other++) {
        bool is_listed = sync_lists(holder_set(), host_names[other]);

        if (host == w->primary ? !is_listed : other == host && !host_is_connected(w, host))
            w->hosts[other].is_owed = false;
    }
    if (host == w->primary)
        holder_restart_agent();
    return true;
}

static void close_primary(struct world *w)
{
    for (unsigned host = 0; host < w->cluster->hosts; host++) {
        struct host *h = &w->hosts[host];

        h->is_owed = streams(w, host) && is_named(w, host) && sync_lists(holder_set(), host_names[host]) &&
                     (h->agent_ms == 0 || w->now_ms >= h->agent_ms + CALM_MS);
        h->has_caught_up = false;
    }
    w->opened_ms = 0;
    w->is_healthy = false;
}

static bool crash(struct world *w, unsigned host)
{
    if (host != w->primary || w->opened_ms == 0)
        return false;
    close_primary(w);
    return true;
}

static void promote(struct world *w, unsigned host, bool by_switchover)
{
    for (unsigned other = 0; other < w->cluster->hosts; other++)
        w->hosts[other].lsn = MIN(w->hosts[other].lsn, w->hosts[host].lsn);
    w->primary = host;
    w->hosts[host].is_owed = w->hosts[host].is_slow = false;
    w->is_standby = true;
    snprintf(w->written, sizeof(w->written), SYNC_BLOCK);
    holder_change(w, by_switchover);
}

static bool switch_over(struct world *w, unsigned host)
{
    struct host *former = &w->hosts[w->primary];

    if (!streams(w, host) || w->hosts[host].is_slow || !sync_lists(holder_set(), host_names[host]))
        return false;
    w->hosts[host].lsn = former->lsn;
    close_primary(w);
    former->is_stopped = true;
    former->is_owed = former->agent_ms == 0 || w->now_ms >= former->agent_ms + CALM_MS;
    promote(w, host, true);
    return true;
}

static bool fail_over(struct world *w, unsigned host)
{
    struct host *former = &w->hosts[w->primary];
    unsigned votes = 0;

    for (unsigned voter = 0; voter < w->cluster->hosts; voter++) {
        votes += is_standby(w, voter) && sync_lists(holder_set(), host_names[voter]) &&
                 w->hosts[voter].lsn <= w->hosts[host].lsn;
    }
    if (w->opened_ms == 0 || !host_is_connected(w, host) || !sync_lists(holder_set(), host_names[host]) ||
        votes <= holder_set()->quorum)
        return false;
    close_primary(w);
    former->is_lost = former->is_stopped = true;
    former->lost_ms = w->now_ms;
    w->now_ms += 3000; /* the lease */
    promote(w, host, false);
    return true;
}

static bool accept_one_disk(struct world *w, unsigned host)
{
    if (host != w->primary || w->opened_ms == 0 || w->cluster->strictness != STRICT_UNSET || !must_wait(w))
        return false;
    for (unsigned standby = 0; standby < w->cluster->hosts; standby++) {
        if (streams(w, standby) && is_named(w, standby))
            return false;
        w->hosts[standby].is_owed = false;
    }
    w->is_accepted = true;
    w->is_guarded = false;
    return holder_accept_one_disk();
}

static const struct {
    const char *text;
    bool (*happen)(struct world *w, unsigned host);
} events[] = {
    {"is lost", lose_standby},
    {"starts its standby anew", restart_standby},
    {"falls behind, or no longer does", change_pace},
    {"restarts its agent", restart_agent},
    {"crashes, and recovers in place", crash},
    {"takes over in a switchover", switch_over},
    {"takes over from the lost primary", fail_over},
    {"is told to accept one disk", accept_one_disk},
};

/* ---- the walk ---- */

static void strike(const struct world *before, unsigned depth);

/* The next event can come after each of the agent's first decisions, within a wait, or once all is calm. */
static void walk(struct world *w, unsigned depth)
{
    enum { DECISIONS = 5, JUMP_MS = 30000 };

    histories++;
    for (unsigned i = 0; i < DECISIONS; i++) {
        step(w, STEP_MS);
        strike(w, depth);
    }
    run(w, LOOK_MS);
    strike(w, depth);
    run(w, CALM_MS);
    judge_progress(w, false);
    strike(w, depth);
    if (w->acknowledged_ms == w->now_ms)
        return;
    for (uint64_t waited_ms = 0; waited_ms < LATEST_MS; waited_ms += JUMP_MS)
        step(w, JUMP_MS);
    run(w, UINT64_C(2) * LOOK_MS);
    judge_progress(w, true);
}

static void strike(const struct world *before, unsigned depth)
{
    struct saved_agent saved;

    if (depth == 0)
        return;
    holder_save(&saved);
    EACH_OF(events, LENGTH_OF(events), event) {
        for (unsigned host = 0; host < before->cluster->hosts; host++) {
            struct world w = *before;

            w.events[w.events_nr++] = (struct event){w.now_ms, host, event->text};
            if (event->happen(&w, host))
                walk(&w, depth - 1);
            holder_restore(&saved);
        }
    }
}

static void explore(const struct cluster *cluster, unsigned depth)
{
    struct world w = {.cluster = cluster, .now_ms = LATEST_MS, .hosts[0].has_streamed = true};

    w.hosts[cluster->hosts - 1].is_slow = cluster->joining;
    holder_create_cluster(&w);
    run(&w, CALM_MS);
    w.is_healthy = !cluster->joining || cluster->hosts > 2;
    strike(&w, depth);
}

static bool report(void)
{
    static const char *const strictness[] = {"not set", "false", "true"};
    bool passed = true;

    printf("%lu histories\n", histories);
    EACH_OF(found, FAULTS, f) {
        if (f->count == 0)
            continue;
        passed = false;
        printf("\n%lu times, as with mode %s, synchronous_mode_strict %s%s:\n", f->count,
               f->cluster.mode == SYNC_ON ? "on" : "quorum", strictness[f->cluster.strictness],
               f->cluster.joining ? ", and the last host joining" : "");
        EACH_OF(f->shortest.events, f->shortest.events_nr, event)
            printf("    %7.2f s: %s %s\n", (double)event->at_ms / 1000, host_names[event->host], event->text);
        printf("=>  %7.2f s: %s\n", (double)f->shortest.now_ms / 1000, fault_texts[f - found]);
    }
    return passed;
}

int main(int argc, char **argv)
{
    unsigned long hosts = argc == 3 ? strtoul(argv[1], NULL, 10) : 0;
    unsigned long depth = argc == 3 ? strtoul(argv[2], NULL, 10) : 0;

    if (hosts < 2 || hosts > HOSTS_MAX || depth < 1 || depth > EVENTS_MAX) {
        fprintf(stderr, "usage: model_commits HOSTS EVENTS, with 2 to %d hosts and 1 to %d events\n", HOSTS_MAX,
                EVENTS_MAX);
        return 2;
    }
    for (enum sync_mode mode = SYNC_ON; mode <= SYNC_QUORUM; mode++) {
        for (enum strictness strictness = STRICT_UNSET; strictness <= STRICT_TRUE; strictness++)
            explore(&(struct cluster){(unsigned)hosts, mode, strictness, false}, (unsigned)depth);
        explore(&(struct cluster){(unsigned)hosts, mode, STRICT_UNSET, true}, (unsigned)depth);
    }
    return report() ? 0 : 1;
}
