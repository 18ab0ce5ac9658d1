/* How fit a member is to be the primary. Every election and handover goes by this one judgement. Pure. */
#ifndef PGQUORUM_FITNESS_H
#define PGQUORUM_FITNESS_H

#include "pgquorum/raft/status.h"

/* From the mildest fault to the worst. A member's unfitness is the set of its faults, and the smaller number is the
 * fitter member. So the worst fault that only one of two members has decides, and one that both have hides nothing.
 * The values are neither stored nor sent; takeover_forecast.c has a name for each. */
enum unfit {
    UNFIT_SUSPECTED = 1 << 0,  /* damage was reported or replaced, and no scrub has judged it yet */
    UNFIT_DAMAGED = 1 << 1,    /* queries fail on some pages */
    UNFIT_LIBRARY = 1 << 2,    /* all that uses the library fails */
    UNFIT_COLLATION = 1 << 3,  /* its writes would corrupt indexes */
    UNFIT_DISK_FULL = 1 << 4,  /* of the data or the WAL */
    UNFIT_INCOMPLETE = 1 << 5, /* it lacks pages, and its writes could destroy them on the members that have them */
    UNFIT_TABLESPACE = 1 << 6,
    UNFIT_DATABASE = 1 << 7,
    UNFIT_SESSIONS = 1 << 8, /* it refuses every new session */

    UNFIT_PAGES = UNFIT_SUSPECTED | UNFIT_DAMAGED | UNFIT_INCOMPLETE,
    UNFIT_DATA = UNFIT_PAGES | UNFIT_TABLESPACE | UNFIT_DATABASE, /* a copy of the member would have these too */
};

/* The faults that the member is known to have; 0 none. */
unsigned member_unfitness(const struct member_status *s);
/* The faults that the member has not ruled out. A primary that hands over because of a fault avoids a member that may
 * have it too. */
unsigned member_possible_faults(const struct member_status *s, uint32_t wal_segment_size);
/* The member's sync_priority, lowered so that every fitter member comes first. */
int member_status_sync_priority(const struct member_status *s);

struct ha_view;

/* The best standby that is proven free of `cause`, is fitter than the lock holder, and could take over in a switchover
 * now (S100). The name is borrowed from the view; NULL none. */
const char *fitter_successor(const struct ha_view *v, enum unfit cause);
/* Adds the tablespaces without which this member must stay down, because another one may have them (S101). */
void required_tablespaces(const struct ha_view *v, struct tablespace_set *ret);

#endif
