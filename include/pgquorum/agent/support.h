/* What GET /logs and `doctor --bundle` share: the ends of log files, and the removal of secrets. That is a
 * courtesy to an administrator, and cannot find every one. The bundle is passed on, so it also goes through
 * conceal.h. */
#ifndef PGQUORUM_SUPPORT_H
#define PGQUORUM_SUPPORT_H

#include "pgquorum/config/config.h"

#include <sys/types.h>

/* Blocking. Both return a descriptor for reading, or -1. */
int open_regular(const char *path);
int open_collector_file(const char *data_dir);
/* Blocking. `ret` has room for 2 * PG_PATH_LEN bytes. False without a logging collector. */
bool collector_file_path(const char *data_dir, char *ret);
/* Blocking. Adds "agent_file" and "postgresql_file" to `logs`, if they exist and belong to `owner`. Either
 * directory may be NULL. */
void support_read_logs(json_t *logs, const char *log_dir, const char *data_dir, uid_t owner);

/* Both add the values of secrets to an array: those of a configuration, and, blocking, those that the agent manages. */
void support_config_secrets(json_t *secrets, const struct config *config);
void support_stored_secrets(json_t *secrets, const char *state_dir);

/* Returns the text as a JSON string, without those values, and with each message cut where a secret may begin.
 * `sql`: it may have PostgreSQL's statements, whose literals are cut too. NULL when out of memory. */
json_t *support_redact(const char *text, const json_t *secrets, bool sql);
/* Returns a client's statement on one line, cut before its first literal and redacted likewise; else JSON's null. */
json_t *support_statement(const char *query);

#endif
