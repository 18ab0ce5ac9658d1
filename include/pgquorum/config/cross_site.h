/* Patroni's synchronous_cross_site chooses synchronous standbys by site. Here site_mode does that, and no value of the
 * one equals a value of the other. So the owner must choose a site_mode, or would lose a guarantee unawares. Pure. */
#ifndef PGQUORUM_CROSS_SITE_H
#define PGQUORUM_CROSS_SITE_H

#include <jansson.h>
#include <stdbool.h>

#define CROSS_SITE_KEY "synchronous_cross_site"

/* False if the dynamic configuration has a value other than `any`, and no site_mode. The message then names the nearest
 * mode, and how it differs. */
bool cross_site_is_settled(const json_t *document, char *errmsg);
/* The same for a change. A value that is stored already does not block other changes. `before` may be NULL. */
bool cross_site_change_valid(const json_t *before, const json_t *after, char *errmsg);

#endif
