#ifndef PGQUORUM_POOLER_POOLER_H
#define PGQUORUM_POOLER_POOLER_H

/* Decides, one step at a time, how this agent pauses one PgBouncer for a move (move.h), points it at the primary and
 * resumes it. A file, the record, notes each pause beforehand, so that a restarted agent can end it. Pure.
 *
 *           request, found running               recorded, no logins            PAUSE ended
 *   ACTIVE ───────────────────────► PREPARING ──────────────────────► PAUSING ─────────────► PAUSED ◄── record found
 *    ▲ ▲ │ ◄──── request ended ────    ▲                                 │                    │  │
 *    │ │ │                             └───────── found running ─────────┼────────────────────┘  │ move ended
 *    │ │ └─ found paused ─► HELD ◄────────────── already paused ─────────┘                       ▼
 *    │ └─── found running ───┘                                                                RESUMING ─► ACTIVE
 *    └────── claim withdrawn ── WATCHING ── the claimant is lost or late ────────────────────────┘
 *
 * HELD is an operator's pause, which is never resumed. WATCHING, entered from ACTIVE or HELD, stands in for another
 * agent that pauses a remote pooler. In every state a local pooler is pointed at the primary before anything else.
 *
 * In session pooling PAUSE holds only new clients, and ends when the others have left. So the move does not wait for
 * it: the primary drains those clients like direct ones, and its stop ends the PAUSE.
 *
 * Invariant: PAUSE and KILL, which pauses a database, are sent only while a record of them exists, and the record is
 * erased only when the pooler has been resumed or the pause is known not to be pgquorum's. */

#include <stdbool.h>
#include <stdint.h>

enum pooler_state {
    POOLER_ACTIVE,
    POOLER_HELD,
    POOLER_PREPARING,
    POOLER_PAUSING,
    POOLER_PAUSED,
    POOLER_RESUMING,
    POOLER_WATCHING,
};

enum pooler_step {
    STEP_NONE,
    /* files */
    STEP_READ_RECORD,
    STEP_RECORD_PAUSE,
    STEP_RECORD_KILL,
    STEP_ERASE_RECORD,
    STEP_WRITE_INCLUDE,
    /* the admin console */
    STEP_INSPECT,
    STEP_RELOAD,
    STEP_COUNT_LOGINS,
    STEP_PAUSE,
    STEP_RESUME,
    STEP_FIND_STALE,
    STEP_KILL,
    STEP_RESUME_KILLED,
};

enum pooler_record {
    RECORD_UNREAD,
    RECORD_NONE,
    RECORD_OBSOLETE, /* a file may exist, and means nothing */
    RECORD_PAUSE,
    RECORD_KILL,
};

/* How far the include file, which names the primary, has taken effect. */
enum pooler_route {
    ROUTE_UNWRITTEN,
    ROUTE_WRITTEN,
    ROUTE_OUTDATED, /* PgBouncer has other contents loaded */
    ROUTE_RELOADED,
    ROUTE_LOADED,
};

/* Dropping the connections to a former primary. */
enum pooler_sweep {
    SWEEP_NONE,
    SWEEP_DUE,
    SWEEP_FOUND,
};

/* Another agent's pause of this remote pooler. */
enum pooler_claim {
    CLAIM_NONE,
    CLAIM_LIVE,
    CLAIM_LOST,
};

struct pooler {
    bool remote;
    enum pooler_state state;
    enum pooler_step step; /* running */
    enum pooler_record record;
    enum pooler_route route;
    enum pooler_sweep sweep;
    uint32_t route_version;
    uint64_t request, takeover;
    bool probing;      /* the running STEP_INSPECT has to find out whether the pooler is paused */
    bool quiet;        /* PREPARING: no server login was in progress a moment ago */
    bool by_session;   /* all its pools were in session mode then */
    bool excused;      /* the move does not wait for this pooler */
    bool hung;         /* the last console step timed out */
    uint64_t until_ms; /* of PREPARING's and WATCHING's wait; 0 not begun */
    uint64_t sweep_until_ms;
    uint64_t inspect_ms, logins_ms, console_ms, record_ms, route_ms; /* earliest times of the next attempts */
};

struct pooler_input {
    uint64_t now_ms;
    uint32_t drain_timeout_ms;
    uint64_t request;        /* to pause this pooler, 0 none */
    bool moving;             /* a pause has to last */
    uint32_t route_version;  /* of the wanted include file */
    uint64_t takeover;       /* epoch in which this node took the lock without a planned stop, 0 none */
    enum pooler_claim claim; /* for a remote pooler */
    bool witnessed;          /* the other agents have recorded this agent's claim */
};

enum pooler_outcome {
    OUTCOME_OK,
    OUTCOME_FAILED,
    OUTCOME_TIMEOUT,
    OUTCOME_ALREADY_PAUSED, /* STEP_PAUSE, STEP_KILL */
};

struct pooler_result {
    enum pooler_outcome outcome;
    enum pooler_record record; /* STEP_READ_RECORD */
    bool paused;               /* STEP_INSPECT */
    bool outdated;             /* STEP_INSPECT: the written include file is not in effect */
    bool doubted;              /* STEP_INSPECT: the access rules may not be in effect */
    bool elsewhere;            /* STEP_INSPECT: the one in effect names another server */
    bool by_session;           /* STEP_COUNT_LOGINS: it has pools, and all are in session mode */
    unsigned count;            /* STEP_COUNT_LOGINS, STEP_FIND_STALE */
};

/* The step to start now, or STEP_NONE. Each started step is followed by one pooler_finish(). */
enum pooler_step pooler_advance(struct pooler *p, const struct pooler_input *in);
void pooler_finish(struct pooler *p, const struct pooler_result *result, uint64_t now_ms);
/* The console connection broke while idle: PgBouncer may have restarted, which ends a pause. */
void pooler_disconnected(struct pooler *p);
/* The path of the include file or the login may have changed. */
void pooler_reconfigured(struct pooler *p);
/* When to call pooler_advance() again if nothing happens. */
uint64_t pooler_due_ms(const struct pooler *p, uint64_t now_ms);
/* Whether the primary may stop without waiting any longer for this pooler. */
bool pooler_ready(const struct pooler *p, uint64_t request);
/* Whether no step is running, and nothing is left to resume. */
bool pooler_settled(const struct pooler *p);

#endif
