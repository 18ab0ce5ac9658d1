/* Starts PostgreSQL with the commit module if that works, and learns whether the running server has it
 * (docs/internals/commit-module.md). */
#ifndef PGQUORUM_COMMIT_MODULE_H
#define PGQUORUM_COMMIT_MODULE_H

#include "agent/postgres/ops/op.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/config/dynconf.h"

#include <jansson.h>
#include <stdbool.h>

struct commit_module {
    bool wanted;        /* hold_commit_cancel */
    bool worth_restart; /* commits wait for a standby, or the owner has set that key */
    bool tried;         /* the running server was started with that setting, whether or not it got the module */
    bool outdated;      /* its module is of an earlier MODULE_REVISION */
    bool loaded;        /* it has a module of any release; only pg_facts.holds_all says what that can do */
    bool has_gate;      /* that module can hold new transactions before a planned stop */
};

/* A step of a start, once the configuration is written. It appends to the postmaster's arguments, and nothing may be
 * appended after it. A module that cannot be used is no error. */
void seq_commit_module(struct pg *pg, struct buf *arguments, unsigned *arguments_nr, op_next after);
void commit_module_configure(struct pg *pg, const struct dynconf *dynconf);
void commit_module_server_started(struct pg *pg);
void commit_module_status_read(struct pg *pg);
/* Adds hold_commit_cancel to the pending restarts, if a restart would apply it. */
void commit_module_pending(const struct pg *pg, json_t *reasons);

#endif
