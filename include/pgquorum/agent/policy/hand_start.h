#ifndef PGQUORUM_HAND_START_H
#define PGQUORUM_HAND_START_H

#include "pgquorum/agent/policy/event.h"

/* Notices that PostgreSQL was started without the agent. A standby that was started without standby.signal writes WAL
 * of its own on the cluster's timeline. Once it has run as a standby again, pg_control no longer shows that.
 *
 *   a start by hand -> due -+-> cleared     all records since `seen_lsn` agree with the primary's
 *                           +-> unverified  one side lacks some of them, or they differ (provenance.rewritten)
 *
 * Both marks end when the data is replaced, or is the primary's. No later comparison ends `unverified`: streaming
 * overwrites WAL, so agreement would prove nothing. This only adds distrust, and lifts no doubt of provenance.h.
 *
 * Invariant S144: while a primary runs, data that is due is compared before it starts, streams or is rewound.
 *
 * The record is a file in the data directory. A start cannot destroy the evidence, because its time and `due` are
 * written together. */
struct hand_start {
    /* These fields are stored in the file. */
    bool due, unverified;
    uint64_t started_ns; /* pg_starts of the last start that is accounted for; 0 none */
    uint64_t seen_lsn;   /* `latest_lsn` at the last restartpoint or stop; 0 none */

    /* These fields are only in memory. */
    bool loaded;
    uint64_t latest_lsn; /* how far the agent has seen the data get */
    uint64_t other_ns;   /* pg_starts.other_ns of the last view */
    bool comparing;
    unsigned failures; /* of comparisons */
};

static inline bool hand_start_is_marked(const struct hand_start *h)
{
    return h->due || h->unverified;
}

void hand_start_advance(struct hand_start *h, const struct ha_view *v, const struct ha_event *e);
/* Whether the records must be compared with the primary's. */
bool hand_start_is_due(const struct ha_view *v);
/* Whether the agent has only just started, and cannot know yet whether there is a primary to compare with. */
bool hand_start_awaits_status(const struct ha_view *v);
/* Whether the standby must not begin to stream yet. */
bool hand_start_holds(const struct ha_view *v);
/* The content of the file, for the member called `name`. */
void hand_start_text(const struct hand_start *h, const char *name, char ret[START_RECORD_LEN]);

#endif
