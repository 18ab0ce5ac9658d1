#ifndef PGQUORUM_PGCONF_H
#define PGQUORUM_PGCONF_H

#include "pgquorum/base/buf.h"
#include "pgquorum/pgdata/pgparse.h"
#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/* Texts of PostgreSQL's configuration, made from the local `postgresql` section and the dynamic one
 * (configuration.md 1.1, 3, 6, 7, 8). Pure: values in, texts out. */

/* A `postgresql` key that may be local or dynamic: the local value replaces the dynamic one as a
 * whole. Borrowed; NULL when neither has it. Not for `parameters` and `use_slots`. */
const json_t *pgconf_setting(const json_t *local, const json_t *dynamic, const char *key);
/* Same, as a text (strings only) or a boolean (default def). */
const char *pgconf_setting_text(const json_t *local, const json_t *dynamic, const char *key);

/* A minor update has brought this parameter, and consumers need it from the first start after that update. So it may be
 * configured in advance, and is left out for a server that lacks it. */
#define PGCONF_PLUGIN_LIST "output_plugin_libraries"

/* The files that a list of lines generates. The list `SETTING_ROLE` replaces `SETTING` in that role. */
enum { ACCESS_HBA, ACCESS_IDENT, ACCESS_HOSTS, ACCESS_FILES };
extern const struct access_file {
    const char *setting;
    const char *parameter; /* if it is set, it names the operator's own file */
    const char *name;
    unsigned since; /* the first major version with this file */
} access_files[ACCESS_FILES];
/* The file of a key such as "pg_hba_replica"; NULL for any other key. */
const struct access_file *access_file_of(const char *key);

struct pgconf_in {
    const json_t *local, *dynamic; /* `postgresql` sections, either may be NULL */
    const json_t *standby_cluster; /* NULL or the active section */
    const json_t *archiving;       /* defaults from backup_parameters(); NULL none */
    bool archiving_ended;          /* the server still has archive_mode from them, and would keep all WAL */
    unsigned major;                /* PostgreSQL 12, 13, ... */
    bool syncfs;                   /* on this host, syncfs() is as safe as an fsync() of each file */
    const char *scope;
    const char *listen_addresses;
    int port;
    const char *config_dir;
    const char *include;          /* file that the generated one includes */
    const char *sync_names;       /* the agent's synchronous_standby_names; NULL = the user's own */
    bool sync_mode;               /* the agent chooses the synchronous standbys */
    uint64_t epoch;               /* pgquorum.epoch, 0 = none */
    bool standby;                 /* will run as a standby */
    bool paused;                  /* nobody would start it again */
    bool archive_only;            /* a standby that has not streamed for a while, and has a restore_command */
    bool remote;                  /* ... as the leader of a standby cluster */
    bool lacks_plugin_list;       /* the running server does; the installed program may already be newer */
    bool logical_slots;           /* standbys hold copies of logical slots */
    bool no_feedback;             /* ... and say for now that these need no rows */
    bool no_slot_sync;            /* ... but PostgreSQL does not synchronise them here */
    const char *awaited_slots;    /* consumers do not get ahead of these, with commas; NULL or "" nobody */
    bool awaited_slots_win;       /* ... also if the parameters have a list of their own */
    const char *primary_conninfo; /* NULL: follows nobody */
    const char *primary_slot_name;    /* NULL: none */
    const struct controldata *limits; /* a standby may not have less than these; NULL unknown */
    json_t *held; /* an object or NULL; pgconf_parameters() adds what `limits` keep above the configuration, as
                   * NAME: {old_value, new_value} (configuration.md 9) */
    json_t *refused; /* an object or NULL; pgconf_parameters() adds the values that it does not accept, as NAME: reason */
};

/* What the server runs as, as in the names of settings for one role (`pg_hba_replica`). */
const char *pgconf_role(const struct pgconf_in *in);

/* All server parameters that go to postgresql.conf, names in lower case, values as text: new
 * reference, NULL when out of memory. Controlled ones only from `dynamic`, checked; recovery
 * settings left out. Remarks for the operator, one per line, are appended to warnings (may be
 * NULL). */
json_t *pgconf_parameters(const struct pgconf_in *in, struct buf *warnings);
#define PGCONF_STANDBY_RETRY "200ms" /* a standby's default wal_retrieve_retry_interval */
/* The recovery settings likewise. */
json_t *pgconf_recovery(const struct pgconf_in *in);
/* A line that follows the parameters, so that the owner's value stays in the file. */
#define PGCONF_NO_ARCHIVE_TIMEOUT "archive_timeout = '0' # until the archive has caught up"
/* Appends the line that includes this file, if it exists. */
void pgconf_include_if_exists(const char *path, struct buf *out);
/* The whole postgresql.conf. */
void pgconf_text(const struct pgconf_in *in, const json_t *parameters, const json_t *recovery,
                 struct buf *out);
/* Controlled parameters as "--name=value" arguments of the postmaster, NUL-terminated one behind
 * the other; returns how many. */
unsigned pgconf_arguments(const json_t *parameters, struct buf *out);
/* One of the access_files from a list of lines. */
void pgconf_lines(const json_t *list, struct buf *out);
/* The lines alone, for a file that is not ours. */
void pgconf_plain_lines(const json_t *list, struct buf *out);
/* postgresql.auto.conf without the lines that set a recovery parameter or `also` (NULL: none). True when one was dropped.
 */
bool pgconf_filter_auto(const char *text, const char *also, struct buf *out);
/* Lower-case name of the first parameter that the server complains about in its error text (messages in
 * English); false when there is none that fits. */
bool pgconf_bad_parameter(const char *errors, char *ret_name, size_t len);
/* Whether only the dynamic configuration may set the parameter; name in any case. */
bool pgconf_is_controlled(const char *name);
/* The value that a primary gets from the dynamic section `postgresql`. */
int64_t pgconf_max_connections(const json_t *dynamic);
/* The value in `control` (0 if that is NULL) that a standby may not go below; -1 if the parameter is no such limit. */
int64_t pgconf_control_limit(const struct controldata *control, const char *name);
/* Raise a standby's parameters to in->limits, as pgconf_parameters() does. Not 0 when out of memory. */
int pgconf_raise_limits(const struct pgconf_in *in, json_t *parameters);
/* Whether a parameter belongs to recovery; name in any case. */
bool pgconf_is_recovery(const char *name);
/* Whether it is one of the parameters that pgquorum adds to PostgreSQL's; name in any case. */
bool pgconf_is_custom(const char *name);

/* Option list or map (configuration.md 3.4) as "--key=value" or "--key" arguments, NUL-terminated
 * one behind the other, appended to out; *n counts up. Forbidden names (NULL-terminated list) are
 * skipped and named in `refused` (may be NULL). */
void pgconf_options(const json_t *options, const char *const *forbidden, struct buf *out,
                    unsigned *n, struct buf *refused);
/* Whether such options have one of these names, which end with NULL. */
bool pgconf_has_option(const json_t *options, const char *const *names);
/* The WAL directory that such options for initdb or pg_basebackup name, "" none. */
void pgconf_waldir(const json_t *options, char *ret, size_t len);
/* Where pg_basebackup with these options puts the tablespace that the source has at `location`. */
void pgconf_tablespace(const json_t *options, const char *location, char *ret, size_t len);

/* A JSON scalar as PostgreSQL wants it ("on", "off", digits, text); false for null, lists and maps.
 */
bool pgconf_scalar(const json_t *value, char *ret, size_t len);

#endif
