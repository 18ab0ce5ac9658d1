/* Whether the applications of one server succeed. Pure; no decision reads any of this (S120).
 *
 * PostgreSQL logs every failure with its database and role, but no success. So the errors come from the log, and the
 * evidence of success from samples (APPLICATIONS_QUERY in clients_query.h): each database's counters, and the sessions
 * that happen to be open. applications.c collects both, and application_failure.c judges them. */
#ifndef PGQUORUM_APPLICATIONS_H
#define PGQUORUM_APPLICATIONS_H

#include "pgquorum/agent/findings/sqlstates.h"
#include "pgquorum/pgdata/server_log.h"

#include <jansson.h>

enum {
    WATCHED_DATABASES_MAX = 512,
    WATCHED_LOGINS_MAX = 256,
    WATCHED_ROLES_MAX = 8,
    COUNTED_ERRORS_MAX = 64,
    ERROR_PAUSE_MS = 70000,  /* a longer pause ends a streak of errors; a job that fails every minute has none */
    EVIDENCE_LAG_MS = 30000, /* a sample can show a success so much later */
    SURVIVED_ENOUGH = 4,
};

/* All times are 0 for never. */
struct watched_database {
    char name[NAME_LEN];
    char owner[NAME_LEN];             /* "" if that is a superuser */
    uint64_t commits, rows, sessions; /* PostgreSQL's counters */
    uint32_t commits_per_second;
    bool counts_logins; /* `sessions` is known, and is not swamped by the agent's own */
    bool is_agents;
    uint64_t listed_ms;
    /* When this agent found the server as a primary, or it became one. What its clients did before is unknown. */
    uint64_t inherited_ms;
    /* The counters include the agent's trials and autovacuum, so a single event proves nothing. */
    uint64_t write_ms[2]; /* the newest samples with committed writes, newest first */
    uint64_t writing_ms;  /* since when it has had those without a pause */
    uint64_t commit_ms;   /* the newest sample with a commit other than that of a login */
    uint64_t login_ms[3]; /* the newest logins, likewise */
    uint64_t logins_ms;   /* when it last had logins regularly */
    uint64_t used_ms;     /* when it last had those, or writes regularly, or an open session */
};

/* A role whose sessions were seen in a database. */
struct watched_login {
    char database[NAME_LEN], role[NAME_LEN];
    uint64_t newest_start; /* of its sessions, by the server's clock */
    uint64_t login_ms, seen_ms;
};

/* One of the roles that were altered last. */
struct watched_role {
    char name[NAME_LEN];
    uint64_t version, changed_ms;
    bool retired; /* it may not log in */
};

/* The errors with one database, role and SQLSTATE. */
struct counted_error {
    struct logged_error last;
    enum error_kind kind;
    bool known; /* the server has this database and role, so a stranger's errors never displace it */
    uint64_t count, last_ms;
    struct streak {
        uint64_t since_ms, count, longest_pause_ms;
        unsigned survived;  /* the samples in which the database has worked all the same */
        uint64_t worked_ms; /* the newest of them */
        unsigned commits;   /* the samples in which the database has committed anything */
        bool has_statement; /* the log has shown a statement that failed so, ... */
        bool has_write;     /* ... and one that writes */
        bool ended_writes;  /* the database was written steadily until the streak began */
    } streak;
};

/* Starts zeroed. */
struct application_watch {
    uint64_t sampled_ms;
    bool primary;
    uint64_t committed_ms; /* when a sample last showed a committed write in any database */
    char rules[2 * NAME_LEN];
    uint64_t rules_changed_ms;
    char prefix[REASON_LEN];
    const char *unwatched; /* why failing applications cannot be noticed; NULL if they can */
    unsigned open_error;   /* 1 + the index of the error whose further lines may follow in the log; 0 none */
    bool in_statement;     /* those lines have reached its statement */
    unsigned databases_nr, logins_nr, roles_nr, errors_nr;
    struct watched_database databases[WATCHED_DATABASES_MAX];
    struct watched_login logins[WATCHED_LOGINS_MAX];
    struct watched_role roles[WATCHED_ROLES_MAX];
    struct counted_error errors[COUNTED_ERRORS_MAX];
};

/* `readable`: the agent receives what the server logs to its standard error or to the collector's file. */
void application_watch_advance(struct application_watch *watch, const json_t *sample, bool readable, uint64_t now_ms);
/* Takes a line of the log, which need not be an error. */
void application_watch_log(struct application_watch *watch, const char *line, uint64_t now_ms);

/* Each is NULL if there is none. */
const struct watched_database *watched_database(const struct application_watch *watch, const char *name);
const struct watched_login *watched_login(const struct application_watch *watch, const struct logged_error *error);
const struct watched_role *watched_role(const struct application_watch *watch, const char *name);

/* Whether an application that was succeeding has had only this error for `limit_ms`. */
bool application_fails(const struct application_watch *watch, const struct counted_error *e, uint32_t limit_ms);

/* For member_status.applications: a JSON object with the lists "databases" and "errors" of GET /clients, and
 * "unwatched". To be freed; NULL if there is nothing to say. */
char *application_watch_text(const struct application_watch *watch);

#endif
