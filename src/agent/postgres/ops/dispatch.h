#ifndef PGQUORUM_DISPATCH_H
#define PGQUORUM_DISPATCH_H

#include "pgquorum/postgres.h"

struct pg;

/* Starts the operation of this kind. ERR_BUSY if one is running. */
int operation_begin(struct pg *pg, const struct pg_order *order);

#endif
