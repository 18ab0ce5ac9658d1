/* Makes a database copy from a pgBackRest repository (README.md, "Restored copies"). Blocking.
 *
 *   copy_plan ──► copy_restore ──► copy_replay ──► copy_promote   a stopped primary on a new timeline
 *                                       └────────► copy_release   nothing
 *
 * A copy that nobody reads before its promotion takes copy_replay_through in the place of copy_replay.
 *
 * Each step can be killed and repeated. One that fails leaves a message in repository->errmsg. */
#ifndef PGQUORUM_BACKUP_COPY_H
#define PGQUORUM_BACKUP_COPY_H

#include "jobs/common/pgbackrest.h"

struct copy {
    struct pgbackrest *repository;
    const char *data_dir;    /* absolute */
    const char *member_dir;  /* the member's data directory: data_dir itself, or a neighbour of it (neighbours.h) */
    const char *bin_dir;     /* "": PATH is searched */
    const char *home;        /* is created; for the server's socket and log, and a plan's working files */
    const char *wal_dir;     /* beside data_dir; a plan leaves its WAL there (fetched_wal.h). NULL none */
    const char *own_wal;     /* the member's pg_wal, whose history the archive must agree with; NULL none */
    const json_t *abandoned; /* for copy_window(): the IDs of timelines whose successors may need a failover note */
    bool expects_fork;       /* for copy_window(): the archive must reach the point of the last promotion */
    /* data_dir is the copy's own, and is emptied. Nothing outside it is touched, apart from a new directory for
     * tablespaces, because another server of the cluster may have its files on this host (S43). */
    bool beside;
    bool fresh;          /* data_dir was empty, and tablespaces go where the original has them if that is unused */
    bool only_copy;      /* no other may exist of what is in data_dir, so the plan reads all the WAL that it needs */
    bool replayed;       /* it has reached its target once, so pg_wal has all that it needs: no repository is used */
    bool attached;       /* the server stays in our process group */
    bool disposable;     /* it is only checked, and not used after a crash; only such a copy is promoted if partial */
    bool for_dumps;      /* the server's lock table has room for pg_dump */
    char user[NAME_LEN]; /* a superuser to try; after copy_replay(), one that can log in, or "" */
    /* After copy_promote() or copy_revive(): a database that an agent can use; "" none. */
    char database[NAME_LEN];
    void (*progress)(void *ctx, const char *line);
    void *ctx;
    json_t *config; /* the backup's dynamic configuration, once it is restored; the caller frees it */
    /* After copy_replay(): what a transaction that is open at the target makes unusable, for people; "" nothing. */
    char caveat[REASON_LEN];
    /* After the promotion of a trial copy: "NAME: ERROR" for each database that now refuses connections, because its
     * foreign servers could not be disabled; NULL none. The caller frees it. */
    json_t *closed;
    bool has_rival; /* after copy_window(): another server has begun a timeline that could pass for our successor */
    /* Why a step has failed: */
    bool lacks_room;
    uint64_t tablespace_lsn; /* a tablespace is created there */
    json_t *rivals;          /* a line of text for each history that may be the cluster's; the caller frees it */
};

struct copy_parts;
struct copy_target { /* without one of the first three: the end of the archive */
    uint64_t time_us, lsn;
    const char *name;   /* of a restore point; the newest of that name counts */
    const char *backup; /* its label; NULL: the newest that fits */
    uint32_t timeline;  /* the cluster's; 0: the archive must leave no doubt about it */
    uint64_t system_id; /* 0 any */
    bool complete;      /* the archive has all commits up to now */
    /* For a name: */
    bool ends_early;      /* the cluster may have written WAL behind the end of the archive */
    bool backlog;         /* so may a former primary, on a timeline that a restore has replaced */
    uint64_t primary_lsn; /* the archive must have the WAL up to here, and later segments do not count; 0 its end */
    /* Unless NULL, the plan fills this in, and leaves the test for room to copy_parts_choose() (copy_parts.h). */
    struct copy_parts *parts;
};

/* pgbackrest_info(), which fails if there is no backup. */
json_t *copy_info(struct copy *c);
/* Changes nothing outside `home` and `wal_dir`, but archives missing history files of `own_wal`. A new restore_plan, or
 * NULL. A further plan may use what a failed one has left in `wal_dir`. */
json_t *copy_plan(struct copy *c, const struct copy_target *target);
/* What copy_plan() can reach, judged by the names of the files. `archived` is the primary's last archived file. A new
 * restorable_window. Its `sizes` may be passed to a later call, which then does not read the same segment again. */
json_t *copy_window(struct copy *c, const struct copy_target *target, const char *archived, const json_t *sizes);
struct wal_record;
enum visit_result { VISIT_GO_ON, VISIT_STOP, VISIT_BEGIN_EARLIER };
struct wal_visitor {
    /* A reading begins, and replaces any earlier one. Unless it is the last, `record` may ask for another. */
    void (*begin)(void *ctx, bool is_last);
    /* As for wal_walk_whole(). */
    enum visit_result (*record)(void *ctx, const struct wal_record *record);
    /* That segment is missing or damaged, and later ones follow. */
    void (*gap)(void *ctx, const char *segment);
    void *ctx;
};
/* Visits the archived WAL of the target's timeline and its ancestors, from some record before the target's time to the
 * end. It begins earlier as often as the visitor asks, up to `lead_us` before that time, but never before the oldest
 * backup. It needs no data_dir. */
bool copy_read_wal(struct copy *c, const struct copy_target *target, uint64_t lead_us,
                   const struct wal_visitor *visitor);
/* The highest timeline ID in the archive; 0 after an error. */
uint32_t copy_top_timeline(struct copy *c);

/* Reads the files of the plan's backup, and compares their checksums. pgBackRest before 2.55 reads all backups.
 * `advice` ends the message if they are damaged. */
bool copy_verify(struct copy *c, const json_t *plan, const char *advice);
/* Overwrites data_dir, unless that holds the copy of this plan already. The member's own server must be stopped. */
bool copy_restore(struct copy *c, const json_t *plan);
/* Leaves a server that has paused at the target. It takes connections only at a socket in `home`, with COPY_PORT.
 * If PostgreSQL cannot accept connections there, the server is stopped, and `caveat` says so. Only
 * copy_replay_through() sets `promotes`. */
bool copy_replay(struct copy *c, const json_t *plan, bool promotes);
#define COPY_PORT "5432"
#define COPY_LOCK_TIMEOUT "lock_timeout=5s" /* a paused copy never releases a lock */
bool copy_stop(struct copy *c);
struct controldata;
bool copy_control(struct copy *c, struct controldata *ret);

struct copy_promotion {
    uint32_t timeline; /* reserved, and above all in the archive */
    uint32_t replaces; /* the timeline that the cluster gives up; 0 none */
    bool unarchived;   /* that one may have WAL that never reaches the archive */
    const char *sql;   /* further statements, on one line; NULL none */
    /* The original runs on. So the copy's foreign servers and subscriptions must reach nothing, and its next server
     * will run with max_worker_processes = 0. */
    bool trial;
};
/* Replays a `fresh` or `disposable` copy, lets it begin this timeline at the target, and stops it. copy_promote() must
 * follow with the same timeline. After copy_replay(), that would replay all WAL since the last checkpoint again. */
bool copy_replay_through(struct copy *c, const json_t *plan, uint32_t timeline);
/* Ends recovery in single-user mode at the plan's target or, without a plan, at the end of pg_wal. Disables all
 * subscriptions (S42) and shuts down. The data must not be started until this has succeeded. It may be repeated with a
 * higher timeline. Returns the LSN of the shutdown checkpoint, or 0. */
uint64_t copy_promote(struct copy *c, const json_t *plan, const struct copy_promotion *promotion);

/* For the data directory of a member whose cluster is gone: makes it a stopped primary with all commits in its pg_wal,
 * as copy_promote() does. A standby gets a new timeline. It needs no repository, and may be repeated. */
bool copy_revive(struct copy *c, const char *sql);

/* Stops the server, and removes the copy, which is `beside` or `fresh`. */
bool copy_release(struct copy *c, const json_t *plan);

enum { COPY_TIME_LEN = 48 };
/* In this host's zone, which it names. Returns `ret`. */
const char *copy_time_text(uint64_t us, char ret[COPY_TIME_LEN]);

#endif
