/* Derives the paths, the settings and the local address of PostgreSQL from the agent's configuration. */
#ifndef PGQUORUM_CONFIGURED_H
#define PGQUORUM_CONFIGURED_H

#include "os/fs.h"
#include "pgdata/conf/server_program.h"
#include "pgquorum/config/config.h"

struct pg;

/* Takes a new local configuration, or leaves everything as it is and returns ERR_INVALID. */
int pg_configure(struct pg *pg, const struct config *config, char *errmsg);
/* Sets the server's local address from the newest configuration. It does nothing while a server runs, which still
 * listens at the old one. */
void pg_new_address(struct pg *pg);

/* Sets pg->config_dir, by the configuration and pg->layout. */
void pg_new_config_dir(struct pg *pg);

/* The directory of the programs for the data's major version (pgquorum/config/programs.h); "" stands for PATH. */
const char *pg_bin_dir(const struct pg *pg);
/* "<bin_dir>/<name>", by bin_name. */
const char *pg_bin(const struct pg *pg, const char *name, char ret[PG_PATH_LEN]);
/* Describes this server's program, so that the thread pool can ask it about a configuration. */
void server_program_init(struct server_program *program, const struct pg *pg);
void pg_data_path(const struct pg *pg, const char *name, char ret[PG_PATH_LEN]); /* "<data_dir>/<name>" */
/* The generated postgresql.conf, and the file that it includes. */
void settings_conf_path(const struct pg *pg, char ret[PG_PATH_LEN]);
void settings_include(const struct pg *pg, char ret[PG_PATH_LEN]);
/* "--config-file=..." for the server program. */
const char *settings_config_option(const struct pg *pg, char ret[PG_PATH_LEN + 32]);
/* The file of struct reinit_record. */
void reinits_path(const struct pg *pg, char ret[PG_PATH_LEN]);
/* The path of the record of the settings in effect (in_effect.h); "" if the node has no directory for it. It is outside
 * the data directory, which may be replaced by another member's. */
void in_effect_path(const struct pg *pg, char *ret, size_t len);

/* A setting that may be local or dynamic. */
const json_t *pg_setting(const struct pg *pg, const char *key);
const char *pg_setting_text(const struct pg *pg, const char *key);
uint64_t pg_ctl_timeout_ms(const struct pg *pg);
/* The lines of one of the access_files for a role; NULL none. */
const json_t *settings_access_list(const struct pg *pg, const char *setting, const char *role);

void absolute_path(const char *path, char ret[2 * PG_PATH_LEN]);
/* A new object with the parameters for the section `backup`; NULL without one. */
json_t *pg_archiving(const struct pg *pg, const json_t *dynamic_config);

#endif
