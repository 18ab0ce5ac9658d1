/* Keeps an import that follows its source from going on after somebody else has moved its slot there, or after either
 * side was reverted to a snapshot.
 *
 * A publisher silently begins at its slot's position if that is beyond the one that the worker asks for. The worker's
 * origin cannot show that, because it also confirms WAL without rows for it. So it marks each position that it
 * confirms: it names a byte inside the last record, whereas every other way to move or create a slot leaves the end of
 * a record. The publisher sends the same commits for both. A cluster that was reverted has confirmed marked positions
 * too, and forgotten their rows. So the worker first stores the position as its `limit`, which is reverted with them.
 *
 * Invariant (S324): the worker takes no message and confirms nothing, unless the slot had its first position when the
 * stream began, or a marked one that is not beyond the limit.
 *
 * A slot that is behind the worker's last commit is usual after a crash or a broken link. It is also all that shows of
 * a source that was reverted. Only the WAL tells them apart, so the worker reads all that the slot has. Equal
 * transactions end at equal positions, so it also stores the time at which the source has made that commit.
 *
 * Invariant (S335): it then applies and confirms nothing until the source has sent a commit with the position and the
 * time of the worker's last one.
 *
 * The limit and the time are kept in replication origins, whose changes are in the WAL, and so reach the standbys in
 * order with the rows. */
#ifndef PGQUORUM_GUARD_SLOT_H
#define PGQUORUM_GUARD_SLOT_H

/* Before each commit of a background worker. Call it after hold_report_attach, which then holds a report until the
 * standbys have its limit. It acts only in a worker that has MODULE_SLOT_START. */
__attribute__((visibility("hidden"))) void guard_slot_commit(void);

#endif
