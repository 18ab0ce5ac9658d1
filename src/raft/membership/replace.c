#include "membership.h"

#include "raft/engine/engine_configuration.h"

#include <stdio.h>
#include <string.h>

/* Invariant: a member is removed for its successor's sake only when that one has its vote (if the old one
 * has one, and its site may vote) and its data. So the voters are never fewer than before the order, and neither are the
 * copies. */

__attribute__((format(printf, 2, 3))) static bool wait_for(char ret_words[REASON_LEN], const char *fmt, ...)
{
    FORMAT_ARGUMENTS(ret_words, REASON_LEN, fmt);
    return false;
}

bool replace_next(const struct membership_view *v, char ret_words[REASON_LEN])
{
    const struct state *s = v->state;
    const char *old_name = s->replace.old_name, *new_name = s->replace.new_name;
    const struct state_member *old, *next;
    bool old_votes;

    ret_words[0] = 0;
    if (old_name[0] == 0)
        return false;
    old = state_find_member(s, old_name);
    next = state_find_member(s, new_name);
    if (old == NULL || next == NULL)
        return wait_for(ret_words,
                        "%s replaces %s as soon as it joins: start it with the members' addresses in "
                        "raft.partner_addrs", new_name, old_name);
    if (next->role == MEMBER_ROLE_UNSET || engine_configuration_find(v->latest, next->node_id) == NULL)
        return wait_for(ret_words, "%s replaces %s: it is joining", new_name, old_name);
    old_votes = engine_configuration_votes(v->applied, old->node_id);
    if (old_votes && next->role == MEMBER_NONVOTER)
        return wait_for(ret_words, "%s cannot replace %s, which has a vote: remove raft.voter: false there",
                        new_name, old_name);
    if (next->role == MEMBER_WITNESS && (old->role == MEMBER_VOTER || old->role == MEMBER_NONVOTER))
        return wait_for(ret_words, "%s cannot replace %s: it is a witness, so a copy of the data would be lost; use "
                                   "replace --cancel", new_name, old_name);
    if (old_votes && !engine_configuration_votes(v->applied, next->node_id) &&
        !votes_withheld(&v->votes, next->node_id))
        return wait_for(ret_words, "%s replaces %s: it has no vote yet", new_name, old_name);
    if (!membership_reaches(v, next->node_id)) /* it may have died since: OLD is the better one then */
        return wait_for(ret_words, "%s replaces %s: it cannot be reached", new_name, old_name);
    if (!membership_has_data(v, next))
        return wait_for(ret_words, "%s replaces %s: its PostgreSQL does not stream yet", new_name, old_name);
    if (s->lock.phase != LOCK_FREE && strcmp(s->lock.holder, old_name) == 0)
        return wait_for(ret_words, "%s replaces %s, which is the leader: switch over to another member",
                        new_name, old_name);
    if (state_sync_has(s, old_name))
        return wait_for(ret_words, "%s replaces %s, which is still in the synchronous set", new_name, old_name);
    snprintf(ret_words, REASON_LEN, "%s has taken the place of %s, which is removed now", new_name, old_name);
    return v->leading;
}
