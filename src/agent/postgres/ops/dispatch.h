/* Maps each kind of operation on PostgreSQL (a `pg_order`) to its first function and its default time limit. */
#ifndef PGQUORUM_DISPATCH_H
#define PGQUORUM_DISPATCH_H

#include "pgquorum/agent/postgres.h"

struct pg;

/* Starts the operation of this kind. ERR_BUSY if one is running. */
int operation_begin(struct pg *pg, const struct pg_order *order);

/* These operations export nothing else, so their files have no header of their own. */
void order_clone(struct pg *pg);
void order_detach(struct pg *pg);
void order_check_divergence(struct pg *pg);
void order_initdb(struct pg *pg);
void order_lend(struct pg *pg);
void order_reclaim(struct pg *pg); /* also in lend.c */
void order_check_lossless(struct pg *pg);
void order_check_wal(struct pg *pg);
void order_promote(struct pg *pg);
void order_restart(struct pg *pg);
void order_resume_replay(struct pg *pg);
void order_rewind(struct pg *pg);

#endif
