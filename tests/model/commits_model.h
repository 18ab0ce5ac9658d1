/* The model of whom commits wait for (README.md): model_commits.c walks through histories and judges them, and
 * commits_agent.c runs the product's code as the holder's agent. */
#ifndef PGQUORUM_TESTS_COMMITS_MODEL_H
#define PGQUORUM_TESTS_COMMITS_MODEL_H

#include "agent/sync/synchronous.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/raft/state.h"

#include <stdbool.h>
#include <stdint.h>

enum { HOSTS_MAX = 4, EVENTS_MAX = 4 };

enum strictness { STRICT_UNSET, STRICT_FALSE, STRICT_TRUE };

struct cluster {
    unsigned hosts;
    enum sync_mode mode;
    enum strictness strictness;
    bool joining; /* the last host has never caught up */
};

struct host {
    uint64_t lsn;
    bool is_lost;
    uint64_t lost_ms;
    bool is_slow;        /* it gets WAL, but less than the primary writes */
    bool has_caught_up;  /* on its present connection, so its walsender says "streaming" */
    bool is_stopped;     /* a former primary, until its successor has opened */
    uint64_t started_ms; /* its PostgreSQL is starting until then */
    uint64_t agent_ms;   /* its agent was last restarted then; 0 never */
    bool has_streamed;   /* or led */
    bool is_owed;        /* it was synchronous, or has handed over, and has had no fault of its own since */
};

/* What has really happened. */
struct world {
    const struct cluster *cluster;
    uint64_t now_ms;
    struct host hosts[HOSTS_MAX];
    unsigned primary;
    bool is_standby;              /* the holder has yet to be promoted */
    uint64_t opened_ms;           /* 0: its PostgreSQL is not open */
    char names[SYNC_NAMES_LEN];   /* synchronous_standby_names, as loaded ... */
    char written[SYNC_NAMES_LEN]; /* ... and in the file */
    uint64_t acknowledged, acknowledged_ms;
    bool is_accepted; /* the owner has accepted one disk, and no standby has been synchronous since */
    bool is_guarded;  /* commits must wait for a standby, and one has done so */
    bool is_healthy;  /* the set has had a successor, and only agents have restarted since */

    unsigned events_nr;
    struct event {
        uint64_t at_ms;
        unsigned host;
        const char *text;
    } events[EVENTS_MAX];
};

extern const char *const host_names[HOSTS_MAX];

bool host_is_connected(const struct world *w, unsigned host);

/* ---- commits_agent.c ---- */

/* What a history changes of the agent and of the replicated state. */
struct saved_agent {
    struct agent_sync sync;
    struct state_lock lock;
    struct state_sync set;
    bool counts[HOSTS_MAX], one_disk_accepted, requested;
    uint64_t index;
};
void holder_save(struct saved_agent *ret);
void holder_restore(const struct saved_agent *saved);

void holder_create_cluster(const struct world *w);
/* Gives the lock to w->primary. */
void holder_change(const struct world *w, bool by_switchover);
void holder_restart_agent(void);
/* False if the state machine refuses. */
bool holder_accept_one_disk(void);
/* One decision. Returns whether PostgreSQL may open. */
bool holder_step(struct world *w);
const struct state_sync *holder_set(void);

#endif
