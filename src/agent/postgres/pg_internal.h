#ifndef PGQUORUM_PG_INTERNAL_H
#define PGQUORUM_PG_INTERNAL_H

#include "agent/postgres/archive/archiver.h"
#include "agent/postgres/archive/backlog.h"
#include "agent/postgres/ops/clone_result.h"
#include "agent/postgres/conf/conf_check.h"
#include "agent/postgres/conf/fallback.h"
#include "agent/postgres/status/file_status.h"
#include "agent/postgres/archive/history_archive.h"
#include "agent/postgres/conf/in_effect.h"
#include "pgquorum/adopted.h"
#include "pgquorum/config.h"
#include "pgquorum/guard.h"
#include "pgquorum/log.h"
#include "pgquorum/pgconf.h"
#include "pgquorum/ports.h"
#include "pgquorum/postgres.h"
#include "pgquorum/trace.h"
#include "agent/postgres/io/session.h"
#include "agent/postgres/status/startup.h"
#include "agent/postgres/wal/wal_retry.h"
#include <libpq-fe.h>
#include <uv.h>

/* What the files of this folder share. The parts:
 *
 *   pg.c        the port's table, wiring, kick: delivers `changed` and `done` outside of any call
 *   op.c        the running order: steps, each one child, query, job or wait; deadline and cancel
 *   process.c   the postmaster: start, adopt, watch, signal, fence
 *   monitor.c   one connection, one status query, fills pg_facts
 *   settings.c  configuration files, reload, pending restarts
 *   others      one file per order or background duty
 *
 * sqlrun.c, child.c and job.c are the three ways to the outside: a libpq connection, a program, the
 * thread pool. All their callbacks run on the loop, once, never from inside the call that started.
 */

enum {
    PG_PATH_LEN = 1024,
    PG_FILES_MAX = 32,
    PG_PARAMS_MAX = 32,
    PG_ARGV_MAX = 128,
    PG_OUTPUT_MAX = 1 << 20,
};

struct pg;

/* ---- sqlrun.c: one asynchronous connection ---- */

struct sql;
/* res: the last result of the query, borrowed, NULL for the opening and on errors. The callee may
 * sql_free() the connection in it. */
typedef void (*sql_cb)(void *ctx, int err, const PGresult *res);

struct sql_params { /* borrowed texts; a NULL value is left out */
    const char *keys[PG_PARAMS_MAX];
    const char *values[PG_PARAMS_MAX];
    char host_text[ADDR_LEN], port_text[PORT_LEN]; /* room for what two of the values point to */
    char options[SESSION_OPTIONS_LEN];             /* pinned settings; sql_open() requires them */
    unsigned n;
};
void sql_param(struct sql_params *p, const char *key, const char *value);

/* open_handles is counted up and down with the libuv handles in use. NULL when out of memory. */
struct sql *sql_new(uv_loop_t *loop, unsigned *open_handles);
/* Connect, resolving the host's name first. 0, or ERR_NOMEM without a callback. */
int sql_open(struct sql *sql, const struct sql_params *params, uint64_t timeout_ms, sql_cb cb,
             void *ctx);
/* Run a query on an open, idle connection. After an error in the connection only sql_free is left.
 */
int sql_query(struct sql *sql, const char *text, uint64_t timeout_ms, sql_cb cb, void *ctx);
/* Called once when an idle connection breaks. */
void sql_on_lost(struct sql *sql, void (*cb)(void *ctx), void *ctx);
bool sql_usable(const struct sql *sql);
int sql_server_version(const struct sql *sql);
int sql_backend_pid(const struct sql *sql); /* process that serves the connection, 0 unknown */
/* The server refused with cannot_connect_now: it starts, stops or recovers. */
bool sql_refused_for_now(const struct sql *sql);
bool sql_server_full(const struct sql *sql); /* it refused with too_many_connections */
const char *sql_errmsg(const struct sql *sql);
PGconn *sql_conn(struct sql *sql);
/* No callback comes any more; NULL is accepted. */
void sql_free(struct sql *sql);

/* ---- child.c: a program ---- */

struct child_options {
    const char *const *argv;  /* NULL-terminated, needed during child_start only */
    const char *passfile;     /* PGPASSFILE; NULL none */
    const char *const *extra; /* further "KEY=value", NULL-terminated; NULL none */
    const char *cwd;
    const char *input;   /* text for its stdin, less than a pipe holds (64 kB); NULL: none */
    bool c_locale;       /* LC_ALL=C: the output is parsed */
    bool own_login;      /* without the variables of libpq_environment.h */
    bool inherit;        /* no pipes: output goes to our stderr */
    bool capable;        /* a user's script: it gets the agent's capabilities */
    uint64_t timeout_ms; /* 0 none */
    /* Each line as it comes instead of collecting it; stdout and stderr. NULL: collect. */
    void (*line)(void *ctx, bool is_error, const char *line);
};
struct child_result {
    int err; /* 0: ended with status 0; ERR_CHILD, ERR_TIMEOUT, ERR_CANCELED */
    int status, signal;
    const char *output, *errors; /* collected text, bounded; errors keeps its end */
    char errmsg[ERRMSG_LEN];
};
struct child;
typedef void (*child_cb)(void *ctx, const struct child_result *result);
/* Start a program in its own process group. ERR_CHILD with errmsg when it cannot be started. */
int child_start(uv_loop_t *loop, unsigned *open_handles, const struct child_options *options,
                child_cb cb, void *ctx, struct child **ret, char *errmsg);
/* SIGTERM to its group, SIGKILL two seconds later; the callback comes when it has ended. */
void child_cancel(struct child *child);
/* SIGKILL to its group now. */
void child_kill(struct child *child);
/* No callback any more; the program goes on alone. */
void child_detach(struct child *child);
/* Environment for a program: ours without our own and foreign secrets, plus extra. Free with
 * free(): one block. NULL when out of memory. */
char **child_environ(const char *const *extra, bool c_locale, bool postmaster);
/* Mark every descriptor from 3 on as not inherited. */
void child_close_fds(void);

/* ---- job.c: work in the thread pool ---- */

struct job {
    uv_work_t req;
    struct pg *pg;
    void (*run)(struct job *job); /* in the pool; sees nothing but the job */
    void (*done)(struct pg *pg, struct job *job);
    void (*close)(struct job *job); /* frees what the job owns, not the job; may be NULL */
    bool in_turn;                   /* one after the other with all such jobs */
    struct job *next;               /* waiting for its turn */
    int err;
    char errmsg[ERRMSG_LEN];
};
/* Allocate size bytes (at least a struct job, which comes first), zeroed. NULL when out of memory.
 */
void *job_new(size_t size, void (*run)(struct job *job));
/* Run it, then `done` on the loop; the job is freed after that. 0 always. */
int job_submit(struct pg *pg, struct job *job, void (*done)(struct pg *pg, struct job *job));

enum file_kind {
    FILE_WRITE,  /* text, atomically, only when the contents differ */
    FILE_CONF,   /* same for postgresql.conf; what the server would refuse keeps its value (`judge`) */
    FILE_ACCESS, /* same for the list `other`, pg_hba or pg_ident; a file that the server would refuse is not written */
    FILE_ENSURE, /* create when missing; it is given `text` while it is empty */
    FILE_TOUCH,  /* create empty or truncate */
    FILE_REMOVE, /* when it exists */
    FILE_UNMARK, /* same, and synced: after a power cut a marker that is back would condemn good data */
    FILE_NO_SERVER, /* ERR_EXISTS when a server runs in the data directory; removes a postmaster.pid whose number
                       another process has got since, or a dead one that nobody has reaped: PostgreSQL would refuse to start */
    FILE_ORIGINAL, /* rename path to other once: not when other exists, not when it was generated */
    FILE_AUTO,     /* drop recovery settings, and the parameter `text`, from postgresql.auto.conf */
    FILE_MKDIR,    /* with parents of one level; existing is fine */
    FILE_RMDIR,    /* an empty directory */
    FILE_APPEND,   /* text, when the file does not hold it yet */
    FILE_MARK,     /* like FILE_WRITE, and synced with its directory before anything goes on */
    FILE_CLAIM,    /* FILE_MARK of work (`text`) in the directory `other`, NULL any, and in files.waldir: claim.c */
    FILE_EXPECT_EMPTY,   /* ERR_EXISTS when the directory is not */
    FILE_EXPECT_CLAIMED, /* ERR_EXISTS when it is neither empty nor the one that the marker `other` is about */
    FILE_NO_LOST_FOUND,  /* remove lost+found from the directory; fails unless it is empty */
    FILE_CLEAR,    /* remove everything inside the directory, and in the WAL directory and tablespaces outside */
    FILE_CLEAR_WAL, /* remove what is in files.waldir if the marker `path` says that unfinished work has left it */
    FILE_RENAME,   /* path to other; an older other is removed with everything in it */
    FILE_ASIDE,    /* same, unless the directory is a link or links lead out of it: nothing happens then */
    FILE_REMOVE_TREE, /* links are removed, not followed */
    FILE_TORN_WAL,    /* path is pg_wal: timelines_drop_torn() */
};
/* Modes 0600 and 0700 follow the data directory's group access (group_access.h), unless this flag is added. */
enum { FILE_SECRET = 1 << 16 };
struct file_action {
    enum file_kind kind;
    char *path, *other, *text;
    int mode;
    bool optional; /* failure is ignored */
};
struct files {
    struct job job;
    struct file_action actions[PG_FILES_MAX];
    unsigned n;
    bool failed;         /* an action could not be added: out of memory */
    bool changed;        /* a FILE_WRITE, FILE_ORIGINAL or FILE_AUTO changed something */
    struct conf_judge *judge; /* owned; NULL: the texts have been judged before */
    char waldir[PG_PATH_LEN]; /* where initdb or a copy is told to put the WAL, "" inside the data directory */
};
struct files *files_new(void);
/* Texts are copied. */
void files_add(struct files *files, enum file_kind kind, const char *path, const char *other,
               const char *text, int mode, bool optional);
/* In the pool. Write a temporary file beside and rename it. No sync unless asked: the generated files are compared and
 * written again before every start, and the rename keeps readers from half a file. 0, or job->err with words. */
int write_atomically(struct job *job, const char *path, const char *text, int mode, bool sync);
char *file_read(const char *path, size_t *ret_len); /* in the pool: the whole file, to be freed; NULL with errno */
int file_failed(struct job *job, const char *what, const char *path); /* sets job->err by errno, and returns it */
bool file_head(const char *path, char *ret, size_t len); /* in the pool: the first bytes as a string; false: unreadable */
bool directory_synced(const char *path); /* in the pool; false: it could not be */
int directory_clear(struct job *job, const char *path); /* in the pool; follows no links; 0, or job->err */
int file_failed(struct job *job, const char *what, const char *path); /* sets and returns job->err, from errno */
/* The marker that is sure to be written. */
const char *sure_marker(const struct pg *pg);
/* The data directory as a whole is moved to `other` or emptied (NULL). Traced: it may hold the only copy. */
void files_add_data(struct files *files, const struct pg *pg, enum file_kind kind, const char *other, bool optional);
/* The same action on each of the markers. */
void files_add_markers(struct files *files, const struct pg *pg, enum file_kind kind, const char *other,
                       const char *text);

/* ---- claim.c: what may be emptied; for jobs ---- */

enum { CLAIM_LEN = 256 };
/* Kind of a marker that also covers a directory created later under the same name, on the same file system. */
#define CLAIM_RECREATED "recreated"
int directory_empty(const char *path); /* 1 empty but for lost+found, or missing; 0 not; -1 unreadable, errno */
/* Text of a marker: its kind, which directory it is about when that is there (NULL: any), and the WAL directory
 * outside that the work began with when that was empty (NULL or "": none). */
void claim_write(const char *kind, const char *directory, const char *waldir, char ret[CLAIM_LEN]);
/* Was all that is in this WAL directory written after the marker? False unless it is proved. */
bool claim_has_wal(const char *text, const char *waldir);
/* Is the directory the one of the marker? A method of the operator's may make it anew on the same file system:
 * `exactly` asks for the very same. True when the marker names none. */
bool claim_fits(const char *text, const char *directory, bool exactly);

/* ---- op.c: the running order ---- */

typedef void (*op_next)(struct pg *pg, int err);

struct op {
    bool running;
    bool ended; /* result is ready and will be delivered by the kick */
    struct pg_order order;
    struct pg_result result;
    int abort_err;
    op_next next; /* what the running step continues with; NULL between steps */
    struct child *child;
    struct job *job;
    struct job *done_job; /* in `next` of a job */
    struct sql *sql;
    bool sql_busy;
    int (*until)(struct pg *pg); /* 0 not yet, 1 reached, negative: -ERR_* */
    uint64_t poll_ms;            /* status queries this often while until is set */
    const PGresult *res;         /* in `next` of a query */
    struct buf output;           /* in `next` of a child: its output and errors */
    struct buf errors;
    void (*line)(struct pg *pg, bool is_error, const char *line);
    uv_timer_t timer, deadline;
    /* return addresses of the shared sequences */
    op_next after_start, after_stop, after_control, after_recover, after_copies, after_scan, after_reload;
    op_next after_repair, after_rewind_check, after_keep_wal, after_release_wal;
    bool start_standby, stop_immediate;
    int found_pid; /* LOOK */
    uint64_t found_ticks;
    unsigned arguments_nr; /* START: in text */
    unsigned method;       /* CLONE: which of the methods */
    uint64_t began_ms;
    uint64_t replayed_lsn; /* PROMOTE: so far */
    struct waldump_scan scan;
    struct history_position local;
    unsigned login;                 /* CHECK_DIVERGENCE: the login that is tried, ... */
    unsigned host;                  /* ... and which of the upstream's hosts */
    struct waldump_record record;
    uint32_t leader_timeline;
    bool writing; /* REWIND: the target is being changed */
    bool made_room; /* CLONE: the old data had to go before the copy was whole */
    bool wal_fits; /* REWIND: the disk has room even if removed WAL segments stay allocated */
    int rewind_err;
    struct buf text;
};

int op_init(struct pg *pg);
int op_begin(struct pg *pg, const struct pg_order *order);
void op_cancel(struct pg *pg, int err);
/* Last step: the order is over with err; result.errmsg keeps what was set. */
void op_end(struct pg *pg, int err);
/* Same, with words. */
void op_fail(struct pg *pg, int err, const char *fmt, ...) __attribute__((format(printf, 3, 4)));
void op_close(struct pg *pg);
/* The next step of a stop, restart or promotion has so much time for itself, 0 no limit; unless the order says when all
 * must be done. */
void op_limit(struct pg *pg, uint64_t timeout_ms);
/* The steps. Each calls `next` once, later. */
void op_job(struct pg *pg, struct job *job, op_next next);
void op_child(struct pg *pg, const struct child_options *options, op_next next);
void op_sql_open(struct pg *pg, const struct sql_params *params, op_next next);
void op_sql_open_within(struct pg *pg, const struct sql_params *params, uint64_t timeout_ms, op_next next);
void op_sql_query(struct pg *pg, const char *text, uint64_t timeout_ms, op_next next);
void op_wait(struct pg *pg, uint64_t ms, op_next next);
void op_until(struct pg *pg, int (*until)(struct pg *pg), uint64_t poll_ms, op_next next);
void op_check_until(struct pg *pg); /* from the kick, when facts changed */
/* Run the command of a setting (pre_promote, before_stop, ...), words split, without further
 * arguments unless given. After timeout_ms (0: never) it is ended: ERR_TIMEOUT. False when none is configured. */
bool op_command(struct pg *pg, const char *command, const char *const *args,
                const char *const *extra, uint64_t timeout_ms, op_next next);

/* ---- method.c: the operator's programs that make a data directory ---- */

struct method {
    struct buf text; /* its arguments, NUL-terminated one behind the other */
    unsigned n;
};
void method_init(struct method *m);
void method_add(struct method *m, const char *key, const char *value);
/* Every key of the section as an argument, except those of the NULL-terminated list `own`. */
void method_add_section(struct method *m, const json_t *section, const char *const *own);
bool method_flag(const json_t *section, const char *key);
/* Run it as a step of the order; the method is closed. */
void method_run(struct pg *pg, struct method *m, const char *command, op_next next);

/* ---- process.c ---- */

struct process {
    int pid; /* 0 none */
    uint64_t start_ticks;
    int pidfd;
    uv_poll_t *poll;
    uv_process_t *child; /* started by us: libuv reaps it */
    bool ordered;        /* its end was ordered */
    int survivors;       /* of its processes, when it was last killed or found dead: said on change */
    uv_timer_t again;    /* looks whether they are gone */
};
int process_init(struct pg *pg);
int process_start(struct pg *pg, const char *const *argv, char *errmsg);
/* A server found running. ERR_NOTFOUND when it is gone meanwhile. */
int process_adopt(struct pg *pg, int pid, uint64_t start_ticks, char *errmsg);
/* The server has answered, so its executable is final. */
void process_server_up(struct pg *pg);
void process_signal(struct pg *pg, int sig);
void process_fence(struct pg *pg);
void process_close(struct pg *pg);
/* Start time in clock ticks of a live process, 0 when there is none. */
uint64_t process_start_ticks(int pid);
bool process_zombie(int pid);
/* look.c, in the pool: a path without links; the path itself when that cannot be found out. ret may be path. */
void real_path(const char *path, char ret[PG_PATH_LEN]);
/* Same place: the server that runs in a data directory by its lock file, 0 none; *ret_stale: the lock file names
 * a process that is no such server. */
int server_in(const char *dir, uint64_t *ret_ticks, bool *ret_stale);
int process_parent(int pid); /* 0: no such process */
enum { KILL_ROUNDS = 50 }; /* of guard_kill_postgres(): as long as a kill may take, else they hang */

/* ---- monitor.c ---- */

struct monitor {
    struct sql *sql;
    bool busy, again; /* a query or connection attempt is on its way; another is wanted */
    uv_timer_t timer;
    uint64_t asked_ms, facts_ms; /* when the newest query was sent, and the one the facts are from */
    unsigned attempts; /* since the start of the server */
    bool was_up;       /* the running server has answered once */
    char errmsg[ERRMSG_LEN];
    struct log_once said;
    char sync_names[SYNC_NAMES_LEN]; /* as loaded by our backend; the facts' value follows */
    unsigned sync_looks;             /* since the two, or the wanted one, differ */
    uint64_t sync_changed_ms;        /* when our backend first showed this value */
};
int monitor_init(struct pg *pg);
void monitor_server_started(struct pg *pg);
void monitor_server_gone(struct pg *pg);
void monitor_refresh(struct pg *pg);
/* Close the connection, no queries until the server is started again. */
void monitor_stop(struct pg *pg);
void monitor_close(struct pg *pg);

/* ---- settings.c ---- */

struct settings {
    json_t *member_hosts; /* member_rules.h */
    bool running;       /* a background job is on its way */
    bool again;         /* wants changed meanwhile */
    char service[PG_PATH_LEN + 32]; /* settings_service() */
    const char *service_extra[2];
    bool promoting;     /* the files that are being made are for the moment of promotion */
    bool synced;        /* ... for a start on data that pg_rewind has synced file by file */
    json_t *restoring;  /* ... for the recovery of a restored backup, with these settings; else NULL */
    bool keep_auto;     /* ... whose own are in postgresql.auto.conf */
    json_t *held;       /* limits of a standby that wait for the primary to be restarted with less */
    bool pending_changed; /* what waits for a restart is to be asked for */
    bool reload_forced; /* reload although nothing changed (adoption, SIGHUP) */
    uv_timer_t timer;   /* pending restarts are asked for a while after a reload */
    struct sql *sql;
    uint64_t warned_hash;
};
int settings_init(struct pg *pg);
/* Add everything that has to be written for a server in this role. Parameters as used for the
 * command line are returned as a new reference. */
json_t *settings_files(struct pg *pg, bool standby, struct files *files);
/* The generated postgresql.conf, and the file that it includes. */
void settings_conf_path(const struct pg *pg, char ret[PG_PATH_LEN]);
void settings_include(const struct pg *pg, char ret[PG_PATH_LEN]);
/* The lines of "pg_hba" or "pg_ident" for a role; NULL none. */
const json_t *settings_access_list(const struct pg *pg, const char *setting, const char *role);
void settings_access_text(const struct pg *pg, const json_t *list, struct buf *out);
/* The running server has the newest settings, and has been asked about them. */
bool settings_loaded(const struct pg *pg);
/* "--config-file=..." for the server program. */
void settings_config_option(const struct pg *pg, char ret[PG_PATH_LEN + 32]);
/* Apply wants to the running server in the background. */
void settings_apply(struct pg *pg);
void settings_server_up(struct pg *pg);
void settings_close(struct pg *pg);
/* Connection strings: the upstream as role (replication or rewind). */
void settings_conninfo(struct pg *pg, const struct config_role *role, const struct pg_upstream *up,
                       bool with_name, struct buf *out);
/* The string for pg_basebackup or pg_rewind: the order's upstream, with pinned settings. */
void settings_program_conninfo(struct pg *pg, const struct config_role *role, enum session_kind kind, struct buf *out);
/* Environment for a program that gets such a string: where the passwords of client keys are. NULL: there are none, and the
 * operator's own service file counts. */
const char *const *settings_service(struct pg *pg);
const struct config_role *settings_rewind_role(const struct pg *pg);
/* A superuser connection to the local server. `options` override the pinned settings (session.h); NULL none. */
void settings_local_params(struct pg *pg, struct sql_params *params, const char *application_name,
                           const char *options);
/* A replication connection to the local server. */
void settings_local_replication_params(struct pg *pg, struct sql_params *params);
/* The order's upstream: its host n, of several. False: it has no more. The replication role gets a replication
 * connection. */
bool settings_upstream_params(struct pg *pg, const struct config_role *role, unsigned n, struct sql_params *params);
/* The same for another server than the order's upstream. */
bool settings_server_params(struct pg *pg, const struct pg_upstream *up, const struct config_role *role, unsigned n,
                            struct sql_params *params);
/* Local superuser connection as text without password. */
void settings_local_conninfo(struct pg *pg, struct buf *out);
/* The password file for connections to `up` and to the local server. */
void settings_add_pgpass(struct pg *pg, const struct pg_upstream *up, struct files *files);

/* ---- orders ---- */

void order_look(struct pg *pg);
void order_initdb(struct pg *pg);
void order_post_bootstrap(struct pg *pg);
void order_start(struct pg *pg);
void order_promote(struct pg *pg);
void order_stop(struct pg *pg);
void order_restart(struct pg *pg);
void order_clone(struct pg *pg);
void order_rewind(struct pg *pg);
void order_check_divergence(struct pg *pg);
void order_check_lossless(struct pg *pg);
/* Step of INITDB: the command of bootstrap.method instead of initdb. */
void restore_run(struct pg *pg, int err);
/* Last steps of INITDB, whatever made the data directory: settings, control data, marker; after an error
 * the directory is moved aside. */
void seq_bootstrapped(struct pg *pg, int err);
/* Append statements, in one line, that make the role if it is missing, and give it attributes and its
 * password, hashed. conn may be NULL. */
void role_append(struct buf *out, PGconn *conn, const struct config_role *role, const char *attributes);
/* Shared sequences; each ends in `after`. */
void seq_start(struct pg *pg, bool standby, op_next after);
void seq_stop(struct pg *pg, bool immediate, bool checkpoint, op_next after);
/* Reload the configuration written for a promotion, and prove that the server uses it. */
void seq_promote_reload(struct pg *pg, op_next after);
void seq_control(struct pg *pg, op_next after);
/* What the server program says of a parameter that is configured on disk: in op.output, a line. */
void seq_parameter(struct pg *pg, const char *name, op_next after);
/* Single-user crash recovery of an uncleanly stopped data directory. */
void seq_recover(struct pg *pg, op_next after);

/* ---- background duties ---- */

struct probe {
    bool wanted, running;
    bool failed;        /* the last write that came back */
    uint64_t began_ms;  /* of the running write */
    uint64_t disk_ms;   /* last write that succeeded */
    bool wal_pending;   /* WAL is unflushed, and the flush position is that of the answer before */
    bool wal_stuck;     /* in consecutive answers a process waited for WAL I/O at the same position */
    uint64_t wal_ms;    /* last answer in which it was not stuck */
    uint64_t wal_flush, wal_blocked; /* positions of the last answer; see probe_wal() */
    uv_timer_t timer;
};
int probe_init(struct pg *pg);
void probe_want(struct pg *pg, bool on);
/* The primary's WAL insert position, together with facts.flush_lsn of the same answer. blocked_lsn: the write position
 * if a process waits for WAL I/O, else 0; needed only while probe.wal_pending. */
void probe_wal(struct pg *pg, uint64_t insert_lsn, uint64_t blocked_lsn);
void probe_close(struct pg *pg);

/* ---- consumers.c: a stop does not wait for consumers of logical slots that do not confirm ---- */

#define CONSUMERS_QUERY "SELECT active_pid FROM pg_replication_slots WHERE slot_type = 'logical' AND active"

struct consumers {
    uv_timer_t timer;
    unsigned nr;
    int pids[SLOTS_MAX]; /* walsenders of the server that is about to stop */
};
int consumers_init(struct pg *pg);
/* Who is connected, by the answer to CONSUMERS_QUERY; NULL: by the last status query. */
void consumers_found(struct pg *pg, const PGresult *res);
/* The server is told to stop: those who are still connected in a while are disconnected. */
void consumers_stop(struct pg *pg);
void consumers_close(struct pg *pg);

/* ---- slots.c: changes to replication slots; slots_copy.c: copies for a standby ---- */

#define SLOT_NOTE_FILE "pgquorum" /* in the slot's own directory: its generation, as text */

enum { SLOTS_LANES = 2, SLOTS_LANE_STEPS = 4 };
struct slots_lane {
    struct pg *pg;
    struct sql *sql;
    char database[NAME_LEN]; /* that it is connected to, "" the usual one */
    bool running;
    unsigned nr, at;
    struct slot_step steps[SLOTS_LANE_STEPS];
    const struct job *note; /* being written */
    uint64_t done_ms; /* when it ended last: steps from older facts are stale */
};
struct slots_failure { /* of a slot's newest step that failed */
    char name[NAME_LEN];
    uint64_t retry_ms;
    struct log_once said;
};
enum { SLOT_WAL_SEGMENTS = 256 }; /* of 1 MB, the smallest size, some on two timelines */
struct slots_wal { /* slots_wal.c */
    op_next after, piece;
    unsigned nr, segment; /* names, and the one that is being fetched ... */
    uint64_t at;          /* ... from this byte on */
    char names[SLOT_WAL_SEGMENTS][25];
};
struct slots {
    struct slots_lane lanes[SLOTS_LANES]; /* quick ones, and logical decoding */
    struct slots_failure failures[SLOTS_MAX];
    bool logical;                         /* a logical one is declared */
    bool no_feedback;                     /* port_postgres.want_feedback */
    unsigned wanted_nr;                   /* declared ones */
    struct slot_want wanted[SLOTS_MAX];
    char awaited[AWAITED_LEN];            /* synchronized_standby_slots */
    struct slot_route route;
    struct copies *copies; /* being asked for, by the running order */
    struct slots_wal wal;
    uint64_t hurried_ms;
    unsigned doubted_nr; /* copies that shall lose their note: they go in a promotion, with or without it */
    char doubted[SLOTS_MAX][NAME_LEN];
};
void slots_hurry(struct pg *pg); /* the slots of a status query are known */
void slots_want(struct pg *pg, const struct slot_want *slots, unsigned n);
void slots_change(struct pg *pg, const struct slot_step *steps, unsigned n);
/* Copy the declared slots of the primary to this stopped standby, as far as possible; ends in `after`, with an
 * error only when the order was cancelled. */
void seq_copy_slots(struct pg *pg, op_next after);
void slots_copy_close(struct pg *pg);
/* Before the start of a primary: its logical slots go on where their consumers were when the server last told. */
void seq_keep_positions(struct pg *pg, op_next after);
/* Over the open connection to the upstream: fetch the WAL from lsn on that is missing here, if it is not too much. */
void seq_fetch_wal(struct pg *pg, uint64_t lsn, op_next after);
/* In the pool: the segment of lsn is in pg_wal. */
bool slots_wal_exists(const char *data_dir, uint64_t lsn, uint64_t segment_size);
/* The statement that drops the copies which are not ready and so must not be served after a promotion. False,
 * and nothing appended: there is none. */
bool slots_unready(const struct pg *pg, struct buf *query);
void slots_close(struct pg *pg);

struct callbacks {
    struct child *main, *reload;
};
void callbacks_run(struct pg *pg, const char *action, const char *role);
void callbacks_close(struct pg *pg);

struct statement { /* one that runs beside everything else; its result is not asked for */
    struct pg *pg;
    struct sql *sql; /* NULL: none runs */
    char text[256];
    uint64_t began_ms, succeeded_ms; /* start of the newest run, and of the newest one that succeeded */
    uint64_t timeout_ms;
};

struct background { /* CHECKPOINT, WAL switches, history, control data */
    struct child *control;
    bool control_again;
    uint64_t limits_ms; /* when a paused standby's limits were looked at last */
    uv_timer_t timer;
    struct statement checkpoint, wal_switch, sync_wake, snapshot;
    unsigned followers; /* at the last look; when one more has come, */
    uint64_t snapshots_until_ms, snapshot_ms; /* snapshots are written for a while */
    bool history_running;
    uint32_t history_timeline; /* what `history` belongs to */
    uint64_t senders;          /* during a stop: how far the walsenders are, ... */
    uint64_t senders_ms;       /* ... and since when */
};
void checkpoint_want(struct pg *pg);
void sync_wake(struct pg *pg); /* synchronous_standby_names has changed */
void snapshot_check(struct pg *pg); /* after each status of the server */
void wal_want(struct pg *pg, uint64_t lsn);
void history_check(struct pg *pg);
/* Read pg_control in the background. */
void control_refresh(struct pg *pg);
/* The server has ended. pg_control is read anew, but not at once: to start a program holds up the loop, and a new primary may
 * wait for what comes next. What is known of a primary that crashed is good enough until then. */
void control_server_gone(struct pg *pg, bool crashed_primary, bool read_by_order);
/* The same again and again while a stop lasts: "shut down" may show long before its end, while WAL is archived. */
void control_watch_stop(struct pg *pg);
/* After each status of the server. */
void limits_check(struct pg *pg);
/* During a stop, now and then: walsenders whose standby does not answer do not hold it up. */
void senders_check(struct pg *pg);
int background_init(struct pg *pg);
void background_close(struct pg *pg);

/* ---- history.c's file, read in the pool; in background.c ---- */

struct history_job {
    struct job job;
    char path[PG_PATH_LEN + 64];
    uint32_t timeline;
    struct pg_history_line *lines; /* of the file of `timeline`; freed with the job */
    unsigned n;
};
/* NULL: out of memory. job.err: ERR_NOTFOUND when there is no file. */
struct history_job *history_job_new(const struct pg *pg, uint32_t timeline);
/* In the pool. The ancestors of a timeline, by its history file in this pg_wal; to be freed. NULL when it has none, and when
 * the file cannot be read. The last one's position is where the timeline begins. */
struct pg_history_line *history_read(const char *dir, uint32_t timeline, unsigned *ret_n);

/* ---- timelines.c: history files that keep numbers from being taken ---- */

/* Before a promotion. Write a reservation for every number from `from` to below `number` that has no history file, durably.
 * Of a timeline whose beginning this server has not reached the file is made to say that it begins here. NULL: out of
 * memory; job.err: ERR_INVALID when `number` itself has one, ERR_IO, ERR_TOOBIG. */
struct job *timelines_reserve(const struct pg *pg, uint32_t from, uint32_t number);
/* In the pool. A standby that follows a new timeline receives the segment in which that begins from
 * its first byte. When the power fails before it was synced, its beginning may be empty; PostgreSQL prefers it to the complete one
 * of the timeline before, and from then on ends at each start ("belongs to timeline ..., but previous recovered WAL file came
 * from ..."). So does a promotion, which reads the last record again, when the primary was lost before it had sent that far
 * (PANIC: "invalid magic number 0000"). Remove such files: nothing of their timeline was ever confirmed or replayed. */
int timelines_drop_torn(struct job *job, const char *dir);

/* ---- archive.c: how the server archives ---- */

enum { ARCHIVE_COMMAND_MS = 300000 };
enum archive_mode { ARCHIVE_UNKNOWN, ARCHIVE_OFF, ARCHIVE_ON, ARCHIVE_ALWAYS };
struct archive {
    enum archive_mode mode;
    char *command; /* archive_command, NULL not known yet */
    bool library;  /* archive_library is set */
    char failed[BACKLOG_NAME_LEN]; /* the archiver's last attempt failed on this file, "" not so */
    struct sql *sql;
    uint64_t asked_ms;
};
bool archive_has_command(const struct archive *archive);
void archive_command_expand(const char *command, const char *path, const char *name, const char *restart, struct buf *out);
/* Runs the command for a file in `dir`, which is relative to the data directory. */
int archive_command_start(struct pg *pg, const char *dir, const char *name, child_cb cb, struct child **ret, char *errmsg);
void archive_set_command(struct pg *pg, const char *command);
void archive_set_mode(struct pg *pg, const char *mode);
/* The value that seq_parameter() has read. It may have several lines. */
const char *archive_parameter(struct pg *pg);
/* Keeps `failed` up to date while files wait for the archiver. */
void archive_check_failure(struct pg *pg, bool files_wait);
void archive_close(struct pg *pg);

/* ---- files of pg_wal ---- */

enum { WAL_NAME_LEN = 25 };
/* "000000010000000000000003": segment `number` of a timeline. */
void wal_name(uint32_t timeline, uint64_t number, uint64_t segment_size, char ret[WAL_NAME_LEN]);
/* In the pool. A page of a segment has the address of its position once it was written: not in a file that was made
 * ahead, nor in one that is used again. 1 written, 0 not, -1 it cannot be read. */
int wal_page_look(int fd, uint64_t page, uint64_t offset);
/* The same of the segment `path`; what cannot be read counts as not written. */
bool wal_page_written(const char *path, uint64_t page, uint64_t segment_size);

/* ---- rest.c: the end of a dead primary's WAL, read there and added to a standby ---- */

struct rest {
    bool running;
    uint64_t end_lsn, until_ms; /* added up to here, and not replayed yet; 0 nothing */
};
/* A job that reads what is behind `lsn` and ends at `end_lsn`, synced, with up to two blocks before it. NULL: too much,
 * not of one segment, or out of memory. */
struct job *rest_read(const struct pg *pg, uint32_t timeline, uint64_t lsn, uint64_t end_lsn);
/* What it has read, in its callback. */
struct wal_rest rest_found(const struct job *job);
void rest_add(struct pg *pg, const struct wal_rest *rest);
/* After each answer of the server: what was added is to be replayed at once. */
void rest_check(struct pg *pg);

/* ---- kept_file.c ---- */

struct kept_file {
    char *text; /* wanted contents, NULL: hands off */
    bool due;
    struct job *job; /* that writes it */
    uint64_t retry_ms;
    struct log_once said;
};
/* Called again and again with what the file shall hold; NULL: the data directory must not be touched. */
void kept_file_want(struct pg *pg, enum pg_file which, const char *text);
/* The data directory was replaced or rewound: what was written may be gone. */
void kept_files_again(struct pg *pg);
/* In the pool: patroni.dynamic.json. The text, owned by the caller; NULL when there is no file, or one that cannot be used,
 * with words then. */
char *kept_config_read(const char *data_dir, char words[REASON_LEN]);
void kept_files_close(struct pg *pg);

/* ---- the whole ---- */

enum failure_step { FAILURE_NONE, FAILURE_START, FAILURE_COMPARE, FAILURE_DATA };

struct pg {
    struct pg_config cfg;
    struct pg_hooks hooks;
    const struct config *config;
    uv_loop_t *loop;
    struct pg_facts facts;
    unsigned open_handles;
    uv_timer_t kick;
    bool changed, closing, delivering;
    bool start_again; /* the newest start comes after one that has failed, and the server has not been up since */
    void (*close_cb)(void *ctx);
    void *close_ctx;

    char data_dir[PG_PATH_LEN]; /* as configured */
    char real_dir[PG_PATH_LEN]; /* real path, once known; else as configured */
    struct guard_inode data_inode;
    char config_dir[PG_PATH_LEN];
    char exe[PG_PATH_LEN]; /* postgres binary, real path once known */
    char pgpass[PG_PATH_LEN];
    char marker[PG_PATH_LEN];  /* beside the data directory: unfinished work inside it */
    char marker2[PG_PATH_LEN]; /* where the parent is not writable */
    char listen[ADDR_LEN];     /* host part of postgresql.listen */
    /* Where the server listens, as seen from here: while one runs this is as it was when that began. */
    char tcp_host[ADDR_LEN];
    char local_host[ADDR_LEN]; /* for own connections: that, or a socket; "" libpq's default */
    char replication_host[ADDR_LEN]; /* the same for replication connections */
    char port_text[16];
    int port;
    int libpq_version;          /* of the library that makes our own connections */
    unsigned major;             /* of the data directory or the binary, 0 unknown */
    struct controldata control; /* newest */
    uint32_t compared_timeline; /* of the primary that CHECK_DIVERGENCE has asked last */
    unsigned compared_host;     /* which of the upstream's hosts that was */
    enum failure_step failure_step; /* what facts.failure is about */
    struct held_wal *held_wal;      /* NULL unless pg_rewind runs */
    struct start_log *start_log;    /* NULL unless a start is being captured */

    /* wants */
    bool dynconf_known, upstream_known, sync_known;
    json_t *dynamic; /* copy of the dynamic postgresql section; NULL none */
    json_t *standby_cluster;
    bool use_slots, sync_mode, paused;
    uint64_t loop_wait_ms, stall_timeout_ms;
    struct pg_upstream upstream;
    char *sync_names; /* NULL: the user's own */
    unsigned members_nr;
    char members[MEMBERS_MAX][NAME_LEN];
    uint64_t epoch;

    struct job *jobs; /* in turn: the running one and those behind it */
    struct process process;
    struct adopted adopted;
    struct monitor monitor;
    struct file_status file_status;
    struct startup_watch startup;
    struct settings settings;
    struct conf_check conf_check;
    struct in_effect in_effect;
    struct fallback fallback;
    bool vanished; /* the data directory is empty, and a server has run on it in this life of the agent */
    struct op op;
    struct clone clone;
    struct probe probe;
    struct slots slots;
    struct consumers consumers;
    struct callbacks callbacks;
    struct background background;
    struct kept_file kept_files[PG_FILES];
    struct rest rest;
    struct archive archive;
    struct archiver archiver;
    struct backlog backlog;
    struct wal_retry wal_retry;
    struct history_files history_files;
    struct history_archive history_archive;
    struct pg_history_line *history;
    unsigned history_nr;
};

/* Facts changed: tell, outside of the current call. */
void pg_changed(struct pg *pg);
void pg_kick(struct pg *pg);
uint64_t pg_now_ms(const struct pg *pg);
void pg_run_move(struct pg *pg, enum pg_run next);
void pg_handle_opened(struct pg *pg);
void pg_handle_closed(uv_handle_t *handle); /* data = struct pg */
/* No server runs: the next one listens where the newest configuration says. */
void pg_new_address(struct pg *pg);
/* "<bin_dir>/<name>", by bin_name. */
void pg_bin(const struct pg *pg, const char *name, char ret[PG_PATH_LEN]);
/* A setting that may be local or dynamic. */
const json_t *pg_setting(const struct pg *pg, const char *key);
const char *pg_setting_text(const struct pg *pg, const char *key);
bool pg_setting_bool(const struct pg *pg, const char *key, bool def);
uint64_t pg_ctl_timeout_ms(const struct pg *pg);

#endif
