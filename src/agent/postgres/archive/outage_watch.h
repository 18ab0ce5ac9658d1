/* Carries out what policy/archive_outage.h decides, after each scan of the backlog. */
#ifndef PGQUORUM_OUTAGE_WATCH_H
#define PGQUORUM_OUTAGE_WATCH_H

#include "pgdata/wal/backlog_files.h"
#include "pgquorum/agent/policy/archive_outage.h"
#include "pgquorum/base/log.h"

struct pg;

struct outage_watch {
    struct outage state;
    bool consent;                   /* backup.give_up_wal */
    bool has_reserve;               /* disk_reserve is set */
    char waiting[BACKLOG_NAME_LEN]; /* the file that the archive should take next, "" none, ... */
    uint64_t waiting_ms;            /* ... and since when it has taken nothing */
    uint64_t shed_bytes, shed_ms;   /* what was removable at the last checkpoint that was requested, and when */
    uint64_t lent_ms;               /* when the newest loan began */
    bool rewind_lacks_room;         /* the last operation was a rewind that met REWIND_NO_ROOM, ... */
    uint64_t rewind_needed_bytes;   /* ... as in its pg_result */
    struct log_once said;
};

/* The part of a task that finds out what room the backlog takes. */
struct outage_probe {
    struct outage state;
    struct wal_retention retention;
    struct volume wal_disk;
    struct backlog_room room;
};

struct outage_probe outage_probe_of(const struct pg *pg);
/* It blocks. */
void outage_probe_run(struct outage_probe *probe, const struct backlog_node *node, const struct backlog_scan *scan);
/* Returns whether the unarchived WAL is to be given up now. */
bool outage_scanned(struct pg *pg, const struct backlog_scan *scan, const struct outage_probe *probe);
/* The archive has taken a file from the agent. */
void outage_note_progress(struct pg *pg);
/* The running operation has its result. */
void outage_note_result(struct pg *pg);
/* Whether a loan is about to let the server start. Its archiver must not push a file while the agent does. */
bool outage_start_is_near(const struct pg *pg);

#endif
