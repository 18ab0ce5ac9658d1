#ifndef PGQUORUM_KEPT_DATA_H
#define PGQUORUM_KEPT_DATA_H

#include "neighbours.h"
#include "os/fs.h"
#include "pgquorum/pgdata/data_facts.h"

/* The directories beside the data directory in which the agent keeps data (enum kept_kind). Everything here blocks. */

/* In KEPT_FILES and KEPT_COMMITS: what they hold, in one line for people. It has no room for a code, so the words below
 * are its format: do not reword them. */
#define KEPT_NOTE_FILE "pgquorum.salvage"
/* A note of KEPT_FILES begins with one of these, unless the loss is certain. */
#define KEPT_NOTE_NO_LOSS "`reinit` has replaced "
#define KEPT_NOTE_LOSS_UNLIKELY "most likely VACUUM "
#define KEPT_NOTE_LOSS_POSSIBLE "perhaps "
/* A note of KEPT_COMMITS has this only before the reason for a doubt. */
#define KEPT_NOTE_BEFORE_DOUBT "; "

/* The space that the files below `directory` take. Blocks count, for file systems that compress. */
uint64_t kept_tree_bytes(const char *directory, bool with_wal);
/* Whether the file system of `path` still has enough free space not to count as low. */
bool kept_fits(const char *path);

/* Returns 0, or job->err with a message. */
int kept_write_note(struct job *job, const char *directory, const char *note);
/* Finds one directory of each kind. Those that `kept` names already are not measured again. */
void kept_find(const char *data_dir, struct kept_data kept[KEPT_KINDS]);
/* Whether the old data of an earlier base backup still waits for a clean scrub. */
bool kept_has_old_data(const char *data_dir);
/* Deletes the old data of each kind that accepts this proof. It may have the only intact copy of a page (S75, S98).
 * Returns 0, or job->err with a message. */
int kept_remove_old_data(struct job *job, const char *data_dir, enum deletion_proof proof);

/* Whether WAL or tablespaces lie outside the directory, so that they cannot be renamed along with it. */
bool files_has_links(const char *path);
/* Returns why the data cannot stay beside a new copy, or NULL if it can. */
const char *old_data_obstacle(const char *data_dir);

#endif
