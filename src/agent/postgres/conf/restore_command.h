/* Gives a standby's restore_command the filter of timeline_archive.h, wherever the operator has set it. */
#ifndef PGQUORUM_RESTORE_COMMAND_H
#define PGQUORUM_RESTORE_COMMAND_H

#include "agent/postgres/io/files.h"
#include "agent/postgres/ops/op.h"

#include <jansson.h>

struct restore_command {
    char *included; /* the value in postgresql.base.conf or custom_conf; NULL none */
    bool known;     /* those files have been read since the last reload */
    bool reading;
    bool apply;         /* the settings are to be applied after the reading */
    uint64_t loaded_us; /* when the server last loaded its configuration */
    char *in_file;      /* the command that was last too long for PostgreSQL 12; NULL none */
};

/* Whether this command gets the filter. A standby cluster follows the timelines of another cluster, and without %f a
 * command fetches no history file. */
bool restore_command_needs_filter(const struct pg *pg, const char *command);
/* Sets the filtered command in these recovery settings. False: out of memory. */
bool restore_command_filter(struct pg *pg, bool standby, json_t *recovery, struct files *files);
/* The operator's command in the server's setting: `setting` itself if it has no filter. */
const char *restore_command_of_setting(const struct pg *pg, const char *setting);
/* Reads the included files before a standby starts. */
void seq_included_restore_command(struct pg *pg, op_next after);
/* False while the included files have to be read first. settings_apply() is called afterwards. */
bool restore_command_known(struct pg *pg);
/* PG_EVENT_STATUS_READ: the server may have reloaded its configuration. */
void restore_command_loaded(struct pg *pg);
/* The command that this member has as a standby. To be freed; NULL none. */
char *restore_command_as_standby(const struct pg *pg);
void restore_command_close(struct pg *pg);

#endif
