/* The libraries that the program carries, on disk: the commit module (docs/internals/commit-module.md) and pg_rewind's
 * WAL filter. These functions block. */
#ifndef PGQUORUM_MODULE_FILES_H
#define PGQUORUM_MODULE_FILES_H

#include "os/fs.h"
#include "os/job.h"
#include "pgdata/conf/module_protocol.h"
#include "pgdata/conf/server_program.h"

/* The module's arguments are the last of the postmaster's, and this is the first of them. */
#define MODULE_ARGUMENT "--" MODULE_PARAMETER "=" MODULE_NOT_LOADED

/* Puts the module into `directory`, an absolute path, and has a test postmaster load it. Returns 0, or job->err with
 * the reason why it cannot be used. */
int module_provide(struct job *job, const struct server_program *program, const char *directory,
                   char ret_path[PG_PATH_LEN]);
/* Puts the WAL filter there. Returns 0 or job->err. */
int wal_filter_provide(struct job *job, const char *directory, char ret_path[PG_PATH_LEN]);
/* Removes the module's arguments from postmaster.opts, and keeps that file's modification time. */
void module_forget_arguments(const char *data_dir);

#endif
