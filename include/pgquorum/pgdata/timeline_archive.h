/* Protects a standby from foreign timelines and incomplete segments in the WAL archive. */
#ifndef PGQUORUM_TIMELINE_ARCHIVE_H
#define PGQUORUM_TIMELINE_ARCHIVE_H

#include "pgquorum/raft/timeline.h"

/* The filter before restore_command runs this program, which the postmaster's environment names. */
#define OWN_PROGRAM_VARIABLE "PG_QUORUM_PROGRAM"
#define LONGER_SEGMENT_VERB "longer-segment"
/* In raft.data_dir: the process IDs of an agent and its postmaster. While both run, that server gets no segment. */
#define SKIP_SEGMENTS_FILE "skip-archive"

/* A WAL archive may hold timelines that the cluster did not create: a restored copy was promoted and has archived its
 * own. With recovery_target_timeline = 'latest' a standby would follow such a foreign timeline, at its start and
 * whenever its stream breaks, and the setting cannot change while it runs.
 *
 * So a standby's restore_command is filtered and finds no history file. The agent fetches the one of the cluster's
 * timeline, and searches the archive for the ID of a promotion (S36, docs/internals/archive.md).
 *
 * The filter also keeps a partial segment from replacing a longer one in pg_wal, which may hold commits that the
 * standby has confirmed but not replayed. All pure. */

/* Append `command` behind the filter. It acts only on a standby in data_dir, on a host that has raft_dir, because
 * backups contain the setting and their recovery needs the history files. Both paths are absolute. */
void restore_filter_add(const char *command, const char *data_dir, const char *raft_dir, struct buf *out);
/* Appends the operator's command behind a trap. One with exec, cd or trap gets a subshell. It would otherwise keep the
 * trap from running, or from finding pg_wal. */
void restore_command_append(struct buf *out, const char *command);
/* The operator's command in a setting: `setting` itself if it has no filter. */
const char *restore_filter_strip(const char *setting);

/* Whether a standby may get this text from the archive as the history file of `id`. */
bool timeline_may_install(const struct timeline_wants *cluster, uint32_t id, const char *text);
/* Whether a history file in pg_wal is removed before a start, because `latest` would select it. */
bool timeline_must_remove(const struct timeline_wants *cluster, uint32_t id, uint32_t control_timeline,
                          bool has_segments);

/* Counts upwards through the archive's history files. The n-th ID that was reserved above the newest timeline
 * becomes the n-th that the archive lacks, so two promotions unaware of each other still get different IDs. */
struct timeline_search {
    uint32_t id;    /* to ask for next; in the end, the result */
    uint32_t left;  /* free IDs still to be found; 0: the search has ended */
    uint32_t found; /* the highest ID that is taken, 0 none */
};
/* Begins a search. The IDs above `newest` up to `known` count as taken without asking the archive. */
struct timeline_search timeline_search_begin(uint32_t newest, uint32_t reserved, uint32_t known);
void timeline_search_answer(struct timeline_search *search, bool archived);
/* The archive does not answer: the remaining IDs count as free. */
void timeline_search_give_up(struct timeline_search *search);

#endif
