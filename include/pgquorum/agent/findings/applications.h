/* Whether the applications of one server succeed. Pure; no decision reads any of this (S120).
 *
 * PostgreSQL logs every failure with its database and role, but no success. So the errors come from the log, and the
 * evidence of success from samples (APPLICATIONS_QUERY in clients_query.h): each database's counters, and the sessions
 * that happen to be open. applications.c collects both, and application_failure.c judges them. */
#ifndef PGQUORUM_APPLICATIONS_H
#define PGQUORUM_APPLICATIONS_H

#include "pgquorum/agent/findings/error_history.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/findings/sqlstates.h"
#include "pgquorum/pgdata/server_log.h"

#include <jansson.h>

enum {
    WATCHED_DATABASES_MAX = 512,
    WATCHED_LOGINS_MAX = 256,
    WATCHED_ROLES_MAX = 8,
    COUNTED_ERRORS_MAX = 64,
    OWN_SESSIONS_MAX = 32,
    ERROR_PAUSE_MS = 70000,  /* a longer pause ends a streak of errors; a job that fails every minute has none */
    EVIDENCE_LAG_MS = 30000, /* a sample can show a success so much later */
    SURVIVED_ENOUGH = 4,
    STREAK_MIN = 8, /* more errors than a person causes by hand */
};

/* All times are 0 for never. */
struct watched_database {
    char name[NAME_LEN];
    char owner[NAME_LEN];                        /* "" if that is a superuser */
    uint64_t commits, rollbacks, rows, sessions; /* PostgreSQL's counters */
    uint32_t commits_per_second;
    bool counts_logins; /* `sessions` is known, and is not swamped by the agent's own */
    bool counts_rollbacks;
    bool is_agents;
    uint64_t listed_ms;
    /* When this agent found the server as a primary, or it became one. What its clients did before is unknown. */
    uint64_t inherited_ms;
    bool has_history;      /* the history of errors covers that time */
    bool has_read_history; /* with the failing reads */
    unsigned written_samples;
    /* The counters include the agent's trials and autovacuum, so a single event proves nothing. */
    uint64_t write_ms[2]; /* the newest samples with committed writes, newest first */
    uint64_t writing_ms;  /* since when it has had those without a pause */
    uint64_t steady_ms;   /* the newest of them that had followed ten minutes of such writes */
    uint64_t rollback_ms; /* the newest sample with a rollback */
    uint64_t login_ms[3]; /* the newest logins, likewise */
    uint64_t logins_ms;   /* when it last had logins regularly */
    uint64_t used_ms;     /* when it last had those, or writes regularly, or an open session */
    uint64_t using_ms;    /* since when it has been used without a pause */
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

/* The errors with one database, role and SQLSTATE. If their messages name only objects, those must be the same too. */
struct counted_error {
    uint32_t id; /* a checksum of all that */
    struct logged_error last;
    enum error_kind kind;
    bool known; /* the server has this database and role, so a stranger's errors never displace it */
    uint64_t count, last_ms;
    struct streak {
        uint64_t since_ms, count, longest_pause_ms;
        unsigned survived;  /* the samples in which the database has worked all the same */
        uint64_t worked_ms; /* the newest of them */
        uint64_t writes;    /* the errors whose statement writes */
        uint64_t rollbacks; /* that the database has counted meanwhile */
        /* As of its start: */
        unsigned written_samples; /* the database's */
        bool after_history;       /* the database's has_history */
        bool after_read_history;  /* and its has_read_history */
        bool after_use;           /* the database had been in use for longer than an error of this streak can pause */
        bool ended_writes;        /* the database was written steadily */
        uint32_t earlier;         /* the error's streaks in the history */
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
    uint64_t dropped_ms;   /* when an error last found no room */
    /* The errors of pgquorum's sessions are no application's. The sampler sets both ways to know such a session. */
    int own_pids[OWN_SESSIONS_MAX];                     /* those that the last sample has seen; 0 none */
    bool (*opened_recently)(int pid, const char *role); /* those that may be younger; may be NULL */
    struct error_history history;
    bool open_writes;    /* the further lines so far have shown a write */
    unsigned open_error; /* 1 + the index of the error whose further lines may follow in the log; 0 none */
    bool in_statement;   /* those lines have reached its statement */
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

bool streak_has_ended(const struct application_watch *watch, const struct counted_error *e, uint64_t now_ms);

struct failure {
    const char *what; /* that the application has had; NULL if there is nothing to report */
    enum finding_level level;
    bool confirmed; /* by the server, so that the error's message is unlikely to be forged */
};

/* What is known about an error once it has repeated for `limit_ms`. */
struct failure application_failure(const struct application_watch *watch, const struct counted_error *e,
                                   uint32_t limit_ms);
/* Adds the harmless streaks to the history. Call after each application_watch_advance(). */
void application_watch_remember(struct application_watch *watch);

/* For member_status.applications: a JSON object with the lists "databases" and "errors" of GET /clients,
 * "unwatched" and "history". A database "has_writers" if the clients that wrote it steadily still write or log in.
 * To be freed; NULL if there is nothing to say. */
char *application_watch_text(const struct application_watch *watch);

#endif
