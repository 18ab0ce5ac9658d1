/* The facts that the replicated state stores as English sentences. Every release has written these words, and the
 * previous release reads ours, so they are a format: never reword one. Pure.
 *
 * The state machine turns them into fields when it applies a command, restores a snapshot or is recovered. All other
 * code reads those fields, which are not stored:
 *
 *   state_config.author        source
 *   state_history.reason       promised_lsn, unsure, may_lack_rows, promotion, suffix_len
 *   state_request.last_reason  last_grant_epoch
 *   state_slot.reason          recovered */
#ifndef PGQUORUM_RELEASED_H
#define PGQUORUM_RELEASED_H

#include "pgquorum/base/limits.h"
#include "pgquorum/raft/state.h"

#include <stdbool.h>
#include <stdint.h>

/* Sets the fields of those parts of the state that `changed` names, as in struct state_result. */
void released_read(struct state *s, unsigned changed);

/* The author of a configuration from this source is this text, followed by a member's name. */
const char *released_author_prefix(enum config_source source);
/* Prepends an election's promise to the reason of a history record, unless the new timeline has all promised WAL. */
void released_add_promise(char reason[REASON_LEN], uint64_t promised_lsn, uint64_t fork_lsn);
/* Prepends the mark of an election that could not know of every commit. Call it before released_add_promise(). */
void released_add_unsure(char reason[REASON_LEN]);
/* Prepends the mark of an election that may have lost rows of subscriptions. Call it before the two above. */
void released_add_may_lack_rows(char reason[REASON_LEN]);
/* The reason without what is only for programs. That mark is, since a cluster without subscriptions can get it too. */
void released_shown_reason(const struct state_history *line, char ret[REASON_LEN]);
/* The reason with which a request ends when this grant serves it. */
void released_grant_reason(const struct state_lock *lock, char ret[REASON_LEN]);
/* The reason of a slot whose generation a takeover or recovery ends. */
void released_recovery_reason(char ret[REASON_LEN]);

/* The reason that a restore writes into a timeline's history file, from where it also enters the state. `replaces` is
 * the timeline that it abandons, 0 none. */
void released_restore_reason(uint32_t replaces, uint64_t wall_us, char ret[REASON_LEN]);
/* For the archive's history files. Returns false if that is another reason. */
bool released_parse_restore(const char *reason, uint32_t *ret_replaces, uint64_t *ret_wall_us);

#endif
