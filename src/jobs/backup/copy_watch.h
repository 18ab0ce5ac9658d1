/* Keeps the work on a copy from hurting the live server on its host. pgBackRest and PostgreSQL's programs have no rate
 * limit and do not look at the free space, so a separate process watches the job and its descendants. It stops them
 * for a moment whenever they are ahead of the rate, and interrupts the descendants if a copy that is `beside` reaches
 * the live server's reserve. */
#ifndef PGQUORUM_BACKUP_COPY_WATCH_H
#define PGQUORUM_BACKUP_COPY_WATCH_H

#include "copy.h"

#include <sys/types.h>

enum watched_bytes {
    WATCH_DISK, /* those read from or written to a disk, and not from its cache */
    WATCH_READS
}; /* all that are read, also from the network */

/* `rate` is in bytes a second, 0 for no limit. Returns the watching process, or -1 with a message. */
pid_t copy_watch_start(struct copy *c, uint64_t rate, enum watched_bytes counted);
/* Returns false, with a message and c->lacks_room, if it has interrupted the work. */
bool copy_watch_stop(struct copy *c, pid_t watcher);

#endif
