/* The default of synchronous_mode, and the servers that it must leave alone. Pure.
 *
 * A configuration that names no mode runs in `quorum`. But Patroni, a plain PostgreSQL and release 0.8.0 replicate
 * asynchronously without that key, and their owner may have settings that a mode would override or bring to life.
 * Such a cluster gets `synchronous_mode: off` stored, once, before the default applies (agent/safe_defaults.h). */
#ifndef PGQUORUM_DEFAULT_MODE_H
#define PGQUORUM_DEFAULT_MODE_H

#include <jansson.h>
#include <stdbool.h>

#define MODE_KEY "synchronous_mode"

/* For an owner who expects Patroni's default. It follows a sentence that says where synchronous_mode is missing. */
#define TEXT_DEFAULT_MODE                                                                                          \
    "Its default is quorum: commits will wait for a standby, and /async then answers 503 on those standbys. With " \
    "`synchronous_mode: off` the cluster keeps Patroni's behaviour"

/* An SQL condition: the server, a database or a role has synchronous_commit = remote_apply. The agent's sessions
 * override that parameter, so the server's value is read from the files. */
#define SQL_HAS_REMOTE_APPLY                                                                                 \
    "(coalesce((SELECT lower(setting) = 'remote_apply' FROM pg_file_settings"                                \
    "  WHERE lower(name) = 'synchronous_commit' ORDER BY seqno DESC LIMIT 1), false) OR EXISTS (SELECT FROM" \
    "  pg_db_role_setting, unnest(setconfig) c WHERE lower(c) = 'synchronous_commit=remote_apply'))"

/* What a primary uses, wherever it is set. */
struct server_replication {
    bool own_names; /* a synchronous_standby_names that no manager has chosen */
    bool remote_apply;
    const json_t *standby_tags; /* an array with the tags of each standby; NULL none */
};

/* In all of these, `document` is a dynamic configuration, and `local` the section `postgresql` of the node's file. */

bool mode_is_named(const json_t *document);
/* Whether either of them sets synchronous_standby_names for a primary. */
bool mode_overrides_names(const json_t *document, const json_t *local);
/* What a mode would bring to life among the configured settings; NULL if nothing. */
const char *dormant_setting(const json_t *document, const json_t *local);
/* Why an existing cluster has to stay asynchronous. NULL if the default may apply, or if the document names a mode. */
const char *default_mode_conflict(const json_t *document, const json_t *local, struct server_replication server);
/* These two write the mode into a document that names none. */
void mode_name_off(json_t *document);
void mode_name_default(json_t *document);

/* Whether a member with these tags is never synchronous. */
bool tags_bar_synchronous(const json_t *tags);

#endif
