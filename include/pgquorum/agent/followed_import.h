/* The state of a `database import --follow` (cli/database/import.h), as both the agent and the command judge it. Pure.
 *
 * Such an import has one name for its database, role, subscription, publication and slot. Its record is a JSON object
 * in the comment of that role, so it is replicated with the rows:
 *
 *   database   the name that the database will get
 *   phase      copying --> following --> stopped --> finished; `--cancel` leads from the first two to stopped
 *   system, timeline, cluster   where the import began: system identifier, timeline ID and cluster identity */
#ifndef PGQUORUM_FOLLOWED_IMPORT_H
#define PGQUORUM_FOLLOWED_IMPORT_H

#include "pgquorum/pgdata/data_facts.h"
#include "pgquorum/raft/state.h"

#include <jansson.h>

#define FOLLOW_PREFIX "pgquorum_follow_"
#define FOLLOW_PATTERN "'^" FOLLOW_PREFIX "[0-9a-f]{12}$'"
/* The roles `r` of these imports, each with its `record`, its subscription `s`, and whether it is `attended`: a command
 * that works on an import has its name as application_name. */
#define FOLLOWED_IMPORTS                                                                                      \
    " FROM pg_roles r LEFT JOIN pg_subscription s ON subname = rolname,"                                      \
    " shobj_description(r.oid, 'pg_authid') record, LATERAL (SELECT EXISTS (SELECT FROM pg_stat_activity"     \
    "  WHERE application_name = rolname AND usename = session_user AND pid <> pg_backend_pid())) a(attended)" \
    " WHERE rolname ~ " FOLLOW_PATTERN

#define IMPORT_PHASE_COPYING "copying"
#define IMPORT_PHASE_FOLLOWING "following"
#define IMPORT_PHASE_STOPPED "stopped"   /* the subscription will never run again */
#define IMPORT_PHASE_FINISHED "finished" /* the database has its name, but the source still has the slot */

enum import_state {
    IMPORT_AT_WORK,   /* a command copies the database, or ends the import */
    IMPORT_FOLLOWING, /* only this one can be finished (S321) */
    IMPORT_UNCERTAIN, /* the last change of primary is not recorded yet */
    IMPORT_INTERRUPTED,
    IMPORT_LACKS_ROWS,
    IMPORT_RESTORED, /* the slot belongs to the original, so nothing may contact the source (S323) */
    IMPORT_FINISHED,
};

struct import_facts {
    const json_t *record;
    bool attended;
    const char *cluster; /* its identity; NULL not known */
    uint64_t system_id;  /* of the primary, like the next three */
    uint32_t timeline;
    const struct pg_history_line *forks; /* the ancestors of that timeline, oldest first */
    unsigned forks_nr;
    const struct state *state; /* only its history is read */
};

enum import_state import_state(const struct import_facts *facts);
const char *import_state_name(enum import_state state);
/* It follows "the import of NAME". */
const char *import_state_text(enum import_state state);

/* Sets "steady" in each of `imports`, the agent's rows with "name", "worker", "received" and "busy". `before` has the
 * rows of the last call. A worker that only receives again what an earlier one had is not steady, however old it is. */
void imports_judge_progress(json_t *imports, const json_t *before);

#endif
