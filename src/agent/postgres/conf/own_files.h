/* Keeps the generated configuration files the agent's. Another program, such as a former HA manager or a configuration
 * management, may overwrite them and have PostgreSQL load them. Commits may then wait for no standby, and WAL may be
 * discarded. So the settings are applied again after each reload, however often that happens, and once a minute, except
 * in a pause. The foreign text is kept in raft.data_dir, and reported. */
#ifndef PGQUORUM_OWN_FILES_H
#define PGQUORUM_OWN_FILES_H

#include "pgquorum/base/log.h"
#include "pgquorum/pgdata/pgconf.h"

#include <stdbool.h>
#include <stdint.h>

struct file_action;
struct files;
struct pg;

enum { OWN_FILES = 1 + ACCESS_FILES }; /* postgresql.conf comes first */

struct own_files {
    /* What this agent has last written; NULL nothing. Only file actions use these, and they run in turn. */
    char *texts[OWN_FILES];
    uint64_t login_settings; /* pg_facts.login_settings when the files were last checked; it changes with each reload */
    uint64_t checked_ms;
    struct log_once said;
};

/* True if the server may have loaded other settings. The caller then applies ours. */
bool own_files_check_begins(struct pg *pg);
/* Makes `files` notice foreign text. They must be for a running server: a stopped one's may come from a copy. */
void own_files_watch(const struct pg *pg, struct files *files);

/* File actions. The first writes the action's text. The second keeps the text that was last written. The third leaves
 * the file to the operator. */
int own_files_write(struct files *files, const struct file_action *action);
int own_files_keep(struct files *files, const struct file_action *action);
int own_files_release(struct files *files, const struct file_action *action);

/* After watched `files` are written, or have failed. Updates facts.overwritten. */
void own_files_written(struct pg *pg, const struct files *files);
/* Once no file action runs. */
void own_files_free(struct own_files *own);

#endif
