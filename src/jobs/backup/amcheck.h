/* Checks the tables and B-tree indexes of a disposable copy with PostgreSQL's extension amcheck. Blocking. */
#ifndef PGQUORUM_BACKUP_AMCHECK_H
#define PGQUORUM_BACKUP_AMCHECK_H

#include "copy.h"

/* The copy is promoted and stopped, and is changed: it must be removed afterwards. Returns false with a message if it
 * is corrupt. Otherwise `result` gets "amcheck", whether every database was checked, and "amcheck_limit", a phrase that
 * says what was left out, if anything was. Both include what `result` says of earlier copies. `left_out` has a key for
 * the OID of each database that this copy lacks. */
bool amcheck_copy(struct copy *c, const json_t *left_out, json_t *result);

#endif
