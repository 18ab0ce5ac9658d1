/* What this host lacks of the locales and libraries that some data needs (join/needs.h). */
#ifndef PGQUORUM_CLI_SETUP_UNMET_H
#define PGQUORUM_CLI_SETUP_UNMET_H

#include <jansson.h>

struct setup;

/* As needs_unmet(), for the server's user and this host's PostgreSQL. It sets "libdir" in `needs`. */
json_t *setup_unmet_needs(const struct setup *setup, json_t *needs);

#endif
