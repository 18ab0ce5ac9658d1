/* Judges incremental backups by the manifests of their chain. Blocking.
 *
 * A backup from a standby stores the standby's bytes under the primary's modification times. Its own WAL supplies the
 * pages that the standby had not written yet. A later backup that trusts those times refers to the same bytes, but its
 * recovery starts after that WAL, so it can lack rows. Such a backup is "doubtful" (S88). The argument is in
 * README.md, "Incremental backups". */
#ifndef PGQUORUM_BACKUP_CHAIN_H
#define PGQUORUM_BACKUP_CHAIN_H

#include "jobs/common/pgbackrest.h"

/* `backups` is the list of pgbackrest_info(), whose rows remember what was read. A backup is also doubtful if a
 * manifest that would clear it cannot be read. */
bool backup_is_doubtful(const struct pgbackrest *b, json_t *backups, const char *label);
/* Whether the next incremental backup would build on a doubtful one. False if the repository cannot be read. */
bool chain_is_doubtful(struct pgbackrest *b);

#endif
