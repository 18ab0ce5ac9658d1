#include "pgquorum/sites.h"

const char *site_of(const struct state *s, const char *member)
{
    const struct state_member *m = state_find_member(s, member);

    return m != NULL ? m->site : "";
}

const char *sites_home(const struct state *s)
{
    return site_of(s, s->lock.holder);
}

enum site_mode sites_mode(const struct state *s, const struct dynconf *d)
{
    return d->standby_cluster == NULL && state_all_run(s, "0.4.0") ? d->site_mode : SITES_LABELS;
}
