#ifndef PGQUORUM_POOLER_DRIVER_H
#define PGQUORUM_POOLER_DRIVER_H

/* Carries out the steps of pooler.h for one PgBouncer. */

#include "console.h"
#include "disk.h"
#include "include_file.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/base/log.h"
#include "pooler.h"

/* Shared by the drivers of one agent. */
struct driver_context {
    uv_loop_t *loop;
    unsigned open_handles;
    const struct port_clock *clock;
    const struct port_work *work;
    struct log *log;
    const struct config *config;
    uint64_t loaded_us; /* wall clock of that configuration's load */
    const struct agent *agent;
    struct include_file wanted;
    unsigned inexact_rule;  /* of pooler_files() */
    bool spare_connections; /* the server that `wanted` replaced still serves its clients */
    bool auth_dbname;       /* the local PgBouncer knows that option */
    bool dirty;             /* a driver has to run again */
};

enum driver_problem { PROBLEM_CONSOLE, PROBLEM_INCLUDE, PROBLEM_RELOAD, PROBLEM_RECORD, PROBLEM_ASTRAY, PROBLEMS };

struct driver {
    struct driver_context *context;
    char address[ADDR_LEN];
    struct pooler machine;
    struct pooler_result result; /* of the running step */
    struct console console;
    void (*on_answer)(struct driver *d, int err); /* NULL: on_rows gets a success */
    void (*on_rows)(struct driver *d, const PGresult *rows);
    struct disk_task *task;
    uint64_t task_until_ms; /* 0: the running step does not wait for the task */
    struct include_file written;
    json_t *databases;       /* the cluster's databases: name -> whether an operator has paused it */
    json_t *to_kill;         /* names */
    json_t *to_resume;       /* names, as in the record */
    size_t next;             /* in the list that the running step walks */
    unsigned held_databases; /* of those that lead to the cluster: paused or disabled by an operator */
    unsigned waiting_s;      /* the longest that a client of theirs has waited for a server connection */
    uint64_t astray_ms;      /* since when a database leads to a standby, 0 none does */
    bool has_answered;       /* its console has, at some time */
    bool shares_state;       /* a client can get what another has left in a server connection */
    bool wildcard_known;     /* since the last reload, an inspection has shown where `*` leads */
    bool wildcard_asked;     /* the running inspection has made a database from `*` */
    bool thorough;           /* the running inspection may leave a line in PgBouncer's log, ... */
    uint64_t thorough_ms;    /* ... and the next one that may */
    /* One of the cluster's databases has a pool_mode of its own, other than session. */
    bool database_by_transaction;
    /* When it was last suspected of having no rules, and how long it is not suspected again; 0 if it admits logins. */
    uint64_t rules_doubted_ms, rules_pause_ms;
    char problems[PROBLEMS][REASON_LEN];
    /* for poolers.c */
    bool retired;            /* no longer configured; kept until it is resumed */
    char claimant[NAME_LEN]; /* the member whose pause is watched */
};

/* NULL when out of memory. */
struct driver *driver_new(struct driver_context *context, const char *host, int port, bool remote);
void driver_free(struct driver *d);
void driver_run(struct driver *d, const struct pooler_input *in);
uint64_t driver_due_ms(const struct driver *d, uint64_t now_ms);
/* What an operator has to fix, "" nothing. */
const char *driver_problem(const struct driver *d);

#endif
