#include "pgquorum/raft/second_copy.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/sites.h"
#include "pgquorum/raft/state_transition.h"
#include "state_private.h"

#include <assert.h>
#include <string.h>

/* ---- the rule ---- */

bool second_copy_counts(const struct state *s, const struct dynconf *d, const char *primary, const char *name)
{
    const struct state_member *m = state_find_member(s, name);

    if (m == NULL || !m->counts || m->role == MEMBER_WITNESS || same_text(name, primary))
        return false;
    if (s->transition.upgrading && transition_sets_aside(&s->transition, name))
        return false;
    return sites_mode(d) != SITES_STANDBY || !sites_differ(m->site, site_of(s, primary));
}

bool commits_may_go_alone(const struct state *s, const struct dynconf *d, const char *primary, const char *without)
{
    unsigned others = 0;

    if (d->sync_mode == SYNC_OFF)
        return true;
    if (d->sync_strict_named)
        return !d->sync_strict;
    if (d->sync_node_count == 0 || s->one_disk_accepted)
        return true;
    EACH_OF(s->members, s->members_nr, m) {
        others += second_copy_counts(s, d, primary, m->name) && !same_text(m->name, without);
    }
    return others < 2;
}

/* ---- its records ---- */

unsigned state_rule_counts(struct state *s, struct command *c, struct state_result *ret)
{
    struct state_member *m = state_member_to_change(s, c->counts.name);

    if (!state_held_at(s, c->counts.epoch, ret))
        return 0;
    if (m == NULL || m->node_id != c->counts.node_id)
        return state_reject(ret, "%s was removed or admitted again", c->counts.name);
    m->counts = c->counts.counts;
    return STATE_SYNC;
}

/* An older snapshot has no room for the fact, and no member counts before the safe defaults apply. */
void state_accept_one_disk(struct state *s)
{
    assert(s->sync.standbys_nr == 0);
    s->one_disk_accepted = s->safe_defaults;
}

/* Compare-and-set, so that a late command cannot undo the return of a standby. */
unsigned state_rule_one_disk(struct state *s, struct command *c, struct state_result *ret)
{
    if (!state_led_at(s, c->one_disk.epoch, ret))
        return 0;
    if (c->one_disk.expected_version != s->sync.version || !same_text(s->sync.primary, s->lock.holder))
        return state_reject(ret, "the synchronous set has changed meanwhile");
    s->sync = (struct state_sync){.version = ret->index, .active = true};
    memcpy(s->sync.primary, s->lock.holder, sizeof(s->sync.primary));
    state_accept_one_disk(s);
    return STATE_SYNC;
}
