/* Runs the operator's callbacks (on_start, on_stop, on_role_change and others) when PostgreSQL's state changes. The
 * agent remembers what it has announced, so that it announces each change once. */
#ifndef PGQUORUM_AGENT_CALLBACKS_H
#define PGQUORUM_AGENT_CALLBACKS_H

#include "pgquorum/agent/agent.h"

struct agent_callbacks {
    bool start_due;      /* a start is announced once its clients are admitted */
    bool started_once;   /* on_start has run in this process */
    bool up;             /* on_start or the like has run, and no on_stop since */
    enum pg_role role;   /* announced last */
    uint64_t deposed_ms; /* since when a former primary is down and on_role_change is owed; 0 not so */
    unsigned reloads;    /* of PostgreSQL, as last announced */
};

enum pg_role agent_standby_role(const struct agent *a); /* of a standby here: replica or standby leader */
void agent_callback(struct agent *a, const char *action, enum pg_role role);
void agent_callback_started(struct agent *a, enum pg_role role);
void agent_callback_promoted(struct agent *a);
void agent_callback_stopped(struct agent *a);
void agent_run_callbacks(struct agent *a);

#endif
