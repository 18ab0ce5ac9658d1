/* What this release sends only because 0.8.0 reads it, and would take its absence for a member of an earlier release.
 * Nothing here has a reader in this program. All of it goes in 0.10.0, with this file and its two uses.
 *
 * The record of alarms (notify.h) keeps its two parts until then for the same reason. A report must have the key
 * "subjects" even if that is empty, or a member of 0.8.0 sends alarms beside the sender. */
#ifndef PGQUORUM_PREVIOUS_RELEASE_H
#define PGQUORUM_PREVIOUS_RELEASE_H

#include "pgquorum/raft/status.h"

/* Flags of the hello. Without them, 0.8.0 would relay no request (4), compute another ID for a new cluster (8), and
 * stop comparing the logs after the handshake (64). */
enum { PREVIOUS_RELEASE_HELLO_FLAGS = 4 | 8 | 64 };

/* Call it when the rest of the status is set. */
static inline void previous_release_fill_status(struct member_status *s)
{
    s->reports_links = true;       /* or `may-stop` fails */
    s->many_slots = true;          /* or 0.8.0 cuts its list of slots at SLOTS_MAX */
    s->cancel_held = s->holds_all; /* or `explain` says that the commit module is missing */
}

#endif
