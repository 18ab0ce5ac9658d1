/* Keeps an import that follows its source from going on after somebody else has moved its slot there, or after the
 * source has lost commits that were imported.
 *
 * A publisher silently begins at its slot's position if that is beyond the one that the worker asks for. The worker
 * cannot compare the two, because it also confirms WAL without rows for it, and stores no such position. So it marks
 * each position that it confirms: it names a byte inside the last record, whereas every other way to move or create a
 * slot leaves the end of a record. The publisher sends the same commits for both.
 *
 * Invariant (S324): the worker takes no message and confirms nothing, unless the slot had a marked position or its
 * first one when the stream began. A slot that was moved thus stays as it is, for the command to find.
 *
 * A slot that is behind the worker's last commit is usual after a crash or a broken link. It is also all that shows of
 * a source that was reverted to a snapshot. Only the WAL tells them apart, so the worker reads all that the slot has.
 *
 * Invariant (S335): it then applies and confirms nothing until the source has sent a commit that ends where the
 * worker's last one did. */
#ifndef PGQUORUM_GUARD_SLOT_H
#define PGQUORUM_GUARD_SLOT_H

/* Before each commit of a background worker, and before hold_report_attach, whose reports it marks. It acts once, and
 * only in a worker that has MODULE_SLOT_START. */
__attribute__((visibility("hidden"))) void guard_slot_attach(void);

#endif
