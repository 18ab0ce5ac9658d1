/* A site is a group of members that can be lost together, such as a data center. These functions read the members'
 * sites and the site mode from the replicated state (docs/layouts/sites.md). Pure. */
#ifndef PGQUORUM_SITES_H
#define PGQUORUM_SITES_H

#include "pgquorum/config/dynconf.h"
#include "pgquorum/raft/state.h"

/* A member's site is stored among the tags of its record. */
#define SITE_TAG "pgquorum.site"

/* "" if the member has none, or is unknown. */
const char *site_of(const struct state *s, const char *member);
/* The site of the lock holder, or of the last one while the lock is free. */
const char *sites_home(const struct state *s);
/* Whether site_mode can take effect. It cannot in a standby cluster. */
bool sites_usable(const struct dynconf *d);
/* Returns the configured site_mode if it can take effect, or else SITES_LABELS. */
enum site_mode sites_mode(const struct dynconf *d);
/* Both are sites, and not the same. A member without a site is never counted as remote. */
bool sites_differ(const char *a, const char *b);
/* A request for any member of a site has this mark and the site in place of its candidate. No member's name has a
 * slash, so the previous release finds no such candidate, and drops the request. */
#define REQUEST_SITE_MARK "/"
/* The site that the request asks for; "" none. */
const char *request_site(const struct state_request *request);
/* Whether the synchronous set proves that members outside `site` have every acknowledged commit, so that one of them
 * may take over if the site is lost (S82). For a moment after a standby has left the set, the result can be false
 * although they do. */
bool sites_commits_survive(const struct state *s, const char *site);

#endif
