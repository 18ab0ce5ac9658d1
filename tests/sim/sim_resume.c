#include "sim_resume.h"

#include "sim.h"
#include "sim_check.h"
#include "sim_pg_private.h"
#include "sim_run.h"

#include "pgquorum/agent/policy/fitness.h"
#include "pgquorum/agent/policy/view.h"
#include "pgquorum/base/array.h"

#include <inttypes.h>

enum {
    SETTLE_MS = 12000,  /* for the synchronous set to follow a new tag or delay */
    RESUME_MS = 20000,  /* a paused standby gives the others 15 seconds */
    REPAIR_MS = 300000, /* docs/reference/repairs.md: missing WAL is confirmed, turns are taken, and one copy is made */
    BURST_BYTES = 3 * SIM_PG_SEGMENT,
    SLOW_LINK = 100000, /* bytes a second */
};

static bool is_standby(const struct sim_node *n, const struct sim_node *primary)
{
    return n != primary && !n->config.witness;
}

static bool needs_standby(const struct sim_node *primary)
{
    static struct ha_view view;

    agent_view(primary->agent, &view);
    return view.sync.needs_standby && view.sync.active;
}

static unsigned count_standbys(const struct sim_node *primary)
{
    unsigned n = 0;

    EACH_OF(primary->sim->nodes, primary->sim->nodes_nr, other) {
        n += is_standby(other, primary);
    }
    return n;
}

/* Until a commit is acknowledged that begins now, or later. */
static bool commits_resume(struct sim *s, uint64_t bound_ms, const char *after)
{
    uint64_t end_ms = s->world.now_ms + bound_ms, epoch = sim_check_epoch(s);
    const struct sim_node *primary = sim_primary(s);
    uint64_t lsn = primary != NULL ? sim_pg_end(&primary->pg) : UINT64_MAX;
    char words[400];

    while (s->clients.acked_epoch <= epoch && s->clients.acked.lsn <= lsn) {
        if (sim_step(s, end_ms))
            continue;
        sim_describe(s, words, sizeof(words));
        sim_fail(s, "L60: no commit %" PRIu64 " ms after %s: %s", bound_ms, after, words);
        return false;
    }
    s->stats.situations[SIM_COMMITS_RESUMED]++;
    return true;
}

static void outrun(struct sim *s, struct sim_node *primary, uint64_t recovery_ms)
{
    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        n->pg.link_rate = SLOW_LINK * (1 + sim_draw(s, SIM_STREAM_FAULT, 3));
        n->pg.facts.reinits = n->pg.reinits = (struct reinit_record){0}; /* the faults may have spent them */
    }
    sim_note(s, primary, "STORY a load outruns all standbys");
    if (!sim_pg_burst(&primary->pg, BURST_BYTES))
        return;
    sim_run(s, 2000);
    primary->pg.data.removed_lsn = primary->pg.burst.to_lsn;
    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        n->pg.link_rate = 0;
        (void)sim_pg_fault(&n->pg, SIM_PG_RECEIVER_DIES, 0);
    }
    (void)commits_resume(s, recovery_ms + REPAIR_MS, "a load has outrun all standbys");
}

static void hinder(struct sim_node *n, enum resume_story story)
{
    n->pg.replay_paused = story == RESUME_PAUSED;
    n->pg.replay_delayed = story == RESUME_DELAYED;
    if (story == RESUME_AHEAD)
        n->config.tags.nofailover = true;
}

static bool can_follow(const struct sim_node *n, const struct sim_node *primary)
{
    return n->up && is_standby(n, primary) && sim_wal_has(&n->sim->wals, primary->pg.data.wal, n->pg.data.wal);
}

/* The winner takes no WAL from an unfit survivor (S372), so that one needs a repair. */
static bool is_fit_survivor(const struct sim_node *n, const struct sim_node *primary)
{
    return n->up && is_standby(n, primary) && member_unfitness(agent_self(n->agent)) == 0;
}

static void lose_primary_ahead(struct sim *s, struct sim_node *primary, struct sim_node *winner, uint64_t recovery_ms)
{
    uint64_t backlog_ms;

    winner->pg.link_rate = SLOW_LINK;
    if (!sim_pg_burst(&primary->pg, SIM_PG_SEGMENT / 4))
        return;
    sim_run(s, 1500);
    winner->pg.link_rate = 0;
    backlog_ms = sim_pg_backlog_ms(&winner->pg, &primary->pg);
    sim_power_off(primary);
    if (!sim_until(s, recovery_ms + backlog_ms, sim_writable))
        sim_fail(s, "L60: no primary follows %s, beside survivors that are ahead", primary->name);
    else if (!ANY_OF(s->nodes, s->nodes_nr, n, is_fit_survivor(n, sim_primary(s))))
        (void)commits_resume(s, recovery_ms + REPAIR_MS, "the promotion beside unfit survivors");
    else if (!ANY_OF(s->nodes, s->nodes_nr, n, can_follow(n, sim_primary(s))))
        sim_fail(s, "L60: commits on %s wait for a rewind, since all survivors were ahead of it", winner->name);
    else
        (void)commits_resume(s, recovery_ms, "the promotion beside survivors that were ahead");
}

/* The election may need the votes of the hindered standbys. Those with the tag give none, so they must have left the
 * synchronous set, which they do unless commits wait for more than one standby. */
static void lose_primary(struct sim *s, struct sim_node *primary, enum resume_story story, uint64_t recovery_ms)
{
    struct sim_node *winner = sim_candidate(s);

    if (winner == NULL || winner->config.tags.nofailover || !sim_check_majority_without(primary))
        return;
    sim_note(s, winner, "STORY all other standbys are hindered, and the primary is lost");
    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (is_standby(n, primary) && n != winner)
            hinder(n, story);
    }
    sim_run(s, SETTLE_MS);
    if (sim_primary(s) != primary || sim_check_set(s)->standbys_nr == 0)
        return;
    if (story == RESUME_AHEAD) {
        lose_primary_ahead(s, primary, winner, recovery_ms);
        return;
    }
    sim_power_off(primary);
    (void)commits_resume(s, recovery_ms + RESUME_MS, "the loss of the primary beside standbys whose replay is held");
}

static void end_story(struct sim *s)
{
    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        n->pg.replay_paused = n->pg.replay_delayed = false;
        n->pg.link_rate = 0;
        n->config.tags.nofailover = n->config.witness || (s->setup.nofailover >> n->index & 1) != 0;
        if (!n->up)
            sim_power_on(n);
    }
}

/* The owner's own choices can make commits wait: more than one confirmation, a second site, strict mode beside delayed
 * standbys. Packet loss can cost the primary its lease at any moment. Without the safe defaults, no member counts. */
static bool is_promised(const struct sim *s, const struct sim_node *primary, enum resume_story story)
{
    const struct dynconf *dynconf = agent_dynconf(primary->agent);

    if (!needs_standby(primary) || count_standbys(primary) < 2 || s->setup.loss_permille != 0)
        return false;
    return dcs_state(primary->dcs)->safe_defaults && dynconf->sync_node_count == 1 &&
           s->setup.site_mode == SITES_LABELS && !(story == RESUME_DELAYED && dynconf->sync_strict);
}

bool sim_resume_check(struct sim *s, uint64_t recovery_ms)
{
    enum resume_story story = (enum resume_story)s->setup.resume_story;
    struct sim_node *primary = sim_primary(s);

    if (story == RESUME_NO_STORY || !is_promised(s, primary, story))
        return false;
    if (story == RESUME_OUTRUN)
        outrun(s, primary, recovery_ms);
    else
        lose_primary(s, primary, story, recovery_ms);
    end_story(s);
    return true;
}
