/* Compares an election with the promise. The judges read only the world, and call nothing of the product but the ballot
 * and the records that they judge. */

#include "election_model.h"

#include <stdio.h>
#include <string.h>
#include <sys/param.h>

static const char *const fault_texts[FAULTS] = {
    [FAULT_LOSS] = "can be elected, and lacks more than the promise allows",
    [FAULT_BARRED] = "has all WAL, and is barred as lagging",
    [FAULT_NOBODY] = "can lead, but nobody is elected",
    [FAULT_ESTIMATE] = "is judged by the fallback, although every promotion could be recorded",
    [FAULT_RECORD] = "is the holder, and the records name a position that no primary has had",
    [FAULT_UNRECORDED] = "is open, and never records its timeline",
};

static unsigned long elections;
static struct found {
    unsigned long count;
    unsigned hosts;
    struct world shortest;
} found[FAULTS];

static void count(enum fault fault, const struct world *w, unsigned hosts)
{
    struct found *f = &found[fault];

    if (hosts == 0)
        return;
    if (f->count++ == 0 || w->events_nr < f->shortest.events_nr) {
        f->shortest = *w;
        f->hosts = hosts;
    }
}

/* ---- the true WAL ---- */

/* How far the WAL up to `p` runs on this timeline; 0 if it never does. */
static uint64_t end_on(const struct world *w, struct position p, uint32_t timeline)
{
    while (p.timeline > timeline)
        p = w->branches[p.timeline];
    return p.timeline == timeline ? p.lsn : 0;
}

/* Adds up, timeline by timeline, the bytes up to `wal` that the host does not have. */
static uint64_t lacking(const struct world *w, unsigned host, struct position wal)
{
    uint64_t bytes = 0;

    for (; wal.timeline != 0; wal = w->branches[wal.timeline]) {
        uint64_t has = MAX(end_on(w, w->at[host], wal.timeline), w->branches[wal.timeline].lsn);

        bytes += wal.lsn - MIN(has, wal.lsn);
    }
    return bytes;
}

/* ---- the promise ---- */

/* A synchronous mode loses no acknowledged commit, and the others at most the limit. An operator accepts the loss of a
 * promotion that has taken place. Until then, the WAL of the chosen member is protected too. */
static bool may_be_elected(const struct world *w, unsigned host)
{
    bool waits = w->scope->mode == MODE_ON || w->scope->mode == MODE_QUORUM;
    uint64_t allowed = waits ? 0 : LIMIT;

    if (!waits && w->wanted.timeline != 0 && lacking(w, host, w->wanted) > LIMIT)
        return false;
    for (unsigned i = 0; i < w->promoted_nr; i++) {
        const struct promoted *promoted = &w->promoted[i];

        if (promoted->chosen && lacking(w, host, w->branches[promoted->at.timeline]) <= allowed)
            return true;
    }
    return lacking(w, host, w->acknowledged) <= allowed;
}

/* Nobody can know that a server which was promoted has served no client, so its WAL counts too. */
static bool has_all_wal(const struct world *w, unsigned host)
{
    for (unsigned i = 0; i < w->promoted_nr; i++) {
        if (lacking(w, host, w->promoted[i].at) != 0)
            return false;
    }
    return lacking(w, host, w->served) == 0 && lacking(w, host, w->wanted) == 0;
}

/* exceptions.md lists the cases in which the cluster waits for its operator with all hosts up. */
static bool may_wait(const struct world *w)
{
    return w->wanted.timeline != 0 || w->unsure || w->half_recorded;
}

/* Nobody records where a standby cluster's source has forked, so nothing may prove that a member has the chosen WAL. */
static bool may_be_barred(const struct world *w)
{
    return w->unsure || (w->scope->start == START_STANDBY && w->wanted.timeline != 0);
}

/* A synchronous mode promises a successor when only the primary is lost, however much WAL that has not sent. */
static bool must_find_one(const struct world *w, unsigned up)
{
    unsigned all = (1U << w->scope->hosts) - 1, holder = 1U << w->holder;
    bool waits = w->scope->mode == MODE_ON || w->scope->mode == MODE_QUORUM;

    if (up == all)
        return !may_wait(w);
    return waits && w->just_served && up == (all & ~holder) && w->set != holder;
}

/* ---- an election ---- */

struct verdict {
    unsigned hosts[FAULT_NOBODY + 1]; /* that each fault concerns */
};

static struct verdict verdict_of(const struct world *w, unsigned up, const struct ballot *ballot)
{
    struct verdict verdict = {0};

    for (unsigned host = 0; host < w->scope->hosts; host++) {
        unsigned bit = 1U << host;

        if (((ballot->eligible | ballot->eligible_without_history) & bit) != 0 && !may_be_elected(w, host))
            verdict.hosts[FAULT_LOSS] |= bit;
        if ((ballot->lagging & bit) != 0 && !may_be_barred(w) && has_all_wal(w, host))
            verdict.hosts[FAULT_BARRED] |= bit;
    }
    if (ballot->eligible == 0 && must_find_one(w, up))
        verdict.hosts[FAULT_NOBODY] = up;
    return verdict;
}

/* The older rule has faults, which do not count: it only writes the state that the present one must cope with. */
static unsigned winners_by_older_rule(const struct world *w, unsigned up)
{
    struct ballot ballot = cluster_ballot(w, up, true);

    return ballot.eligible & ~verdict_of(w, up, &ballot).hosts[FAULT_LOSS];
}

static unsigned judge_among(const struct world *w, unsigned up)
{
    struct ballot ballot;
    struct verdict verdict;

    elections++;
    if (w->is_older)
        return winners_by_older_rule(w, up);
    ballot = cluster_ballot(w, up, false);
    verdict = verdict_of(w, up, &ballot);
    for (enum fault fault = 0; fault <= FAULT_NOBODY; fault++)
        count(fault, w, verdict.hosts[fault]);
    if (w->scope->start == START_NEW)
        count(FAULT_ESTIMATE, w, ballot.estimated);
    return ballot.eligible;
}

/* The invariant of lag.h. */
static void judge_records(const struct world *w)
{
    struct position recorded = cluster_recorded_position(w);

    if (recorded.timeline == 0 || recorded.lsn > w->ends[recorded.timeline])
        count(FAULT_RECORD, w, 1U << w->holder);
}

void judge_all_recorded(const struct world *w)
{
    if (cluster_recorded_timeline() != w->at[w->holder].timeline)
        count(FAULT_UNRECORDED, w, 1U << w->holder);
}

unsigned judge_election(const struct world *w)
{
    unsigned all = (1U << w->scope->hosts) - 1, winners = judge_among(w, all);

    if (w->scope->start == START_NEW)
        judge_records(w);
    /* Votes and published origins depend on who is up. A member that is alone has the fewest of both. */
    for (unsigned up = 1; up < all; up++) {
        if (w->scope->mode != MODE_ASYNC || (up & (up - 1)) == 0)
            winners |= judge_among(w, up);
    }
    return winners;
}

/* ---- the result ---- */

static void print_fault(enum fault fault)
{
    const struct found *f = &found[fault];

    putchar('\n');
    for (unsigned i = 0; i < f->shortest.events_nr; i++)
        printf("    %s %s\n", host_names[f->shortest.events[i].host], f->shortest.events[i].text);
    printf("=> %s %s\n", host_names[__builtin_ctz(f->hosts)], fault_texts[fault]);
}

bool judge_report(const struct scope *scope)
{
    bool passed = true;

    printf("%s: %lu elections; %lu lose too much, %lu bar a member that has all WAL, %lu find nobody\n", scope->name,
           elections, found[FAULT_LOSS].count, found[FAULT_BARRED].count, found[FAULT_NOBODY].count);
    for (enum fault fault = 0; fault < FAULTS; fault++) {
        if (found[fault].count == 0)
            continue;
        passed = false;
        printf("\n%lu such elections:", found[fault].count);
        print_fault(fault);
    }
    return passed;
}
