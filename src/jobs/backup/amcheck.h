/* Checks the tables and B-tree indexes of a disposable copy with PostgreSQL's extension amcheck. Blocking. */
#ifndef PGQUORUM_BACKUP_AMCHECK_H
#define PGQUORUM_BACKUP_AMCHECK_H

#include "copy.h"
#include "pgquorum/agent/job_results.h"

/* The copy is promoted and stopped, and is changed: it must be removed afterwards. Returns false with a message if it
 * is corrupt. Otherwise it clears result->amcheck unless it has checked every database, and sets the limit if it has
 * left anything out. `left_out` has a key for the OID of each database that this copy lacks. */
bool amcheck_copy(struct copy *c, const json_t *left_out, struct proof_result *result);

#endif
