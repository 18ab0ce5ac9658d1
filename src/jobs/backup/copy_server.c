/* Runs the private PostgreSQL server that replays WAL on a restored copy up to its target (copy.h). The server is cut
 * off from the cluster, and is watched through its log, which needs no login. */

#include "copy_private.h"

#include "copy_parts.h"
#include "fetched_wal.h"
#include "jobs/backup/copy.h"
#include "jobs/common/lock_table.h"
#include "jobs/common/pgbackrest.h"
#include "os/blocking_sql.h"
#include "os/child.h"
#include "os/fs.h"
#include "os/procfs.h"
#include "os/session.h"
#include "pgdata/files/lock_file.h"
#include "pgdata/wal/history_io.h"
#include "pgdata/wal/segment.h"
#include "pgquorum/agent/guard.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/lsn.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/config/agent_roles.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/pgdata/pgconf.h"
#include "pgquorum/pgdata/pgparse.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <libpq-fe.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    POLL_MS = 10,
    SPARE_LOCK_WORKERS = 50, /* for the tables that the replay creates */
    KILL_ROUNDS = 500,
    STOP_MS = 120000
};

/* Replay needs these as high as the primary had them. */
static const char *const limit_names[] = {"max_connections", "max_worker_processes", "max_wal_senders",
                                          "max_prepared_transactions", "max_locks_per_transaction"};
enum { LIMITS = sizeof(limit_names) / sizeof(limit_names[0]) };

static const char *const fixed_settings[] = {
    "config_file=/dev/null", "ident_file=/dev/null", "listen_addresses=", "ssl=off", "shared_buffers=128MB",
    "huge_pages=off", COPY_LOCK_TIMEOUT,
    /* The copy runs no workers and no commands of the original's. */
    "shared_preload_libraries=", "session_preload_libraries=", "max_logical_replication_workers=0",
    "primary_conninfo=", "synchronous_standby_names=", "archive_command=", "archive_cleanup_command=",
    "recovery_end_command=", "recovery_min_apply_delay=0", "max_standby_archive_delay=0", "restart_after_crash=off",
    /* With less, a promotion would lose commit times, replication origins, or what pg_rewind needs. */
    "wal_level=logical", "wal_log_hints=on", "track_commit_timestamp=on", "max_replication_slots=1024",
    "logging_collector=off", "log_destination=stderr", "log_line_prefix=", "log_error_verbosity=default",
    "log_min_messages=warning", "lc_messages=C"};

/* The file also stays where it is until the log shows that recovery has passed it, or it would be fetched again. A
 * linked pg_wal may be on another disk. */
#define TAKE_FETCHED                                 \
    "{ flock 9 9<" FETCHED_WAL "/%f" FETCH_PART "; " \
    "ln -f " FETCHED_WAL "/%f \"%p\" || cp " FETCHED_WAL "/%f \"%p\"; } 2>/dev/null && exit; "

/* PostgreSQL ends its recovery instead of pausing if it does not accept connections yet, and 12 does if the WAL ends
 * early. Before it changes anything, it asks for the next timeline's history file: the command then shuts it down.
 * A server that is to promote gets no later timeline's file, so that pg_wal alone decides its ID.
 *
 * From version 15, recovery reads ahead, and would wait for segments that it never replays. It stops at a gap.
 *
 * The archive is asked only for a file that has not been fetched, and is not being fetched (fetched_wal.h). */
static void add_restore_command(const struct copy *c, const json_t *plan, uint64_t segment_size, bool promotes,
                                struct options *o)
{
    unsigned timeline = (unsigned)restore_plan_of(plan).timeline;
    char name[WAL_NAME_LEN], path[PG_PATH_LEN];

    assert(segment_size != 0);
    wal_name(0, (restore_plan_of(plan).end_lsn + segment_size - 1) / segment_size, segment_size, name);
    buf_printf(&o->words, "--restore_command=case %%f in ");
    if (promotes)
        buf_printf(&o->words, "*.history) test $((0x$(basename %%f .history))) -le %u || exit 1;;", timeline);
    else
        buf_printf(&o->words, "%08X.history) kill -INT $(head -n 1 postmaster.pid); sleep 60; exit 126;;",
                   timeline + 1);
    buf_printf(&o->words, " *%s) exit 1;; esac; ", name + 8); /* of any timeline */
    if (!c->replayed) {
        buf_printf(&o->words, "%s", TAKE_FETCHED);
        backup_command(dirname(path_join(path, "", c->repository->config)), c->repository->stanza,
                       "--pg1-path=\"$(pwd -P)\" archive-get %f \"%p\"", &o->words);
    }
    ADD_OPTION(o, "%s", c->replayed ? "false" : "");
}

void server_options(const struct copy *c, const json_t *plan, const struct controldata *limits, struct options *ret)
{
    uint64_t two_segments = 2 * (uint64_t)limits->control.wal_segment_size; /* PostgreSQL refuses less */
    char lsn[LSN_LEN];

    *ret = (struct options){.words.max = FILE_LEN_MAX};
    ADD_OPTION(ret, "-D%s", c->data_dir);
    for (size_t i = 0; i < sizeof(fixed_settings) / sizeof(fixed_settings[0]); i++)
        ADD_OPTION(ret, "--%s", fixed_settings[i]);
    for (size_t i = 0; i < LIMITS; i++)
        ADD_OPTION(ret, "--%s=%lld", limit_names[i], (long long)pgconf_control_limit(limits, limit_names[i]));
    ADD_OPTION(ret, "--min_wal_size=%" PRIu64 "MB", MAX(two_segments, COPY_MIN_WAL_SIZE) >> 20);
    ADD_OPTION(ret, "--max_wal_size=%" PRIu64 "MB", MAX(two_segments, COPY_MAX_WAL_SIZE) >> 20);
    if (data_major(c->data_dir) >= 15)
        ADD_OPTION(ret, "--archive_library=");
    if (data_major(c->data_dir) >= 17) /* a login trigger that writes would refuse every login */
        ADD_OPTION(ret, "--event_triggers=off");
    if (data_major(c->data_dir) >= 18)
        ADD_OPTION(ret, "--max_active_replication_origins=1024");
    if (c->disposable)
        ADD_OPTION(ret, "--fsync=off");
    ADD_OPTION(ret, "--port=" COPY_PORT);
    ADD_OPTION(ret, "--hba_file=%s/pg_hba.conf", c->home);
    ADD_OPTION(ret, "--unix_socket_directories=\"%s\"", c->home);
    if (plan == NULL)
        return;
    /* The vacuum of a hash index names a page without an image of it. read_line() judges the warnings. */
    if (restore_plan_of(plan).only != NULL && data_major(c->data_dir) >= 13)
        ADD_OPTION(ret, "--ignore_invalid_pages=on");
    lsn_text(restore_plan_of(plan).lsn, lsn);
    ADD_OPTION(ret, "--recovery_target_lsn=%s", lsn);
    ADD_OPTION(ret, "--recovery_target_inclusive=on");
    ADD_OPTION(ret, "--recovery_target_timeline=%u", (unsigned)restore_plan_of(plan).timeline);
}

bool server_signal_recovery(struct copy *c)
{
    char path[PG_PATH_LEN];

    (void)unlink(path_join(path, c->data_dir, "standby.signal"));
    (void)unlink(path_join(path, c->data_dir, "promote"));
    return copy_write(c, c->data_dir, "recovery.signal", "");
}

bool copy_stop(struct copy *c)
{
    char path[PG_PATH_LEN], text[2 * PG_PATH_LEN];
    uint64_t ticks;
    bool stale;
    int pid = server_in(c->data_dir, &ticks, &stale);

    (void)file_head(path_join(path, c->data_dir, "postmaster.pid"), text, sizeof(text));
    if (pid != 0 && strstr(text, c->home) == NULL) /* its socket's directory */
        return copy_fail(c, "a server that is not the restored copy runs in %s (pid %d); stop it", c->data_dir, pid);
    if (pid != 0)
        kill(pid, SIGINT);
    for (unsigned ms = 0; pid != 0 && ms < STOP_MS && process_start_ticks(pid) == ticks; ms += POLL_MS)
        poll(NULL, 0, POLL_MS);
    if (text[0] != '\0' &&
        guard_kill_postgres(pid, ticks, c->data_dir, guard_inode_of(c->data_dir), "postgres", KILL_ROUNDS) != 0)
        return copy_fail(c, "processes of the copy in %s do not end; check its disk", c->data_dir);
    if (pid != 0)
        (void)waitpid(pid, NULL, WNOHANG);
    (void)unlink(path);
    return true;
}

/* ---- replay ---- */

struct replay {
    pid_t pid;
    FILE *log;
    uint64_t stopped_lsn;           /* of the record after which recovery has stopped */
    uint64_t end_lsn, segment_size; /* of the WAL to replay */
    double total;                   /* its bytes */
    struct pace pace;
    char restored[WAL_NAME_LEN]; /* the last segment that recovery has taken; "" none */
    bool has_advanced;           /* to that one, since fetches were last begun */
    struct fetch_ahead ahead;    /* without a directory, nothing is fetched ahead */
    uint64_t ahead_from;         /* the first segment that it expects; 0 none */
    bool partial;                /* the copy lacks some databases */
    bool promotes;               /* at the target, where it would otherwise pause */
    bool open, paused, promoted, shut_down, failed, misses_page;
    char complaint[ERRMSG_LEN];
};

/* A paused copy is read-only, so its catalogs cannot be changed as in copy_detach.c. But its foreign tables could be
 * read, and dblink could write. Minor versions from before August 2024 lack this parameter. */
static void restrict_foreign_tables(struct copy *c, struct options *o)
{
    static const char name[] = "restrict_nonsystem_relation_kind";
    const char *const argv[] = {"postgres", "-C", name, "-D", c->data_dir, "--config_file=/dev/null", NULL};
    buf_auto output = {0};

    if (copy_run(c, argv, NULL, &output))
        ADD_OPTION(o, "--%s=foreign-table", name);
}

/* In the server's process. Each connection through libpq then needs a service, and no file defines any. */
static void disable_libpq(const struct copy *c)
{
    setenv("PGSERVICE", COPY_NO_SERVICE, 1);
    setenv("PGSERVICEFILE", "/dev/null", 1);
    setenv("PGSYSCONFDIR", c->home, 1);
}

static bool start(struct copy *c, const json_t *plan, const struct controldata *limits, unsigned lock_workers,
                  bool promotes, struct replay *ret)
{
    char program[PG_PATH_LEN], path[PG_PATH_LEN];
    const char *argv[PG_ARGV_MAX] = {path_join(program, c->bin_dir, "postgres"), "--hot_standby=on"};
    int log = open(path_join(path, c->home, "postgresql.log"), O_WRONLY | O_CREAT | O_TRUNC | O_APPEND, 0600);
    struct options o;

    server_options(c, plan, limits, &o);
    add_restore_command(c, plan, limits->control.wal_segment_size, promotes, &o);
    ADD_OPTION(&o, "--recovery_target_action=%s", promotes ? "promote" : "pause");
    /* With archive_mode on and no command, the new timeline's files wait for the agent's server. */
    ADD_OPTION(&o, "--archive_mode=%s", promotes ? "on" : "off");
    ADD_OPTION(&o, "--autovacuum=off");
    if (!promotes)
        restrict_foreign_tables(c, &o);
    if (lock_workers > 0)
        ADD_OPTION(&o, "--%s=%u", lock_table_parameter(data_major(c->data_dir)), lock_workers);
    /* pgBackRest has synced each file already. Beside a live server, syncfs() would wait for that one's writes. */
    if (!c->beside && data_major(c->data_dir) >= 14)
        ADD_OPTION(&o, "--recovery_init_sync_method=syncfs");
    argv_append(argv, 2, &o.words, o.n);
    *ret = (struct replay){.log = fopen(path, "re"), .pid = -1, .segment_size = limits->control.wal_segment_size};
    ret->end_lsn = restore_plan_of(plan).end_lsn;
    ret->promotes = promotes;
    ret->partial = restore_plan_of(plan).only != NULL;
    if (log >= 0 && ret->log != NULL)
        ret->pid = fork();
    if (ret->pid == 0) {
        if (!c->attached)
            setsid();
        dup2(open("/dev/null", O_RDONLY), STDIN_FILENO);
        dup2(log, STDOUT_FILENO);
        dup2(log, STDERR_FILENO);
        child_close_fds();
        disable_libpq(c);
        execvp(argv[0], (char *const *)argv);
        dprintf(STDERR_FILENO, "FATAL: cannot run %s: %s\n", argv[0], strerror(errno));
        _exit(1);
    }
    if (ret->pid < 0)
        copy_fail(c, "cannot start PostgreSQL with the log %s: %s", path, strerror(errno));
    close(log);
    buf_close(&o.words);
    return ret->pid > 0;
}

static void note_restored(struct replay *r, const char *name)
{
    char path[PG_PATH_LEN];

    if (r->ahead.directory != NULL && r->restored[0] != '\0' && strcmp(r->restored, name) < 0)
        (void)unlink(path_join(path, r->ahead.directory, r->restored));
    snprintf(r->restored, sizeof(r->restored), "%.24s", name);
    r->has_advanced = true;
}

static void read_line(struct copy *c, struct replay *r, const char *line)
{
    bool misses_page = r->partial && copy_misses_page(c, line);
    size_t len = strlen(r->complaint);
    uint64_t segment;
    char word[32];

    if (sscanf(line, "LOG: restored log file \"%24[0-9A-F]", word) == 1 &&
        segment_parse(word, r->segment_size, &(uint32_t){0}, &segment) && segment * r->segment_size < r->end_lsn) {
        double left = (double)(r->end_lsn - segment * r->segment_size);

        note_restored(r, word);
        r->total = left > r->total ? left : r->total;
        copy_say(c, "replaying WAL: %s", pace_text(&r->pace, 100 - 100 * left / r->total, r->total));
    }
    if (sscanf(line, "LOG: recovery stopping after WAL location (LSN) \"%20[0-9A-F/]", word) == 1)
        (void)lsn_parse(word, &r->stopped_lsn);
    r->open |= strstr(line, "ready to accept read") != NULL;
    r->paused |= strstr(line, "Execute pg_wal_replay_resume()") != NULL;
    r->promoted |= strstr(line, "ready to accept connections") != NULL;
    r->misses_page |= misses_page;
    r->failed |= misses_page || strstr(line, "insufficient parameter settings") != NULL;
    r->shut_down |= strstr(line, "database system is shut down") != NULL;
    if (strstr(line, "ERROR: ") != NULL || strstr(line, "FATAL: ") != NULL || strstr(line, "PANIC: ") != NULL ||
        misses_page || (len > 0 && strstr(line, "HINT: ") != NULL)) {
        snprintf(r->complaint + len, sizeof(r->complaint) - len, "%s%.*s", len > 0 ? "; " : "",
                 (int)strcspn(line, "\n"), line);
    }
}

/* Recovery has put the history file into pg_wal before it takes a segment. */
static void expect_segments(const struct copy *c, const json_t *plan, struct replay *r)
{
    uint32_t timeline = (uint32_t)restore_plan_of(plan).timeline;
    char wal[PG_PATH_LEN], name[WAL_NAME_LEN];
    text_auto *history = history_file_read(path_join(wal, c->data_dir, "pg_wal"), timeline);
    json_auto_t *names = json_array();
    struct ancestry path;

    if (ancestry_parse(history, timeline, &path)) {
        for (uint64_t segment = r->ahead_from; segment * r->segment_size < r->end_lsn; segment++) {
            wal_name(ancestry_owner(&path, (segment + 1) * r->segment_size), segment, r->segment_size, name);
            json_array_append_new(names, json_string(name));
        }
        fetch_ahead_expect(&r->ahead, names);
    }
    free(path.lines);
}

/* Recovery begins with the checkpoint's segment, and may then go back to that of its redo position. */
static void fetch_for_replay(const struct copy *c, const json_t *plan, struct replay *r)
{
    uint64_t segment;

    if (r->ahead.directory == NULL || !r->has_advanced ||
        !segment_parse(r->restored, r->segment_size, &(uint32_t){0}, &segment))
        return;
    if (r->ahead_from == 0 || segment < r->ahead_from) {
        r->ahead_from = segment;
        expect_segments(c, plan, r);
    }
    fetch_ahead_reached(&r->ahead, r->restored);
    r->has_advanced = false;
}

static bool has_arrived(const struct replay *r)
{
    return r->promotes ? r->promoted : r->open && r->paused;
}

/* Follows the log until the server has paused or promoted at the target, or is gone. */
static bool watch(struct copy *c, const json_t *plan, struct replay *r)
{
    char line[ERRMSG_LEN], lsn[LSN_LEN];

    while (!r->failed && !has_arrived(r)) {
        r->failed = waitpid(r->pid, NULL, WNOHANG) != 0;
        clearerr(r->log);
        while (fgets(line, sizeof(line), r->log) != NULL)
            read_line(c, r, line);
        copy_make_room(c, 0);
        fetch_for_replay(c, plan, r);
        if (c->beside && !copy_has_room(c, 0)) {
            if (!r->failed) /* an orderly shutdown would first finish a record, which can copy a whole database */
                kill(r->pid, SIGQUIT);
            return copy_fail_at_reserve(c);
        }
        poll(NULL, 0, POLL_MS);
    }
    lsn_text(r->stopped_lsn, lsn);
    if (r->failed && (r->promotes || r->misses_page || r->open || !r->shut_down || r->stopped_lsn == 0))
        return copy_fail(c, "the copy cannot replay to its target: %s", *r->complaint ? r->complaint : "it has ended");
    if (!r->open && !r->promotes) {
        snprintf(c->caveat, sizeof(c->caveat),
                 "A transaction with more than 64 subtransactions was open at the "
                 "target, so the copy cannot be read before the switch");
    }
    return r->stopped_lsn == restore_plan_of(plan).lsn ||
           copy_fail(c, "the copy has stopped at %s, which is not its target", lsn);
}

/* Raises `limits` to the values in pg_control, and returns whether any grew. When replay finds that the primary has
 * raised a limit, PostgreSQL stores the new value there before it refuses to go on. */
static bool raise_limits(struct controldata *limits, const struct controldata *now)
{
    int64_t *const all[LIMITS] = {&limits->max_connections, &limits->max_worker_processes, &limits->max_wal_senders,
                                  &limits->max_prepared_transactions, &limits->max_locks_per_transaction};
    bool raised = false;

    for (size_t i = 0; i < LIMITS; i++) {
        int64_t needed = pgconf_control_limit(now, limit_names[i]);

        if (needed > *all[i]) {
            *all[i] = needed;
            raised = true;
        }
    }
    return raised;
}

/* Whether the data has outgrown the lock table, which then gets more workers (lock_table.h). */
static bool grow_lock_table(const struct copy *c, const struct controldata *limits, unsigned *workers)
{
    unsigned needed = c->for_dumps ? lock_table_workers(c->data_dir, 1, limits->max_locks_per_transaction) : 0;

    if (needed <= *workers)
        return false;
    *workers = needed + SPARE_LOCK_WORKERS;
    return true;
}

/* Replay ends with a commit, but other transactions may be open there. */
static void find_caveat(struct copy *c, PGconn *conn)
{
    result_auto *res = PQexec(
        conn, "SELECT format('The database %I was being dropped at the target, and is unusable', datname)"
              " FROM pg_catalog.pg_database WHERE datconnlimit = -2 UNION ALL"
              " SELECT format('Tables in %I were locked at the target, as by an uncommitted DROP or ALTER, and cannot"
              " be read before the switch', datname) FROM pg_catalog.pg_locks"
              " JOIN pg_catalog.pg_database d ON d.oid = database WHERE mode = 'AccessExclusiveLock' LIMIT 1");

    snprintf(c->caveat, sizeof(c->caveat), "%s", result_text(res, 0, 0));
    utf8_sanitize(c->caveat, strlen(c->caveat));
}

/* Sets c->user if this one can log in. PostgreSQL checks the role first, so a refused database shows that too. */
static void try_user(struct copy *c, const char *user)
{
    const char *const *login =
        SQL_WORDS("host", c->home, "port", COPY_PORT, "user", user, "options", ("-c " COPY_LOCK_TIMEOUT));
    const char *database = SESSION_ANY_DATABASE;

    while (database != NULL) {
        conn_auto *conn = sql_connect(SESSION_SUPERUSER, data_major(c->data_dir), login, SQL_WORDS("dbname", database));

        database = session_next_database(PQerrorMessage(conn));
        if (PQstatus(conn) == CONNECTION_OK || database != NULL)
            snprintf(c->user, sizeof(c->user), "%s", PQuser(conn));
        if (PQstatus(conn) == CONNECTION_OK)
            find_caveat(c, conn);
    }
}

/* Finds a superuser that can log in. Roles are as they were at the target, and a rotation of secrets alternates their
 * names. */
static void find_user(struct copy *c)
{
    char given[NAME_LEN], twin[NAME_LEN];
    const char *const users[] = {given, rotation_other_role(c->user, false, twin), "postgres"};

    memcpy(given, c->user, NAME_LEN);
    c->user[0] = '\0';
    for (size_t i = 0; i < sizeof(users) / sizeof(users[0]) && c->user[0] == '\0'; i++)
        try_user(c, users[i]);
}

/* One run of the server. Returns whether it has reached the target. */
static bool replay_once(struct copy *c, const json_t *plan, const struct controldata *limits, unsigned lock_workers,
                        bool promotes, bool *ret_misses_page)
{
    char fetched[PG_PATH_LEN];
    bool fetches = !c->replayed && fetched_wal_hand_over(c, fetched), arrived = false;
    struct replay r;
    uint64_t reserve;

    (void)copy_free_bytes(c, &reserve);
    if (start(c, plan, limits, lock_workers, promotes, &r)) {
        r.ahead = (struct fetch_ahead){.repository = c->repository,
                                       .get = archive_get_segment,
                                       .place = c->data_dir,
                                       .file_bytes = r.segment_size,
                                       .directory = fetches ? fetched : NULL,
                                       .spare_bytes = reserve + FETCHED_WAL_MARGIN,
                                       .needs_directory = true};
        arrived = watch(c, plan, &r);
        fetch_ahead_close(&r.ahead);
    }
    if (r.log != NULL)
        fclose(r.log);
    *ret_misses_page = r.misses_page;
    return arrived;
}

static bool replay_to_target(struct copy *c, const json_t *plan, bool promotes)
{
    struct controldata limits = {.has_limits = true}, now;
    char errmsg[ERRMSG_LEN] = "pg_control names no limits";
    unsigned lock_workers = 0;
    bool arrived = false;

    if (mkdir(c->home, 0700) != 0 && chmod(c->home, 0700) != 0) /* whoever reaches the socket is trusted */
        return copy_fail(c, "cannot create %s: %s", c->home, strerror(errno));
    if (!copy_write(c, c->home, "pg_hba.conf", "local all all trust\n"))
        return false;
    while (copy_stop(c) && copy_control(c, &now)) {
        bool misses_page;

        if (!raise_limits(&limits, &now) && !arrived)
            return copy_fail(c, "%s", errmsg);
        if (copy_has_promoted(c, &now))
            return copy_fail(c, "the copy in %s has ended its recovery, and must be restored again", c->data_dir);
        if (!server_signal_recovery(c))
            return false;
        limits.control = now.control;
        (void)grow_lock_table(c, &limits, &lock_workers);
        arrived = replay_once(c, plan, &limits, lock_workers, promotes, &misses_page);
        if (misses_page) /* a further attempt might begin behind that record */
            return false;
        if (arrived && promotes)
            return true;
        if (arrived && !grow_lock_table(c, &limits, &lock_workers)) {
            find_user(c);
            return true;
        }
        c->replayed |= arrived;
        memcpy(errmsg, c->repository->errmsg, sizeof(errmsg));
    }
    return false;
}

bool copy_replay(struct copy *c, const json_t *plan, bool promotes)
{
    bool replayed_before = c->replayed, ok = replay_to_target(c, plan, promotes);

    c->replayed = replayed_before;
    fetched_wal_remove(c);
    return ok;
}
