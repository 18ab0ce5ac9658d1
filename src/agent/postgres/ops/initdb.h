#ifndef PGQUORUM_INITDB_H
#define PGQUORUM_INITDB_H

struct pg;

void order_initdb(struct pg *pg);
/* Last steps of INITDB, whatever made the data directory: settings, control data, marker; after an error
 * the directory is moved aside. */
void seq_bootstrapped(struct pg *pg, int err);

#endif
