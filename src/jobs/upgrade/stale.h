/* Decides which indexes the new version of a major upgrade may search differently than the old one has built them. */
#ifndef PGQUORUM_UPGRADE_STALE_H
#define PGQUORUM_UPGRADE_STALE_H

#include "pgquorum/base/buf.h"

#include <stdbool.h>

/* Appends a WITH clause that defines `stale`, with the column `oid`. It runs on either version. `to` is the new one.
 * `stale` has the indexes, and also the partitioned tables whose rows may now belong to another partition. */
void stale_define(struct buf *sql, bool other_icu, unsigned to);

#endif
