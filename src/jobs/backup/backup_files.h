/* Judges whether the repository still has the files of a backup. pgBackRest's `info` does not look at them, and neither
 * does an incremental backup that builds on them. Blocking.
 *
 * A backup is "broken" if a file that it has stored is missing or too short, or if it builds on a broken one (S88).
 * That can include a backup which no longer needs the file, because only the block maps inside the files would tell.
 * Of the contents, only the manifests are read. */
#ifndef PGQUORUM_BACKUP_BACKUP_FILES_H
#define PGQUORUM_BACKUP_BACKUP_FILES_H

#include "copy.h"

struct backup_files {
    struct copy *copy;
    const json_t *backups; /* of pgbackrest_info() */
    json_t *listing;       /* by the path below the stanza: {"size", "time"} */
    json_t *digests;       /* by label: a number that changes with that backup's part of the listing */
    json_t *verdicts;      /* by label: {"digest", "fault"} */
    json_t *unread;        /* by label: the fault, if the manifest could not be read this time */
};

/* Lists the files. False with a message. Close *ret in any case. If the copy has a `home`, the verdicts are kept there,
 * so that a manifest is read again only when the files of its backup have changed. */
bool backup_files_list(struct copy *c, const json_t *backups, struct backup_files *ret);
/* Why this backup is broken, for people; NULL if it is not. The text lives as long as `f`. */
const char *backup_files_fault(struct backup_files *f, const json_t *backup);
void backup_files_close(struct backup_files *f);

/* Whether the next incremental backup would build on a broken one. False if the repository cannot be listed. */
bool chain_is_broken(const struct pgbackrest *b);

#endif
