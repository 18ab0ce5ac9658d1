#ifndef PGQUORUM_UPGRADE_PG_UPGRADE_H
#define PGQUORUM_UPGRADE_PG_UPGRADE_H

#include "member.h"

/* Leaves the new directory unsynced, and without configuration files. After an error, upgrade_resolve() cleans up. */
int pg_upgrade_run(struct member_upgrade *m);

#endif
