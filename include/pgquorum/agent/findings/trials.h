#ifndef PGQUORUM_TRIALS_H
#define PGQUORUM_TRIALS_H

#include "pgquorum/agent/forecast.h"

/* A member tries the paths that clients and other members depend on (trials.def, services/health/trials.c), and
 * publishes the outcome as member_status.trials. These functions read it, and are pure.
 *
 * The object has a key for each trial that applies to the member, with these keys:
 *   passed, postponed   the numbers of targets with a recent success, and without a spare connection
 *   targets             of the trial "databases": their number
 *   failed or untried   the first target with a lasting failure, or else with a lasting lack of a result
 *   error               why; it quotes no value from a local file
 *   also_failed         further targets with a lasting failure, each with "failed" and "error"
 *   role                after a failure, the name with which it has tried to log in
 *   result              see trials.def. Of "databases": "sequence" is the one nearest to its end, and
 *                       "sequences" has those of further databases */

enum trial {
#define TRIAL(name, ...) TRIAL_##name,
#include "pgquorum/agent/findings/trials.def"
#undef TRIAL
    TRIALS
};

enum trial_against {
    AGAINST_SELF,        /* the member's own PostgreSQL, as the superuser */
    AGAINST_SELF_15,     /* likewise, from PostgreSQL 15 */
    AGAINST_PRIMARY,     /* likewise, while it is the primary */
    AGAINST_DATABASES,   /* likewise, in each database but the templates */
    AGAINST_PGBOUNCER,   /* its PgBouncer, if that is active and the agent manages its logins */
    AGAINST_REPLICATION, /* each member of trial_reaches(), as the replication role */
    AGAINST_REWIND,      /* likewise as the rewind role, with use_pg_rewind */
};

enum { TRIAL_RECENT_INTERVALS = 3 };

struct trial_row {
    const char *name, *what, *limit, *query;
    enum trial_against against;
    unsigned every_s;
    bool ends_may_stop;
};
extern const struct trial_row trial_rows[TRIALS];

static inline bool trial_between_members(const struct trial_row *row)
{
    return row->against == AGAINST_REPLICATION || row->against == AGAINST_REWIND;
}

/* Whether the member with the status `from` tries its logins at `to`, which runs and could become its source. */
bool trial_reaches(const struct member_status *from, const struct agent_member *to);
/* A new reference to the result that the member has published; NULL none. */
json_t *trial_result(const struct member_status *s, enum trial trial);
/* Whether this error of a login to one database would meet its clients too. */
bool trial_error_refuses_clients(const char *error);
/* False, with the reason, if a trial of this member that a stop depends on has failed or is missing. */
bool trials_allow_stop(const struct forecast *f, const struct forecast_member *m, char *ret, size_t size);

#endif
