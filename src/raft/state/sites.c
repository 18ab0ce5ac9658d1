#include "pgquorum/sites.h"

#include <string.h>

const char *site_of(const struct state *s, const char *member)
{
    const struct state_member *m = state_find_member(s, member);

    return m != NULL ? m->site : "";
}

const char *sites_home(const struct state *s)
{
    return site_of(s, s->lock.holder);
}

/* A member that was just admitted has no version yet. That must not suspend a promise. */
bool sites_usable(const struct state *s, const struct dynconf *d)
{
    for (const struct state_member *m = s->members; m < s->members + s->members_nr; m++) {
        if (m->version[0] != '\0' && strverscmp(m->version, "0.4.0") < 0)
            return false;
    }
    return d->standby_cluster == NULL;
}

enum site_mode sites_mode(const struct state *s, const struct dynconf *d)
{
    return sites_usable(s, d) ? d->site_mode : SITES_LABELS;
}
