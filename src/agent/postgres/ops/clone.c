/* CLONE: a copy of the upstream.
 *
 * The marker beside the data directory is there before the first byte is changed and goes when the
 * copy is whole: what an interrupted clone leaves can never start. Data that was there is renamed
 * aside first, and removed or kept after success; where the directory cannot be renamed (a mount point) it is
 * emptied, unless the order has `keep.until_copied`. Nothing is emptied that appeared after the last look (claim.c).
 * Methods are tried in their order. */

#include "pgdata/files/claim.h"
#include "agent/postgres/ops/clone_result.h"
#include "agent/postgres/ops/discard.h"
#include "agent/postgres/ops/keep_files.h"
#include "agent/postgres/ops/lend.h"
#include "agent/postgres/ops/method.h"
#include "agent/postgres/ops/old_data.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/ops/own_log.h"
#include "agent/postgres/ops/stop.h"
#include "agent/postgres/ops/sync_copy.h"
#include "agent/postgres/ops/tablespaces.h"
#include "agent/postgres/pg.h"
#include "dispatch.h"
#include "os/child.h"
#include "os/tcp_window.h"
#include "pgquorum/config/dynconf_value.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

struct clone {
    struct wal_link wal;
    unsigned method;        /* index of the method that is being tried */
    int method_err;         /* how its command ended */
    bool by_basebackup;     /* it is pg_basebackup, and no command of the owner's */
    bool without_directory; /* it runs for the second time, now without data_dir */
    bool made_room;         /* the old data was removed before the copy was complete */
    bool spares;            /* there is old data, and it must outlast the copy (S66) */
    bool has_programs;      /* of the source's version */
    bool compresses;        /* the running pg_basebackup has our option for that */
    bool cannot_compress;   /* an attempt has shown it */
    bool seeks_cause;       /* an attempt has lost the source's error, so this one is without any compression */
    bool limits_window;     /* of the running pg_basebackup */
    struct tcp_window window;
};
OP_STATE(struct clone, NULL);

static void try_method(struct pg *pg, int err);

/* The configured WAL directory, or else the one that the old data was linked to. False in the second case. */
static bool wal_directory(const struct pg *pg, char ret[PG_PATH_LEN])
{
    pgconf_waldir(pg_setting(pg, "basebackup"), ret, PG_PATH_LEN);
    if (ret[0] != '\0')
        return true;
    snprintf(ret, PG_PATH_LEN, "%.*s", PG_PATH_LEN - 1, self(pg)->wal.target);
    return false;
}

static bool has_old_data(const struct pg *pg)
{
    return pg->facts.data == PG_DATA_USED || pg->facts.data == PG_DATA_UNREADABLE || pg->facts.half_rewound;
}

/* ---- end ---- */

static void old_data_disposed(struct pg *pg, int err)
{
    data_set(pg, PG_DATA_USED, false);
    op_end(pg, err);
}

static void clone_control(struct pg *pg, int err)
{
    if (!op_return_if_error(pg, err))
        op_job(pg, old_data_disposal_new(pg), old_data_disposed);
}

static void clone_placed(struct pg *pg, int err)
{
    if (!op_return_if_error(pg, err))
        seq_control(pg, clone_control);
}

static void clone_cleaned(struct pg *pg, int err)
{
    op_progress_unknown(pg);
    if (!op_return_if_error(pg, err))
        seq_layout(pg, pg->major, clone_placed);
}

static void refuse_to_delete(struct pg *pg, const char *obstacle)
{
    pg->op.result.errmsg[0] = '\0';
    pg->op.result.old_data_kept = true;
    op_fail(pg, ERR_REFUSED, "the old data cannot be kept beside a base backup: %s", obstacle);
}

/* The base backup goes on without the old data. */
static void make_room(struct pg *pg)
{
    struct files *files = files_new();

    assert(!self(pg)->spares);
    log_warning(pg->cfg.log, "no space for the base backup beside the old data: removing the old data now");
    self(pg)->made_room = true;
    files_add_delete(files, pg, NEIGHBOUR_OLD, PROOF_GIVEN_UP, false);
    op_files(pg, files, try_method);
}

/* Here, not on the primary, whose errors are passed on in its own words. */
static bool no_room(const struct pg *pg)
{
    const char *words = pg->op.result.errmsg;

    return strncmp(words, "pg_basebackup: ", 15) == 0 && strstr(words, "No space left on device") != NULL &&
           strstr(words, ":  ") == NULL; /* follows the severity, in every language */
}

/* Either side may be built without zstd. The source's message can be translated, but names the method. */
static bool compression_failed(const struct pg *pg)
{
    const char *words = pg->op.result.errmsg;

    return self(pg)->compresses && (strcasestr(words, "zstd") != NULL || strstr(words, "compress") != NULL);
}

static bool has_own_compression(const struct pg *pg)
{
    return pgconf_has_option(pg_setting(pg, "basebackup"), (const char *const[]){"compress", NULL});
}

/* If the source's error ends the copy inside a file, pg_basebackup reports the incomplete file, and never reads that
 * error. A compressed copy nearly always ends like that, since the source holds back what it has not compressed yet. */
static bool source_error_lost(const struct pg *pg)
{
    return self(pg)->by_basebackup && strstr(pg->op.result.errmsg, "COPY stream ended before last file") != NULL;
}

static void clone_synced(struct pg *pg, int err)
{
    char path[PG_PATH_LEN];
    struct files *files;

    if (op_return_if_error(pg, err))
        return;
    files = files_new();
    /* whatever the copy brought along: it must not start as a primary by accident */
    files_add_in(files, pg, FILE_ENSURE, "standby.signal");
    files_add_in(files, pg, FILE_REMOVE, "recovery.signal");
    tablespaces_forget(files, pg, false);
    files_add_markers(files, pg, FILE_UNMARK, NULL, NULL);
    files_add(files, FILE_RMDIR, neighbour_path(path, pg->data_dir, NEIGHBOUR_PARKED), NULL, NULL, 0, true);
    wal_link_forget(files, pg);
    op_files(pg, files, clone_cleaned);
}

static void clone_adjusted(struct pg *pg, int err)
{
    if (!op_return_if_error(pg, err))
        seq_sync_copy(pg, self(pg)->by_basebackup ? "basebackup" : NULL, clone_synced);
}

static void clone_copied(struct pg *pg, int err)
{
    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    if (err == 0) {
        seq_clone_adjust(pg, &self(pg)->wal, clone_adjusted);
        return;
    }
    log_warning(pg->cfg.log, "clone failed: %s", pg->op.result.errmsg);
    if (self(pg)->spares && no_room(pg)) {
        refuse_to_delete(pg, "the disk cannot hold both");
    } else if (!self(pg)->made_room && no_room(pg)) {
        make_room(pg);
    } else if (compression_failed(pg)) {
        log_warning(pg->cfg.log, "repeating the base backup without compression");
        self(pg)->cannot_compress = true;
        try_method(pg, 0);
    } else if (source_error_lost(pg) && !self(pg)->seeks_cause && (self(pg)->compresses || has_own_compression(pg))) {
        log_warning(pg->cfg.log, "repeating the base backup without compression, which hides the source's error");
        self(pg)->seeks_cause = true;
        try_method(pg, 0);
    } else {
        if (source_error_lost(pg)) {
            errmsg_set(pg->op.result.errmsg, "%s has ended the base backup with an error, which is in its PostgreSQL log",
                       pg->op.order.upstream.name);
        }
        self(pg)->method++;
        self(pg)->without_directory = false;
        try_method(pg, 0);
    }
}

/* ---- pg_basebackup ---- */

#define NO_COMPRESSION "--compress=none"

static const char *const basebackup_forbidden[] = {
    "pgdata", "format", "wal-method", "xlog-method", "gzip",     "version",
    "dbname", "host",   "port",       "username",    "password", NULL};

static bool is_gentle(const struct pg *pg)
{
    return postgresql_flag(pg->config->postgresql.settings, pg->dynamic, "gentle_basebackup");
}

/* The source has the version of our programs. */
static bool wants_compression(const struct pg *pg)
{
    enum { COMPRESSION_SINCE = 15 };

    return is_gentle(pg) && pg->binary_major >= COMPRESSION_SINCE && !self(pg)->cannot_compress &&
           !self(pg)->seeks_cause && !has_own_compression(pg);
}

static void limit_window(struct pg *pg)
{
    if (!self(pg)->limits_window || pg->op.child == NULL ||
        tcp_window_adjust(&self(pg)->window, child_pid(pg->op.child)))
        return;
    log_info(pg->cfg.log, "cannot limit the TCP window of pg_basebackup (%s); on a slow link it may delay commits",
             strerror(errno));
    self(pg)->limits_window = false;
}

static void progress_line(struct pg *pg, bool is_error, const char *line)
{
    if (!is_error)
        return;
    if (op_progress(pg, line))
        limit_window(pg);
    else if (strstr(line, "error") != NULL)
        errmsg_set(pg->op.result.errmsg, "%.400s", line);
}

static void basebackup_cleared(struct pg *pg, int err)
{
    if (!op_return_if_error(pg, err))
        clone_copied(pg, self(pg)->method_err);
}

/* On some kernels the limit itself can stop the transfer for good (tcp_window.c), so the source may be innocent. */
static void note_stall(struct pg *pg)
{
    if (pg->op.abort_err != ERR_TIMEOUT || self(pg)->window.bytes == 0)
        return;
    pg->op.window_stalled = true;
    errmsg_set(pg->op.result.errmsg, "the base backup from %s has stalled; the next one does not limit its TCP window",
               pg->op.order.upstream.name);
}

static void method_ended(struct pg *pg, int err);

static void basebackup_ended(struct pg *pg, int err)
{
    /* It checks every directory before it writes to any: the files are somebody else's. */
    bool refused = strstr(pg->op.result.errmsg, "exists but is not empty") != NULL;
    struct files *files;

    if (err == 0) {
        method_ended(pg, 0);
        return;
    }
    note_stall(pg);
    self(pg)->method_err = err;
    files = files_new();
    tablespaces_forget(files, pg, !refused);
    op_files(pg, files, basebackup_cleared);
}

static void run_basebackup(struct pg *pg, int err)
{
    char program[PG_PATH_LEN], directory[PG_PATH_LEN + 16], wal[PG_PATH_LEN], wal_option[PG_PATH_LEN + 16];
    const char *argv[PG_ARGV_MAX] = {pg_bin(pg, "pg_basebackup", program), directory, "-X", "stream", "-P"};
    struct child_options options = {.argv = argv, .extra = settings_service(pg), .passfile = pg->pgpass, .c_locale = true};
    buf_auto conninfo = {.max = 1 << 16}, words = {.max = 1 << 16}, refused = {.max = 1024};
    unsigned n = 5, more = 0;

    if (err == ERR_EXISTS) { /* a later method may cope with that tablespace */
        clone_copied(pg, err);
        return;
    }
    if (op_return_if_error(pg, err))
        return;
    options.own_login = true; /* pg_basebackup drops the empty values that would neutralise the environment */
    snprintf(directory, sizeof(directory), "--pgdata=%s", pg->data_dir);
    buf_printf(&conninfo, "--dbname=");
    settings_program_conninfo(pg, &pg->config->postgresql.replication, SESSION_REPLICATION, &conninfo);
    argv[n++] = buf_cstr(&conninfo);
    pgconf_options(pg_setting(pg, "basebackup"), basebackup_forbidden, &words, &more, &refused);
    if (refused.len > 0)
        log_warning(pg->cfg.log, "postgresql.basebackup: ignored: %s", buf_cstr(&refused));
    argv[n++] = "--checkpoint=fast"; /* an own value comes behind it and wins */
    self(pg)->window = (struct tcp_window){0};
    self(pg)->limits_window = is_gentle(pg) && !pg->op.window_stalled;
    self(pg)->compresses = wants_compression(pg);
    if (self(pg)->compresses)
        argv[n++] = "--compress=server-zstd:1"; /* tests/bench/base-backup compares the methods */
    if (!program_syncs_copy(pg, "basebackup"))
        argv[n++] = "--no-sync";
    if (!wal_directory(pg, wal) && wal[0] != '\0') {
        snprintf(wal_option, sizeof(wal_option), "--waldir=%s", wal);
        argv[n++] = wal_option;
    }
    if (self(pg)->seeks_cause && has_own_compression(pg)) { /* the last value wins */
        buf_append(&words, NO_COMPRESSION, sizeof(NO_COMPRESSION));
        more++;
    }
    argv_append(argv, n, &words, more);
    op_child_lines(pg, &options, progress_line, basebackup_ended);
}

/* ---- custom methods ---- */

static void run_custom(struct pg *pg, const char *name, const json_t *section, op_next next)
{
    static const char *const own_keys[] = {"command", "no_params", NULL};
    static const char *const own_keys_and_flags[] = {"command", "no_params", "keep_data", "no_leader", NULL};
    const char *command = json_string_value(json_object_get(section, "command"));
    struct method method = {.text.max = METHOD_TEXT_MAX};
    buf_auto conninfo = {.max = 1 << 15};

    method_add_section(&method, section, method_flag(section, "no_params") ? own_keys_and_flags : own_keys);
    if (!method_flag(section, "no_params")) {
        if (pg->op.order.upstream.host[0] != '\0')
            settings_conninfo(pg, &pg->config->postgresql.replication, &pg->op.order.upstream,
                              false, &conninfo);
        method_add(&method, "scope", pg->config->scope);
        method_add(&method, "role", "replica");
        method_add(&method, "datadir", pg->data_dir);
        method_add(&method, "connstring", buf_cstr(&conninfo));
    }
    method_run(pg, &method, command != NULL ? command : name, next);
}

/* The i-th method for this order, NULL behind the last. */
static const char *method_name(const struct pg *pg, unsigned i)
{
    const json_t *list = pg->op.order.upstream.remote
                             ? json_object_get(pg->standby_cluster, "create_replica_methods")
                             : NULL;

    if (pg->op.order.from_leader)
        return i == 0 ? "basebackup" : NULL;
    if (list == NULL)
        list = pg_setting(pg, "create_replica_methods");
    if (list == NULL)
        list = pg_setting(pg, "create_replica_method");
    if (json_is_string(list))
        return i == 0 ? json_string_value(list) : NULL;
    if (!json_is_array(list) || json_array_size(list) == 0)
        return i == 0 ? "basebackup" : NULL;
    return json_string_value(json_array_get(list, i));
}

/* Without a source only those that need none. */
static bool method_usable(const struct pg *pg, const char *name)
{
    return pg->op.order.upstream.host[0] != '\0' || method_flag(pg_setting(pg, name), "no_leader");
}

/* The first method from the i-th on that can be used, NULL none. */
static const char *usable_method(const struct pg *pg, unsigned *i)
{
    const char *name = method_name(pg, *i);

    while (name != NULL && !method_usable(pg, name))
        name = method_name(pg, ++*i);
    return name;
}

/* keep_data: the method works on what is there, as a restore that copies only differences. */
static bool keeps_data(const struct pg *pg, const char *name)
{
    return name != NULL && !pg->op.order.from_leader && !self(pg)->spares &&
           method_flag(pg_setting(pg, name), "keep_data");
}

/* One of the methods before this one has failed on data that was not put aside. */
static bool kept_before(const struct pg *pg, unsigned method)
{
    while (method-- > 0) {
        const char *name = method_name(pg, method);

        if (keeps_data(pg, name) && method_usable(pg, name))
            return true;
    }
    return false;
}

static bool is_basebackup(const struct pg *pg, const char *name)
{
    return strcmp(name, "basebackup") == 0 &&
           (pg->op.order.from_leader || !json_is_string(json_object_get(pg_setting(pg, name), "command")));
}

/* As from another cluster's backup, or one taken before an upgrade. */
static bool is_foreign(struct pg *pg, const struct clone_result *result)
{
    const char *name = method_name(pg, self(pg)->method);

    if (result->major != pg->binary_major)
        errmsg_set(pg->op.result.errmsg, "replica method %.64s delivered data of PostgreSQL %u, but the binaries are of %u",
                   name, result->major, pg->binary_major);
    else if (pg->op.order.system_id != 0 && result->system_id != pg->op.order.system_id)
        errmsg_set(pg->op.result.errmsg, "replica method %.64s delivered another cluster: system identifier %" PRIu64
                   ", not %" PRIu64, name, result->system_id, pg->op.order.system_id);
    else
        return false;
    return true;
}

/* Whether the standby would lack the owner's rules, and could lock clients out once it is promoted. WAL-E's backups leave
 * pg_hba.conf out. */
static bool lacks_access_rules(struct pg *pg, const struct clone_result *result)
{
    const char *role = pg->op.order.upstream.remote ? "standby_leader" : "replica";

    if (result->has_hba || self(pg)->by_basebackup || strcmp(pg->config_dir, pg->data_dir) != 0)
        return false;
    return json_array_size(settings_access_list(pg, "pg_hba", role)) == 0 &&
           json_given_any_case(json_object_get(pg->config->postgresql.settings, "parameters"), "hba_file") == NULL &&
           json_given_any_case(json_object_get(pg->dynamic, "parameters"), "hba_file") == NULL;
}

/* Such a copy is accepted only if no other method is left. */
static int check_access_rules(struct pg *pg, const struct clone_result *result)
{
    unsigned next = self(pg)->method + 1;
    char problem[ERRMSG_LEN];

    if (!lacks_access_rules(pg, result))
        return 0;
    errmsg_set(problem, "replica method %.64s delivered no pg_hba.conf; put your rules into postgresql.pg_hba",
               method_name(pg, self(pg)->method));
    if (usable_method(pg, &next) != NULL)
        return errmsg_fail(ERR_CHILD, pg->op.result.errmsg, "%s", problem);
    log_warning(pg->cfg.log, "%s", problem);
    return 0;
}

/* Some scripts need an empty data_dir, others create it: `mkdir` then fails, and `cp -a` copies to a subdirectory. */
static void method_inspected(struct pg *pg, int err)
{
    const char *name = method_name(pg, self(pg)->method);
    struct clone_result result;
    bool misplaced;

    if (op_return_if_error(pg, err))
        return;
    result = clone_inspected(pg);
    err = self(pg)->method_err;
    misplaced = err == 0 && !result.has_cluster;
    if (misplaced) {
        errmsg_set(pg->op.result.errmsg, "the replica method succeeded, but %.200s has no global/pg_control", pg->data_dir);
        err = ERR_CHILD;
    }
    if (err == 0 && is_foreign(pg, &result))
        err = ERR_CHILD;
    if (err == 0)
        err = check_access_rules(pg, &result);
    if (err != 0 && result.removable && !self(pg)->without_directory &&
        (result.empty || (misplaced && !keeps_data(pg, name)))) {
        log_warning(pg->cfg.log, "clone failed: %s; trying again without the data directory, in case the method creates it",
                    pg->op.result.errmsg);
        self(pg)->without_directory = true;
        try_method(pg, 0);
        return;
    }
    clone_copied(pg, err);
}

static void method_ended(struct pg *pg, int err)
{
    self(pg)->method_err = err;
    if (pg->op.abort_err != 0)
        op_end(pg, err);
    else
        seq_clone_inspect(pg, method_inspected);
}

static void run_method(struct pg *pg, int err)
{
    const char *name = method_name(pg, self(pg)->method);
    const json_t *section = name != NULL ? pg_setting(pg, name) : NULL;

    if (op_return_if_error(pg, err))
        return;
    pg->op.result.errmsg[0] = '\0';
    self(pg)->compresses = false;
    self(pg)->by_basebackup = is_basebackup(pg, name);
    if (self(pg)->by_basebackup)
        seq_tablespaces_claim(pg, run_basebackup);
    else
        run_custom(pg, name, section, method_ended);
}

/* Each try starts with an empty directory, unless the method asks to keep what is there. */
static void try_method(struct pg *pg, int err)
{
    const char *name = usable_method(pg, &self(pg)->method);
    bool without = self(pg)->without_directory;
    char parked[PG_PATH_LEN];
    struct files *files;

    if (op_return_if_error(pg, err))
        return;
    if (name == NULL) {
        op_fail(pg, ERR_CHILD, "every replica method failed");
        return;
    }
    if (keeps_data(pg, name) && !without) {
        seq_backlog_unshare(pg, run_method);
        return;
    }
    files = files_new();
    files_add(files, FILE_EXPECT_CLAIMED, pg->data_dir, sure_marker(pg), NULL, 0, false);
    if (kept_before(pg, self(pg)->method) && !without) /* fails once the old data is there */
        files_add_move(files, pg, FILE_ASIDE, NEIGHBOUR_OLD, true);
    files_add_delete(files, pg, NEIGHBOUR_DATA, PROOF_MARKED, false);
    tablespaces_forget(files, pg, true); /* after a crash or a cancellation */
    wal_link_clear(files, pg, &self(pg)->wal);
    /* The empty data directory waits there, with its owner and mode, while a method runs without it. */
    neighbour_path(parked, pg->data_dir, NEIGHBOUR_PARKED);
    files_add(files, FILE_RENAME, without ? pg->data_dir : parked, without ? parked : pg->data_dir, NULL, 0, true);
    files_add(files, FILE_MKDIR, pg->data_dir, NULL, NULL, 0700, false);
    if (files != NULL)
        (void)wal_directory(pg, files->waldir);
    files_add_markers(files, pg, FILE_CLAIM, pg->data_dir, without ? CLAIM_RECREATED : "clone");
    if (without) /* it was there only to give the marker its file system and time */
        files_add(files, FILE_RMDIR, pg->data_dir, NULL, NULL, 0, true);
    op_files(pg, files, run_method);
}

/* ---- begin ---- */

static void old_data_checked(struct pg *pg, int err)
{
    const struct old_data_job *old = (const struct old_data_job *)(void *)pg->op.done_job;

    if (err == 0 && old->obstacle != NULL) {
        refuse_to_delete(pg, old->obstacle);
        return;
    }
    self(pg)->spares = err == 0 && old->exists;
    op_continue(pg, err);
}

/* Before the server is stopped, so that a refusal changes nothing. */
static void check_old_data(struct pg *pg, op_next next)
{
    if (pg->op.order.keep.until_copied)
        op_job(pg, old_data_job_new(pg, has_old_data(pg)), old_data_checked);
    else
        next(pg, 0);
}

/* Tablespace directories are emptied. Without an operator, not those that also hold other files. */
static void check_tablespaces(struct pg *pg, op_next next)
{
    struct files *files;

    if (pg->op.order.reinits.count == 0) {
        next(pg, 0);
        return;
    }
    files = files_new();
    tablespaces_expect_own(files, pg);
    op_files(pg, files, next);
}

/* Without a replication login on the one source host, this base backup cannot succeed. */
static bool needs_login(const struct pg *pg)
{
    const char *first = method_name(pg, 0), *host = pg->op.order.upstream.host;

    return first != NULL && is_basebackup(pg, first) && method_name(pg, 1) == NULL && host[0] != '\0' &&
           strchr(host, ',') == NULL;
}

static void logged_in(struct pg *pg, int err)
{
    char cause[ERRMSG_LEN];

    op_sql_close(pg);
    if (err != 0) {
        errmsg_set(cause, "%s", login_error(pg->op.result.errmsg));
        errmsg_set(pg->op.result.errmsg, "no replication login on %s, the data is kept: %s",
                   pg->op.order.upstream.name, cause);
    }
    op_continue(pg, err);
}

static void check_login(struct pg *pg, op_next next)
{
    struct sql_params params = {.n = 0};

    if (has_old_data(pg) && needs_login(pg) && settings_upstream_params(pg, &pg->config->postgresql.replication, 0, &params))
        op_sql_open(pg, &params, logged_in);
    else
        next(pg, 0);
}

static void stop_server(struct pg *pg, op_next next)
{
    seq_stop(pg, true, false, next);
}

/* An automatic base backup that cannot be counted does not begin. */
static void count_reinit(struct pg *pg, op_next next)
{
    const struct reinit_record *record = &pg->op.order.reinits;
    char path[PG_PATH_LEN], text[64];
    struct files *files;

    if (record->count == 0) {
        next(pg, 0);
        return;
    }
    reinits_path(pg, path);
    snprintf(text, sizeof(text), "%u %" PRIu64 " %" PRIu64 "\n", record->count, record->first_us, record->last_us);
    files = files_new();
    files_add(files, FILE_MARK, path, NULL, text, 0600, false);
    op_files(pg, files, next);
}

static void keep_own_log(struct pg *pg, op_next next)
{
    if (has_old_data(pg))
        seq_own_log_aside(pg, next);
    else
        next(pg, 0);
}

static void find_wal_link(struct pg *pg, op_next next)
{
    if (pg->op.order.reinits.count != 0) /* it is counted now */
        data_set_reinits(pg, &pg->op.order.reinits);
    seq_wal_link_find(pg, &self(pg)->wal, next);
}

static void clone_prepared(struct pg *pg, int err)
{
    if (err != 0 && self(pg)->spares) /* the old data may still be in place, without a marker */
        data_look_again(pg);
    op_continue(pg, err);
}

static void clone_prepare(struct pg *pg, op_next next)
{
    struct files *files = files_new();
    unsigned first = 0;

    (void)next;
    assert(!pg->op.order.heals || self(pg)->spares); /* S75 */
    if (pg->facts.data == PG_DATA_EMPTY)
        files_add(files, FILE_EXPECT_EMPTY, pg->data_dir, NULL, NULL, 0, false);
    else if (pg->facts.data == PG_DATA_HALF && !pg->facts.half_rewound)
        files_add(files, FILE_EXPECT_CLAIMED, pg->data_dir, sure_marker(pg), NULL, 0, false);
    files_add(files, FILE_NO_SERVER, pg->data_dir, NULL, NULL, 0, false);
    if (files != NULL)
        (void)wal_directory(pg, files->waldir);
    if (has_old_data(pg)) /* it has come since that attempt */
        tablespaces_forget(files, pg, false);
    files_add(files, FILE_CLEAR_WAL, sure_marker(pg), pg->data_dir, NULL, 0, false);
    if (has_old_data(pg) && self(pg)->spares) /* before the marker, which allows the next attempt to empty it */
        files_add_move(files, pg, FILE_RENAME, pg->op.order.heals ? NEIGHBOUR_KEPT : NEIGHBOUR_OLD, false);
    files_add_markers(files, pg, FILE_MARK, NULL, "clone\n");
    settings_add_pgpass(pg, &pg->op.order.upstream, files);
    if (has_old_data(pg) && !self(pg)->spares && !keeps_data(pg, usable_method(pg, &first))) {
        files_add_delete(files, pg, NEIGHBOUR_OLD, PROOF_GIVEN_UP, true);
        files_add_move(files, pg, FILE_ASIDE, NEIGHBOUR_OLD, true);
    }
    data_set(pg, PG_DATA_HALF, false);
    pg->vanished = false;
    op_files(pg, files, clone_prepared);
}

static void programs_checked(struct pg *pg, int err)
{
    const struct pg_upstream *source = &pg->op.order.upstream;

    if (err == 0 && !self(pg)->has_programs)
        op_fail(pg, ERR_INVALID, "%s runs PostgreSQL %u, which this host lacks; install it, or name its programs in "
                                 "postgresql.bin_dir", source->name, source->major);
    else
        op_continue(pg, err);
}

static void programs_tried(struct pg *pg, int err)
{
    self(pg)->has_programs = err == 0 && pg->binary_major == pg->op.order.upstream.major;
    seq_layout(pg, pg->major, programs_checked);
}

/* A member that was down has missed the check of a major upgrade, which writes this record. */
static void record_programs(struct pg *pg, op_next next)
{
    const struct pg_order *order = &pg->op.order;
    char path[PG_PATH_LEN + 32], text[BIN_DIR_LEN + URL_LEN + 2];
    struct files *files = files_new();

    snprintf(path, sizeof(path), PROGRAMS_RECORD, pg->layout.state_dir, order->upstream.major);
    snprintf(text, sizeof(text), "%s\n%s\n", pg->layout.configured, order->bin_dir);
    if (order->bin_dir[0] != '\0' && order->upstream.major > pg->binary_major)
        files_add(files, FILE_ENSURE, path, NULL, text, 0600, true);
    op_files(pg, files, next);
}

/* The steps up to clone_prepare() still need the programs of the old data. */
static void check_programs(struct pg *pg, op_next next)
{
    unsigned major = pg->op.order.upstream.major;

    if (major == 0 || major == pg->binary_major)
        next(pg, 0);
    else
        seq_layout(pg, major, programs_tried);
}

static void programs_chosen(struct pg *pg, int err)
{
    pg->major = pg->binary_major;
    op_continue(pg, err);
}

static void choose_programs(struct pg *pg, op_next next)
{
    (void)next;
    seq_layout(pg, pg->op.order.upstream.major, programs_chosen);
}

void order_clone(struct pg *pg)
{
    static const op_step steps[] = {
        seq_version, /* the binaries may have been upgraded since the last inspection */
        record_programs, check_programs, check_old_data, check_tablespaces, check_login, seq_keep_files, stop_server,
        seq_backlog_replace, count_reinit, find_wal_link, seq_discard, keep_own_log, clone_prepare,
        seq_end_lost_upgrade, choose_programs, NULL};

    if (has_old_data(pg) && !pg->op.order.may_replace) {
        op_fail(pg, ERR_EXISTS, "the data directory holds data that may not be replaced");
        return;
    }
    if ((pg->facts.data == PG_DATA_UNREADABLE && !pg->facts.replaceable) || pg->facts.data == PG_DATA_UNKNOWN) {
        op_fail(pg, ERR_INVALID, "the data directory cannot be used: %s", pg->facts.data_errmsg);
        return;
    }
    op_enter(pg, &sequence, op_end);
    op_steps(pg, steps, try_method);
}
