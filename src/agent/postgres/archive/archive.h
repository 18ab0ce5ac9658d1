/* What the agent knows about the local server's WAL archiving, and how it runs archive_command for files that
 * PostgreSQL will not archive. */
#ifndef PGQUORUM_ARCHIVE_H
#define PGQUORUM_ARCHIVE_H

#include "agent/postgres/conf/connections.h"
#include "os/child.h"
#include "pgdata/wal/archive_command.h"
#include "pgdata/wal/backlog_files.h"
#include "pgquorum/base/buf.h"

struct pg;

enum { ARCHIVE_COMMAND_MS = 300000 };
enum archive_mode { ARCHIVE_UNKNOWN, ARCHIVE_OFF, ARCHIVE_ON, ARCHIVE_ALWAYS };
struct archive {
    enum archive_mode mode;
    char *command;                 /* archive_command, NULL not known yet */
    unsigned command_changes;      /* each may have left a gap in the archive */
    bool own;                      /* that command is from `backup setup`, and no library takes its place */
    bool library;                  /* archive_library is set */
    char failed[BACKLOG_NAME_LEN]; /* the archiver's last attempt failed on this file, "" not so */
    struct local_query query;
    uint64_t asked_ms;
    uint64_t segment;   /* 1 + the number of the WAL segment that was current at the last check; 0 none */
    unsigned asks_left; /* queries of pg_stat_archiver that are still due */
};
bool archive_has_command(const struct archive *archive);
/* False only for pgBackRest, which is known to refuse a different segment of the same name. */
bool archive_may_overwrite(const struct archive *archive);
/* Whether the server runs with archive_mode off, and neither backups nor a command are configured. A missing command
 * alone does not end archiving: PostgreSQL then keeps its WAL for the next one. */
bool archive_has_ended(const struct pg *pg);
/* Runs the command for a file in `dir`, which is relative to the data directory. */
int archive_command_start(struct pg *pg, const char *dir, const char *name, child_cb cb, struct child **ret,
                          char *errmsg);
/* Whether the server has a restore_command that reads this cluster's archive. */
bool archive_can_fetch(const struct pg *pg);
/* Runs that command, without the filter. It writes `file` in pg_wal. */
int archive_fetch_start(struct pg *pg, const char *name, const char *file, child_cb cb, struct child **ret,
                        char *errmsg);
/* Fetches the archive's copy of a file in `dir` as BACKLOG_COPY there, also while no server runs. False if there is no
 * way to. */
bool archive_copy_start(struct pg *pg, const char *dir, const char *name, child_cb cb, struct child **ret);
/* Changes the archive_command in a standby's parameters so that it fails once the server is no standby. Started or
 * promoted by hand, it would archive its own WAL under the primary's names (S151). False without memory. */
bool archive_add_standby_guard(json_t *parameters);
void archive_set_command(struct pg *pg, const char *setting);
void archive_set_mode(struct pg *pg, const char *mode);
void archive_status_read(struct pg *pg); /* PG_EVENT_STATUS_READ */
/* The value that seq_parameter() has read. It may have several lines. */
const char *archive_parameter(struct pg *pg);
/* Keeps `failed` and facts.last_archived up to date. It queries only while the archiver has work. */
void archive_check_failure(struct pg *pg, bool files_wait);
void archive_close(struct pg *pg);

#endif
