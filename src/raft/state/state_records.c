#include "state_private.h"

#include "pgquorum/base/err.h"

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* The rules of all records but the lock. Texts (configuration, tags, failsafe) are stored as they
 * are and never parsed here: whether a parser accepts them must not decide about acceptance, it may
 * differ between two versions of a library. */

/* ---- records of the holder ---- */

unsigned state_rule_status(struct state *s, struct command *c, struct state_result *ret)
{
    if (!state_led_at(s, c->status.epoch, ret))
        return 0;
    s->status = (struct state_status){.lsn = c->status.lsn, .slots_nr = c->status.slots_nr};
    if (c->status.slots_nr > 0)
        memcpy(s->status.slots, c->status.slots, c->status.slots_nr * sizeof s->status.slots[0]);
    return STATE_STATUS;
}

bool state_names_sorted(char names[][NAME_LEN], unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        if (names[i][0] == 0 || (i > 0 && strcmp(names[i - 1], names[i]) >= 0))
            return false;
    }
    return true;
}

static bool is_outsider(const struct state *s, const struct command *c)
{
    return c->type == COMMAND_SYNC_OUTSIDER ||
           (s->sync.primary_is_outsider && strcmp(s->sync.primary, c->sync.primary) == 0);
}

/* Compare-and-set: what an earlier life of the holder, or an earlier try whose outcome it does not know,
 * still has on the way must not undo what it has built upon since (S13). */
unsigned state_rule_sync(struct state *s, struct command *c, struct state_result *ret)
{
    if (!state_led_at(s, c->sync.epoch, ret))
        return 0;
    if (c->sync.expected_version != s->sync.version)
        return state_reject(ret,
                            "the synchronous set was changed meanwhile: its version is %" PRIu64 ", %" PRIu64
                            " was expected", s->sync.version, c->sync.expected_version);
    for (unsigned i = 0; i < c->sync.standbys_nr; i++) {
        if (transition_bars(&s->transition, c->sync.standbys[i])) /* S44 */
            return state_reject(ret, "a restore or upgrade bars %s from the synchronous set", c->sync.standbys[i]);
    }
    if (!c->sync.active) {
        s->sync = (struct state_sync){.version = ret->index};
    } else if (strcmp(c->sync.primary, s->lock.holder) != 0) {
        return state_reject(ret, "%s cannot be the primary of the synchronous set: %s", c->sync.primary,
                            state_lock_words(&s->lock).text);
    } else if (!state_names_sorted(c->sync.standbys, c->sync.standbys_nr)) {
        return state_reject(ret, "synchronous standbys must be sorted, each named once");
    } else {
        s->sync = (struct state_sync){.version = ret->index,
                                      .active = true,
                                      .primary_is_outsider = is_outsider(s, c),
                                      .standbys_nr = c->sync.standbys_nr,
                                      .quorum = c->sync.quorum};
        memcpy(s->sync.primary, c->sync.primary, sizeof s->sync.primary);
        memcpy(s->sync.standbys, c->sync.standbys,
               c->sync.standbys_nr * sizeof s->sync.standbys[0]);
    }
    return STATE_SYNC;
}

/* Timelines stay sorted; the array has room for one more (history_reserve). */
unsigned state_rule_history(struct state *s, struct command *c, struct state_result *ret)
{
    struct state_history *line;
    unsigned at = s->history_nr;

    if (!state_led_at(s, c->history.epoch, ret) || !state_promoted_at(s, c->history.epoch, ret))
        return 0;
    while (at > 0 && s->history[at - 1].timeline > c->history.timeline)
        at--;
    if (at > 0 && s->history[at - 1].timeline == c->history.timeline) {
        at--; /* the same timeline: replaced */
    } else if (s->history_nr < HISTORY_MAX) {
        memmove(s->history + at + 1, s->history + at, (s->history_nr - at) * sizeof s->history[0]);
        s->history_nr++;
    } else if (at == 0) {
        return state_reject(ret, "timeline %" PRIu32 " is older than the oldest of the %d kept", c->history.timeline,
                            HISTORY_MAX);
    } else { /* full: the oldest line makes room */
        at--;
        memmove(s->history, s->history + 1, at * sizeof s->history[0]);
    }
    line = &s->history[at];
    *line = (struct state_history){
        .timeline = c->history.timeline, .lsn = c->history.lsn, .epoch = c->history.epoch};
    memcpy(line->reason, c->history.reason, sizeof line->reason);
    memcpy(line->time, c->history.time, sizeof line->time);
    memcpy(line->holder, c->history.holder, sizeof line->holder);
    return STATE_HISTORY;
}

int state_history_reserve(struct state *s)
{
    struct state_history *history;

    if (s->history_nr >= HISTORY_MAX)
        return 0;
    history = realloc(s->history, (s->history_nr + 1) * sizeof *history);
    if (history == NULL)
        return ERR_NOMEM;
    s->history = history;
    return 0;
}

unsigned state_rule_failsafe(struct state *s, struct command *c, struct state_result *ret)
{
    struct state_failsafe *f = &s->failsafe;

    if (!state_held_at(s, c->failsafe.epoch, ret))
        return 0;
    if (c->failsafe.expected_version != f->version)
        return state_reject(ret, "the failsafe record was changed meanwhile");
    free(f->names);
    *f = (struct state_failsafe){.version = ret->index, .names = c->failsafe.json};
    c->failsafe.json = NULL;
    for (unsigned i = 0; i < s->members_nr && f->names != NULL; i++) {
        if (s->members[i].role != MEMBER_WITNESS)
            f->ids[f->ids_nr++] = s->members[i].node_id;
    }
    return STATE_FAILSAFE;
}

/* ---- records of everybody ---- */

unsigned state_rule_noop(struct state *s, struct command *c, struct state_result *ret)
{
    (void)s;
    (void)c;
    (void)ret;
    return 0;
}

const struct state_config *state_first_config(const struct state *s)
{
    return s->config_old_nr > 0 ? &s->config_old[s->config_old_nr - 1] : &s->config;
}

/* First command of a cluster. Afterwards only a recovery writes it again, with a greater
 * generation. */
unsigned state_rule_cluster(struct state *s, struct command *c, struct state_result *ret)
{
    struct state_cluster *cluster = &s->cluster;

    if (cluster->known &&
        memcmp(cluster->cluster_id, c->cluster.cluster_id, sizeof cluster->cluster_id) != 0)
        return state_reject(ret, "this is another cluster");
    if (cluster->known && c->cluster.generation <= cluster->generation)
        return state_reject(ret, "the cluster is of generation %" PRIu64 " already", cluster->generation);
    memcpy(cluster->cluster_id, c->cluster.cluster_id, sizeof cluster->cluster_id);
    cluster->generation = c->cluster.generation;
    if (cluster->format == 0)
        cluster->format = 1;
    cluster->known = true;
    return STATE_CLUSTER;
}

unsigned state_rule_system_id(struct state *s, struct command *c, struct state_result *ret)
{
    if (c->system_id.system_id == 0)
        return state_reject(ret, "0 is not a valid system identifier");
    if (s->cluster.system_id == c->system_id.system_id)
        return 0;
    if (s->cluster.system_id != 0)
        return state_reject(ret, "the cluster's system identifier is %" PRIu64 " already, not %" PRIu64,
                            s->cluster.system_id, c->system_id.system_id);
    s->cluster.system_id = c->system_id.system_id;
    return STATE_CLUSTER;
}

static void config_keep_old(struct state *s)
{
    if (s->config.version == 0)
        return;
    if (s->config_old_nr == CONFIG_VERSIONS)
        free(s->config_old[--s->config_old_nr].json);
    memmove(s->config_old + 1, s->config_old, s->config_old_nr * sizeof s->config_old[0]);
    s->config_old[0] = s->config;
    s->config_old_nr++;
}

static unsigned reject_config_version(const struct state *s, uint64_t expected, struct state_result *ret)
{
    return state_reject(ret, "the configuration was changed meanwhile: its version is %" PRIu64 ", %" PRIu64 " was expected",
                        s->config.version, expected);
}

unsigned state_rule_config(struct state *s, struct command *c, struct state_result *ret)
{
    if (c->config.expected_version != s->config.version)
        return reject_config_version(s, c->config.expected_version, ret);
    if (state_converting(s)) /* in maintenance mode, nobody would start the primary again */
        return state_reject(ret, "a major upgrade has stopped the primary; try again when it runs");
    if (c->config.json == NULL)
        return state_reject(ret, "the configuration is empty");
    config_keep_old(s);
    s->config = (struct state_config){
        .version = ret->index, .json = c->config.json, .wall_us = c->config.wall_us};
    memcpy(s->config.author, c->config.author, sizeof s->config.author);
    c->config.json = NULL;
    if (c->type == COMMAND_CONFIG_FRACTIONAL)
        s->fractional_ttl = true;
    return STATE_CONFIG;
}

unsigned state_rule_safe_defaults(struct state *s, struct command *c, struct state_result *ret)
{
    if (c->safe_defaults.config_version != s->config.version) /* S270 */
        return reject_config_version(s, c->safe_defaults.config_version, ret);
    s->safe_defaults = true;
    return STATE_CLUSTER;
}

void state_end_request(struct state *s, const char *fmt, ...)
{
    struct state_request ended = {.last_id = s->request.id};

    assert(s->request.id != 0);
    FORMAT_ARGUMENTS(ended.last_reason, sizeof ended.last_reason, fmt);
    s->request = ended;
}

/* Ids of orders only grow, so that none of the past is ever carried out again (S23). */
static uint64_t newest_request(const struct state *s)
{
    return s->request.id > s->request.last_id ? s->request.id : s->request.last_id;
}

uint64_t state_next_request_id(const struct state *s, uint64_t random)
{
    const uint64_t low = (1 << 20) - 1;

    return (newest_request(s) | low) + 1 + (random & low);
}

unsigned state_rule_request(struct state *s, struct command *c, struct state_result *ret)
{
    if (c->request.id == 0 || c->request.kind == REQUEST_NONE)
        return state_reject(ret, "a request needs an id and a kind");
    if (c->request.id == s->request.last_id)
        return state_reject(ret, "request %" PRIu64 " has ended: %s", c->request.id, s->request.last_reason);
    if (c->request.id < newest_request(s))
        return state_reject(ret, "request %" PRIu64 " comes too late: request %" PRIu64 " is newer", c->request.id,
                            newest_request(s));
    if (s->request.id != 0 && s->request.id != c->request.id)
        state_end_request(s, "replaced by request %" PRIu64, c->request.id);
    s->request.id = c->request.id;
    s->request.kind = c->request.kind;
    s->request.scheduled_at_us = c->request.scheduled_at_us;
    memcpy(s->request.leader, c->request.leader, sizeof s->request.leader);
    memcpy(s->request.candidate, c->request.candidate, sizeof s->request.candidate);
    memcpy(s->request.author, c->request.author, sizeof s->request.author);
    memcpy(s->request.unfenced, c->request.unfenced, sizeof s->request.unfenced);
    return STATE_REQUEST;
}

unsigned state_rule_request_clear(struct state *s, struct command *c, struct state_result *ret)
{
    if (c->request_clear.id == 0 || s->request.id != c->request_clear.id)
        return state_reject(ret, "request %" PRIu64 " is not pending", c->request_clear.id);
    state_end_request(s, "%s", c->request_clear.reason);
    return STATE_REQUEST;
}
