#include "sim_run.h"

#include "sim_advice.h"
#include "sim_check.h"
#include "sim_command.h"
#include "sim_forecast.h"
#include "sim_members.h"
#include "sim_resume.h"
#include "sim_sites.h"
#include "sim_stuck.h"

#include "pgquorum/raft/sites.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    START_MS = 30000,
    STUCK_S = 300,     /* real time: far more than any run needs, so that one that spins ends */
    PROMOTION_MS = 3000, /* bound of start, promotion or hand-over in the model, redialling included */
    BACKLOG_MS = 20, /* a standby that is further behind has yet to receive a burst of WAL */
    OPERATOR_MS = 10000,
    RESUME_MS = 30000,
    ADMISSION_MS = 15000, /* of a node with an empty Raft directory, which asks again every five seconds */
    REJOIN_MS = 90000, /* L2: also clones after a few failed attempts */
    CONCLUDE_MS = 900000, /* a step that waits for a member gives up after five minutes */
    SETTLED_MS = 70000, /* a primary that has crashed again and again is watched for a minute */
};

static bool broken(const struct sim *s, unsigned index)
{
    return s->setup.end != SIM_END_HEAL && (s->setup.end_mask >> index & 1) != 0;
}

/* T_rec of the safety plan: lease, elections, decisions, promotion. Clocks run 1 % apart, a voter that
 * has just started waits for a lease, and what was paused is resumed first. */
uint64_t sim_recovery_bound_ms(const struct sim *s)
{
    const struct sim_setup *setup = &s->setup;
    uint64_t ttl_ms = 0, rtt_ms = 2 * (setup->latency_ms + setup->site_ms + setup->jitter_ms), loop_ms = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct dynconf *dynconf = s->nodes[i].agent_up ? agent_dynconf(s->nodes[i].agent) : NULL;
        const struct state *state = s->nodes[i].agent_up ? dcs_state(s->nodes[i].dcs) : NULL;

        if (dynconf == NULL)
            continue;
        ttl_ms = dynconf->ttl_ms > ttl_ms ? dynconf->ttl_ms : ttl_ms;
        ttl_ms = state->lock.ttl_ms > ttl_ms ? state->lock.ttl_ms : ttl_ms;
        loop_ms = dynconf->loop_wait_ms > loop_ms ? dynconf->loop_wait_ms : loop_ms;
    }
    return 2 * (ttl_ms + ttl_ms / 32) + 2 * 2 * setup->election_ms * 2 + 2 * loop_ms + 30 * rtt_ms +
           40 * setup->disk_ms + PROMOTION_MS + 2000;
}

static bool core_writable(struct sim *s)
{
    struct sim_node *primary = sim_primary(s);

    return primary != NULL && !broken(s, primary->index);
}

static bool core_healthy(struct sim *s)
{
    struct sim_node *primary = sim_primary(s);

    if (primary == NULL || broken(s, primary->index))
        return false;
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (!broken(s, i) && !sim_follows(&s->nodes[i], primary))
            return false;
    }
    return true;
}

static bool resumed(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (s->nodes[i].agent_up && agent_removed(s->nodes[i].agent))
            continue; /* it hears of nothing any more */
        if (!s->nodes[i].agent_up || agent_dynconf(s->nodes[i].agent)->pause ||
            dcs_state(s->nodes[i].dcs)->lock.unenforced)
            return false;
    }
    return true;
}

/* What the newest state among those who are left says. */
static const struct state *core_state(const struct sim *s)
{
    const struct state *newest = NULL;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct state *state = broken(s, i) || !s->nodes[i].agent_up ? NULL : dcs_state(s->nodes[i].dcs);

        if (state != NULL && (newest == NULL || state->index > newest->index))
            newest = state;
    }
    return newest;
}

/* Is there anything to wait for? Not when all that is left must not lead, or may lack what was acknowledged in
 * synchronous mode: one of the listed nodes must be there, and as many more as the record asks for. */
static bool may_lead(const struct sim *s, unsigned without)
{
    const struct state *state = core_state(s);
    unsigned left = 0, listed = 0;

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const char *name = s->nodes[i].name;

        if ((without >> i & 1) != 0 || s->nodes[i].config.tags.nofailover)
            continue;
        if (state != NULL && s->setup.site_mode == SITES_STANDBY && !state_sync_has(state, name) &&
            sites_differ(site_of(state, name), sites_home(state)))
            continue;
        left++;
        if (state == NULL || !state->sync.active || strcmp(state->sync.primary, name) == 0)
            return true;
        listed += state_sync_has(state, name);
    }
    return left > 0 && listed > state->sync.quorum;
}

/* It has the vote that the setup gives it, or as a primary that nobody could follow, cannot give one up. */
static bool has_place(struct sim *s, const struct sim_node *n)
{
    if (n == sim_primary(s) && sim_must_hand_over(s) && !may_lead(s, 1u << n->index))
        return true;
    return sim_check_member(n) &&
           sim_check_votes(n) == (sim_setup_votes(&s->setup, n->index) && !sim_vote_withheld(n)) &&
           (n->leaving_ms == 0 || sim_must_hand_over(s));
}

/* Everybody has its place and knows that it follows the primary: from here on a minority may go. */
static bool whole(struct sim *s)
{
    if (!sim_healthy(s))
        return false;
    for (const struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (!has_place(s, n) || dcs_state(n->dcs)->index < sim_check_index(s))
            return false;
        if (n->config.witness)
            continue;
        if (n->pg.facts.maybe_short) /* an election would wait for boot_timeout (S63) */
            return false;
        if (sim_pg_backlog_ms(&n->pg, &sim_primary(s)->pg) > BACKLOG_MS)
            return false;
        if (!state_failsafe_allows(dcs_state(n->dcs), dcs_identity(n->dcs)->id) ||
            n->pg.facts.timeline != sim_wal_timeline(&s->wals, sim_pg_pos(&sim_primary(s)->pg)))
            return false;
    }
    return true;
}

/* What stays broken, and the property by which the others must go on. */
static const struct {
    const char *property;
    struct sim_item item;
} ends[SIM_END_NR] = {
    [SIM_END_HEAL] = {"L1", {.fault = SIM_FAULT_HEAL}},
    [SIM_END_LOSE] = {"L3", {.fault = SIM_FAULT_POWER}},
    [SIM_END_CORE] = {"L4", {.fault = SIM_FAULT_ISOLATE}},
    [SIM_END_ONE_WAY] = {"L8", {.fault = SIM_FAULT_DEAF}},
    [SIM_END_NO_START] = {"L6", {.fault = SIM_FAULT_POSTGRES, .number = SIM_PG_WAL_FULL, .ms = UINT32_MAX}},
};

static void break_for_ever(struct sim *s)
{
    struct sim_item item = ends[s->setup.end].item;

    for (item.target = 0; item.target < s->nodes_nr; item.target++) {
        if (!broken(s, item.target))
            continue;
        sim_fault_apply(s, &item);
        if (s->setup.end == SIM_END_NO_START)
            sim_kill_postgres(&s->nodes[item.target]);
    }
}

void sim_describe(struct sim *s, char *ret, size_t len)
{
    size_t at = 0;

    ret[0] = 0;
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct sim_node *n = &s->nodes[i];
        char pg[512];

        sim_pg_describe(&n->pg, pg, sizeof(pg));
        sim_note(s, n, "END %s%s; %s; %s", sim_check_votes(n) ? "voter" : sim_check_member(n) ? "no vote" : "no member",
                 n->leaving_ms != 0 ? ", may be leaving" : "", n->agent_up ? dcs_membership(n->dcs) : "no agent", pg);
    }
    for (unsigned i = 0; i < s->nodes_nr && at < len; i++) {
        const struct sim_node *n = &s->nodes[i];

        at += (size_t)snprintf(ret + at, len - at, "%s%s: %.60s", i == 0 ? "" : "; ", n->name,
                               n->agent_up ? agent_reason(n->agent) : "away");
    }
}

/* A member that knows of a pause, NULL none. */
static struct sim_node *find_paused(struct sim *s)
{
    for (struct sim_node *n = s->nodes; n < s->nodes + s->nodes_nr; n++) {
        if (n->agent_up && !agent_removed(n->agent) && agent_dynconf(n->agent)->pause)
            return n;
    }
    return NULL;
}

/* Operators end the pause: a cluster that is paused does not heal by itself, that is what pause is. False: nor
 * does it by them, as the holder has lost its Raft directory and all others are tagged nofailover. */
static bool resume(struct sim *s)
{
    uint64_t end_ms = s->world.now_ms + RESUME_MS;
    char words[400];
    bool can = true;

    while (s->failure[0] == 0 && s->world.now_ms < end_ms && !resumed(s)) {
        struct sim_node *paused = find_paused(s);

        if (paused != NULL)
            sim_configure(paused, "{\"pause\": null}");
        can = sim_until(s, 1000, resumed) || sim_unfence(s);
        /* The mark of a holder that was stopped in pause stays until the next election, which may need an operator. */
        if (paused == NULL && s->failure[0] == 0 && !resumed(s))
            sim_follow_advice(s);
    }
    if (s->failure[0] == 0 && can && !resumed(s)) {
        sim_describe(s, words, sizeof(words));
        sim_fail(s, "L1: the pause could not be ended %d ms after all faults had ended: %s", RESUME_MS, words);
    }
    return can;
}

static void do_chores(struct sim *s)
{
    for (unsigned i = 0; s->failure[0] == 0 && i < s->nodes_nr; i++)
        sim_copy_anew(&s->nodes[i]);
    sim_follow_advice(s);
    sim_mind_members(s);
    if (sim_must_hand_over(s))
        (void)sim_switchover(s, "");
}

/* A standby whose WAL was removed upstream waits for an operator, who has it cloned anew. False: not done in time. */
static bool with_operator(struct sim *s, uint64_t limit_ms, bool (*done)(struct sim *s))
{
    for (uint64_t waited_ms = 0; waited_ms < limit_ms; waited_ms += OPERATOR_MS) {
        if (sim_until(s, OPERATOR_MS, done))
            return true;
        do_chores(s);
    }
    return false;
}

/* L16, L17: the operator's commands bring every procedure to an end. False: they have not, or see resume(). */
static bool conclude(struct sim *s)
{
    uint64_t end_ms = s->world.now_ms + CONCLUDE_MS;
    char words[400];

    while (s->procedures_version != 0 && s->failure[0] == 0 && !sim_commands_conclude(s)) {
        if (s->world.now_ms >= end_ms) {
            sim_describe(s, words, sizeof(words));
            sim_fail(s, "L16: a procedure has not ended %d ms after all faults had ended: %s", CONCLUDE_MS, words);
        }
        sim_run(s, OPERATOR_MS);
        if (!resume(s))
            return false;
        do_chores(s);
    }
    return s->failure[0] == 0;
}

/* Nothing is left to be carried out: no order, and no primary that hands over as soon as somebody can take it
 * (its guard has died, PostgreSQL has crashed again and again), nor is anybody just taking over from it. */
static bool settled(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        const struct sim_node *n = &s->nodes[i];

        if (n->agent_up && (n->guard.dead || dcs_state(n->dcs)->request.id != 0))
            return false;
        if (n->agent_up && agent_is_leader(n->agent) && agent_reason_code(n->agent) != REASON_leader &&
            agent_reason_code(n->agent) != REASON_standby_leader)
            return false;
    }
    return core_healthy(s);
}

static bool any_outside(const struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (!sim_check_member(&s->nodes[i]))
            return true;
    }
    return false;
}

static bool writable_or_advised(struct sim *s)
{
    return sim_writable(s) || sim_adviser(s) != NULL;
}

/* With no operator's help but the end of a pause. False: it has not, or those who are left without these nodes (bits) must not. */
static bool recovers(struct sim *s, const char *property, uint64_t bound_ms, unsigned without, bool (*done)(struct sim *s))
{
    uint64_t begin_ms = s->world.now_ms;
    bool had_successor = s->setup.end == SIM_END_NO_START && may_lead(s, without); /* L19: its start empties the set */
    bool recovered = sim_until(s, bound_ms, done);
    char words[400];

    /* A pause that was in a minority's log when the faults ended is committed when there is a majority again. */
    if (!recovered && without == 0 && find_paused(s) != NULL) {
        if (!resume(s))
            return false;
        begin_ms = s->world.now_ms;
        recovered = sim_until(s, bound_ms, done);
    }
    if (recovered) {
        sim_stats_recovery(&s->stats, s->world.now_ms - begin_ms);
        return true;
    }
    if (without == 0 || may_lead(s, without) || had_successor) {
        sim_describe(s, words, sizeof(words));
        sim_fail(s, "%s: no writable primary %" PRIu64 " ms after all faults had ended: %s", property, bound_ms, words);
    }
    return false;
}

/* Two retransmissions stall a link for longer than a lease below a second, which is then rightly revoked. */
static void end_packet_loss(struct sim *s)
{
    for (unsigned i = 0; i < s->nodes_nr; i++) {
        for (unsigned k = 0; k < s->nodes_nr; k++)
            s->world.links[i][k].loss_permille = 0;
    }
}

/* L60, where the cluster is whole. It is so again afterwards. */
static void check_resume(struct sim *s, uint64_t bound_ms)
{
    char words[400];

    if (s->setup.resume_story == RESUME_NO_STORY || !sim_until(s, SETTLED_MS, settled) || !whole(s) ||
        !sim_resume_check(s, bound_ms) || s->failure[0] != 0 || with_operator(s, REJOIN_MS, whole))
        return;
    sim_describe(s, words, sizeof(words));
    sim_fail(s, "L2: not everybody has its place %d ms after commits had resumed: %s", REJOIN_MS, words);
}

/* L1, L3, L4, L6, L8: what is left serves within T_rec; L2, L7: everybody streams, also whose disk was full;
 * L4, L5: and it stays calm. */
static void check_liveness(struct sim *s)
{
    uint64_t bound_ms = sim_recovery_bound_ms(s), promotions;
    char words[400];

    sim_agenda_begin(s, NULL, 0); /* what the plan still had is void */
    sim_agenda_heal(s);
    s->setup.pace = (struct sim_pace){0};
    sim_run(s, 3000); /* orders that are on their way take effect now, if there is a majority */
    if (!resume(s) || !conclude(s))
        return;
    bound_ms = sim_recovery_bound_ms(s) > bound_ms ? sim_recovery_bound_ms(s) : bound_ms;
    if (!recovers(s, "L1", bound_ms + (any_outside(s) ? ADMISSION_MS : 0), 0, writable_or_advised))
        return;
    if (!with_operator(s, REJOIN_MS, whole)) {
        sim_describe(s, words, sizeof(words));
        sim_fail(s, "L2: not everybody has its place %d ms after all faults had ended: %s", REJOIN_MS, words);
        return;
    }
    if (!sim_must_hand_over(s))
        check_resume(s, bound_ms);
    if (s->failure[0] != 0)
        return;
    if (sim_must_hand_over(s)) /* it keeps a vote, so the setup's minority may be none */
        s->setup.end = SIM_END_HEAL;
    break_for_ever(s);
    if (s->setup.end != SIM_END_HEAL && !recovers(s, ends[s->setup.end].property, bound_ms, s->setup.end_mask, core_writable))
        return;
    if (!with_operator(s, REJOIN_MS, core_healthy)) { /* L2 */
        sim_describe(s, words, sizeof(words));
        sim_fail(s, "L2: not everybody streams %d ms after the primary was there: %s", REJOIN_MS, words);
        return;
    }
    if (core_state(s)->lock.ttl_ms < 1000)
        end_packet_loss(s);
    sim_until(s, SETTLED_MS, settled);
    promotions = s->promotions;
    s->consumer.calm_ms = s->setup.end == SIM_END_HEAL && s->setup.loss_permille == 0 ? s->world.now_ms : 0;
    sim_run(s, 20000);
    s->consumer.calm_ms = 0;
    if (s->failure[0] == 0 && s->promotions > promotions + (s->setup.end == SIM_END_HEAL ? 0 : 1))
        sim_fail(s, "L5: %" PRIu64 " promotions in a calm cluster", s->promotions - promotions);
    /* A standby may just be restarting, to take the copy of a logical slot over. */
    if (!sim_until(s, PROMOTION_MS, core_healthy) && s->failure[0] == 0)
        sim_fail(s, "L2: the cluster was well and is not any more, without any fault");
}

/* Who tells something else of somebody than what is so; words "": nobody does. */
static void find_untrue(struct sim *s, char *words, size_t len)
{
    const struct sim_node *primary = sim_primary(s);
    struct agent_member members[MEMBERS_MAX];

    words[0] = 0;
    if (!core_healthy(s)) {
        snprintf(words, len, "the cluster is not well any more");
        return;
    }

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        unsigned n = broken(s, i) ? 0 : agent_members(s->nodes[i].agent, members, MEMBERS_MAX);

        for (unsigned k = 0; k < n; k++) {
            const struct agent_member *m = &members[k];
            const struct sim_node *of = sim_node_named(s, m->name);
            bool leads = of == primary;

            if (m->leader != leads || (!broken(s, of->index) && !of->config.witness &&
                                       m->state != (leads ? API_RUNNING : API_STREAMING)))
                snprintf(words, len, "%.40s is the primary, and %.40s tells of %.40s as %.20s, %.20s", primary->name, s->nodes[i].name,
                         m->name, api_role_text(m->role), api_state_text(m->state));
        }
    }
}

static bool all_true(struct sim *s)
{
    char words[256];

    find_untrue(s, words, sizeof(words));
    return words[0] == 0;
}

/* S22: whoever is asked tells of the same primary, and sees everybody who is left stream from it, once the others have
 * heard of a restart that has just ended. */
static void check_told(struct sim *s)
{
    char words[256];

    if (sim_until(s, PROMOTION_MS, all_true) || s->failure[0] != 0)
        return;
    find_untrue(s, words, sizeof(words));
    sim_fail(s, "S22: %s", words);
}

/* The newest entry has reached everybody who is left, also one that only who is not left has applied: the others
 * have it, and learn from another leader that it counts. */
static bool applied_alike(struct sim *s)
{
    uint64_t index = sim_check_index(s);

    for (unsigned i = 0; i < s->nodes_nr; i++) {
        if (!broken(s, i) && s->nodes[i].agent_up && dcs_state(s->nodes[i].dcs)->index != index)
            return false;
    }
    return true;
}

/* L10. Last, because it leaves the cluster damaged. */
static void check_stuck(struct sim *s)
{
    unsigned dispensable = 0;

    if (s->failure[0] != 0 || s->setup.end != SIM_END_HEAL || !whole(s) || !settled(s))
        return;
    for (unsigned i = 0; i < s->nodes_nr; i++)
        dispensable |= (unsigned)may_lead(s, 1u << i | 1u << sim_primary(s)->index) << i;
    sim_stuck_check(s, sim_recovery_bound_ms(s), dispensable);
}

/* L11. Only where all running agents hear each other, since a forecast is made from what a node hears. If nobody has
 * taken over, the operator follows the advice (L29, S152). */
static void check_forecast(struct sim *s)
{
    bool connected = s->setup.end != SIM_END_CORE && s->setup.end != SIM_END_ONE_WAY && s->setup.loss_permille == 0;
    uint64_t recovery_ms = sim_recovery_bound_ms(s), epoch;

    if (s->failure[0] != 0 || !connected || !settled(s))
        return;
    epoch = sim_check_epoch(s);
    sim_forecast_check(s, recovery_ms);
    if (sim_check_epoch(s) == epoch)
        sim_advice_check(s, &(struct sim_outage){0}, recovery_ms);
}

void sim_run_plan(const struct sim_plan *plan, bool trace, struct sim_outcome *ret)
{
    struct sim *s = malloc(sizeof(*s));

    assert(s != NULL);
    sim_open(s, &plan->setup);
    s->trace = trace;
    if (!sim_until(s, START_MS, sim_complete))
        sim_fail(s, "L1: the cluster was not formed within %d ms", START_MS);
    if (s->failure[0] == 0) {
        for (unsigned i = 0; i < s->nodes_nr && !s->setup.grown; i++)
            sim_tell_addresses(&s->nodes[i]); /* the first list had the voters only */
        sim_agenda_begin(s, plan->items, plan->items_nr);
    }
    for (unsigned second = 1; second <= plan->setup.safety_s && s->failure[0] == 0; second++) {
        sim_run(s, 1000);
        if (second % (OPERATOR_MS / 1000) == 0)
            sim_mind_members(s);
    }
    (void)sim_until(s, UINT32_MAX, sim_lost_host_judged); /* it has a bound of its own */
    /* L5: nothing fails over by itself. */
    if (s->failure[0] == 0 && s->promotions > s->faults + s->stats.orders + 1)
        sim_fail(s, "L5: %" PRIu64 " promotions after %" PRIu64 " faults and orders", s->promotions,
                 s->faults + s->stats.orders);
    if (s->failure[0] == 0)
        check_liveness(s);
    sim_until(s, sim_recovery_bound_ms(s), applied_alike); /* something may have been committed a moment ago */
    if (s->failure[0] == 0)
        sim_check_audit(s);
    if (s->failure[0] == 0 && core_healthy(s)) {
        check_told(s);
        sim_slots_audit(s);
    }
    if (s->failure[0] == 0 && sim_primary(s) != NULL)
        sim_clients_audit(s);
    if (s->failure[0] == 0)
        sim_slots_settle(s);
    if (s->setup.end == SIM_END_HEAL && s->setup.seed % 3 != 0) /* each needs a settled cluster and damages it */
        check_stuck(s);
    else
        check_forecast(s);
    *ret = (struct sim_outcome){.at_ms = s->world.now_ms, .digest = s->digest ^ s->world.digest};
    memcpy(ret->failure, s->failure, sizeof(ret->failure));
    ret->stats = s->stats;
    ret->stats.runs = 1;
    ret->stats.failed = s->failure[0] != 0;
    ret->stats.world_ms = s->world.now_ms;
    ret->stats.events = s->steps;
    ret->stats.promotions = s->promotions;
    sim_close(s);
    free(s);
}

static bool read_all(int fd, void *to, size_t len)
{
    size_t at = 0;

    while (at < len) {
        ssize_t n = read(fd, (char *)to + at, len - at);

        if (n < 0 && errno == EINTR)
            continue;
        if (n <= 0)
            return false;
        at += (size_t)n;
    }
    return true;
}

void sim_run_apart(const struct sim_plan *plan, struct sim_outcome *ret)
{
    int fds[2], status;
    pid_t pid;
    bool whole;

    if (pipe(fds) != 0)
        abort();
    fflush(NULL);
    pid = fork();
    if (pid < 0)
        abort();
    if (pid == 0) {
        struct sim_outcome *outcome = calloc(1, sizeof(*outcome));

        assert(outcome != NULL);
        alarm(STUCK_S);
        sim_run_plan(plan, false, outcome);
        _exit(write(fds[1], outcome, sizeof(*outcome)) == (ssize_t)sizeof(*outcome) ? 0 : 1);
    }
    close(fds[1]);
    whole = read_all(fds[0], ret, sizeof(*ret));
    close(fds[0]);
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR)
        ;
    if (whole)
        return;
    memset(ret, 0, sizeof(*ret));
    ret->stats.runs = ret->stats.failed = 1;
    if (WIFSIGNALED(status) && WTERMSIG(status) == SIGALRM)
        snprintf(ret->failure, sizeof(ret->failure), "STUCK: no end within %d s of real time", STUCK_S);
    else
        snprintf(ret->failure, sizeof(ret->failure), "CRASH: the run ended with status %d", status);
}

void sim_property(const char *failure, char *ret, size_t len)
{
    snprintf(ret, len, "%.*s", (int)strcspn(failure, ":"), failure);
}
