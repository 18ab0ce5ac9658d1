#include "pgquorum/raft/sites.h"
#include "pgquorum/base/array.h"
#include "pgquorum/raft/state.h"
#include "state_private.h"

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

bool sites_usable(const struct dynconf *d)
{
    return d->standby_cluster == NULL;
}

enum site_mode sites_mode(const struct dynconf *d)
{
    return sites_usable(d) ? d->site_mode : SITES_LABELS;
}

bool sites_differ(const char *a, const char *b)
{
    return a[0] != 0 && b[0] != 0 && strcmp(a, b) != 0;
}

const char *request_site(const struct state_request *request)
{
    return request->candidate[0] == REQUEST_SITE_MARK[0] ? request->candidate + 1 : "";
}

bool sites_commits_survive(const struct state *s, const char *site)
{
    unsigned outside = 0;

    for (unsigned i = 0; i < s->sync.standbys_nr; i++)
        outside += sites_differ(site_of(s, s->sync.standbys[i]), site);
    return s->sync.active && (outside > s->sync.quorum || sites_differ(site_of(s, s->sync.primary), site));
}

unsigned state_rule_site_alone(struct state *s, struct command *c, struct state_result *ret)
{
    if (!state_held_at(s, c->site_alone.epoch, ret))
        return 0;
    memcpy(s->site_alone, c->site_alone.site, sizeof(s->site_alone));
    return STATE_MEMBERS;
}
