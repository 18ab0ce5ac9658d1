/* Interprets the timeline history files of a WAL archive, to decide which timeline a restore must follow. An ancestry
 * is a timeline with all its parents. Nothing here does I/O.
 *
 * `files` has a key for each archived WAL segment and failover note, and the text of each history file under its
 * name. A segment's value is the LSN of its last commit if the caller has read that, and else true. */
#ifndef PGQUORUM_BACKUP_ANCESTRY_H
#define PGQUORUM_BACKUP_ANCESTRY_H

#include "pgquorum/base/json.h"
#include "pgquorum/pgdata/pgparse.h"

#include <inttypes.h>

/* A lost primary can have archived WAL beyond the point where its successor began. The archive then looks as if a copy
 * had been promoted beside a cluster that went on. So the successor archives a note under its timeline's ID. */
#define FAILOVER_NOTE_ENDING ".failover"
/* In 0.7.0 it had no time. */
#define FAILOVER_NOTE_TEXT \
    "pgquorum has promoted this timeline by Unix time %llu. Its parent's later WAL is abandoned.\n"
enum { FAILOVER_NOTE_LEN = 8 + sizeof(FAILOVER_NOTE_ENDING) };

struct ancestry {
    uint32_t timeline;
    unsigned n;
    struct pg_history_line *lines; /* to be freed */
};

/* The timeline's history file; NULL if `files` lacks its text. */
const char *ancestry_text(const json_t *files, uint32_t timeline);
/* The timeline whose history `files` has under this name; 0 for a segment, a note or a placeholder. */
uint32_t ancestry_file_id(const json_t *files, const char *name);
/* `text` is the timeline's history file, NULL if it is missing. False if it is needed, and names no parent. */
bool ancestry_parse(const char *text, uint32_t timeline, struct ancestry *ret);
bool ancestry_read(const json_t *files, uint32_t timeline, struct ancestry *ret);
/* The timeline that this line of the ancestry has begun. */
uint32_t ancestry_child(const struct ancestry *a, unsigned line);
/* The timeline that wrote the last byte before this position. */
uint32_t ancestry_owner(const struct ancestry *a, uint64_t end_lsn);
/* Whether a row of pgbackrest_info() can be recovered along this ancestry. */
bool ancestry_has_backup(const struct ancestry *a, const json_t *backup);

/* A restore notes in its history entry which timeline it replaces, and when. Appends `text` with such an entry in place
 * of those from end_lsn on. PostgreSQL names the timeline that it recovered along as the parent, even if recovery ended
 * before that began. */
void history_of_restore(const char *text, uint64_t end_lsn, uint32_t replaces, uint64_t now_us, struct buf *out);
/* False if the entry is not that of a restore. */
bool restore_entry(const struct pg_history_line *line, uint32_t *ret_replaces, uint64_t *ret_us);
/* It follows the entry of a restore, with the ID of the new timeline. These words are a stored format. */
#define UNARCHIVED_COMMENT "# Timeline %" PRIu32 " replaces one whose last WAL may not be archived.\n"
/* Whether the history `text` shows that the cluster may have given up unarchived WAL when it began this timeline: by
 * such a restore, a takeover or a recovery. `text` may be NULL. */
bool history_leaves_unarchived(const char *text, uint32_t timeline);

/* The branch on which the cluster was at that time: `head`, or one that a later restore has replaced. */
uint32_t timeline_at_time(const json_t *files, uint32_t head, uint64_t time_us, uint32_t segment_size);
/* Whether a restore in this ancestry has replaced the timeline, or a failover has ended it. A copy that somebody has
 * tried out does neither. */
bool ancestry_succeeds(const struct ancestry *a, uint32_t timeline, const json_t *files, uint32_t segment_size);
/* Whether a failover note says that this ancestry has left `timeline`. */
bool ancestry_has_note(const struct ancestry *a, uint32_t timeline, const json_t *files);
/* Whether this line is a promotion without a note in the archive. Gives the note's name in any case. */
bool ancestry_lacks_note(const struct ancestry *a, unsigned line, const json_t *files,
                         char ret_name[FAILOVER_NOTE_LEN]);

#endif
