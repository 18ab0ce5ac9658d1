#ifndef PGQUORUM_RAFT_MEMBERSHIP_H
#define PGQUORUM_RAFT_MEMBERSHIP_H

#include "pgquorum/raft/votes.h"

/* The next change of the Raft membership, or none: what the replicated records wish (who is a member, in
 * which role, who was removed) against the membership as it is. One server at a time. Pure; the Raft
 * leader asks it after every event and hands the change to the engine. docs/operate/membership.md. */

struct membership_peer { /* what the Raft leader knows of another server */
    uint64_t id;
    bool reachable; /* connected, and heard of lately */
    bool full;      /* no space in its Raft directory: it confirms nothing */
    bool caught_up; /* lacks next to nothing of the log */
    bool has_data;  /* its PostgreSQL is the primary or streams from it */
};

struct membership_view {
    const struct state *state;
    const struct engine_configuration *applied, *latest;
    struct votes votes;
    uint64_t self_id;
    bool leading;     /* Raft leader that has applied an entry of its own term */
    bool changing;    /* a change was handed to the engine and has not ended */
    bool lock_allows; /* lease_change_allowed() */
    const struct membership_peer *peers; /* ourselves left out; one that is missing is not reachable */
    unsigned peers_nr;
    bool self_has_data;
};

struct membership_plan {
    bool change;
    uint64_t id; /* the server concerned, 0 none */
    struct engine_configuration next; /* when change */
    char reason[REASON_LEN]; /* what is done and why, or what waits for what; "": all is as wished */
};

void membership_next(const struct membership_view *v, struct membership_plan *ret);
/* Does the membership differ from what the records wish? Cheap enough for every event. */
bool membership_wishes(const struct state *s, const struct votes *votes, const struct engine_configuration *c);

bool membership_wants_vote(const struct state_member *m); /* NULL: no */
/* It wants a vote, and may have one where it is. */
bool membership_due_vote(const struct votes *votes, const struct state_member *m);
bool membership_reaches(const struct membership_view *v, uint64_t id);
/* As it said last. A witness needs none. */
bool membership_has_data(const struct membership_view *v, const struct state_member *m);

/* Why a member that joined by token gets no vote yet, or NULL (token_votes.c). */
const char *token_vote_obstacle(const struct membership_view *view, const struct state_member *member);

/* The order of replacement in the state (replace.c): may the old member go now? Words: what is done or waited
 * for, "" when there is no order. */
bool replace_next(const struct membership_view *v, char ret_words[REASON_LEN]);

#endif
