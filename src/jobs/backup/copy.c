/* Helpers for the steps that restore a copy from a backup (copy.h): reporting errors and progress, running PostgreSQL's
 * programs, checking disk space, and the marker file that lets an interrupted step resume. */

#include "copy_private.h"

#include "fetched_wal.h"
#include "jobs/common/heartbeat.h"
#include "os/child.h"
#include "os/fs.h"
#include "os/program.h"
#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/pgdata/pgparse.h"
#include "pgquorum/raft/status.h"

#include <errno.h>
#include <inttypes.h>
#include <libgen.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

bool copy_fail(struct copy *c, const char *format, ...)
{
    char text[ERRMSG_LEN]; /* an argument may be the earlier message */

    FORMAT_ARGUMENTS(text, sizeof(text), format);
    memcpy(c->repository->errmsg, text, sizeof(text));
    return false;
}

void copy_say(struct copy *c, const char *format, ...)
{
    char text[REASON_LEN];

    FORMAT_ARGUMENTS(text, sizeof(text), format);
    if (c->progress != NULL)
        c->progress(c->ctx, text);
}

const char *copy_time_text(uint64_t us, char ret[COPY_TIME_LEN])
{
    time_t seconds = (time_t)(us / 1000000);
    struct tm local;
    char clock[32] = "", zone[8] = "";

    if (localtime_r(&seconds, &local) != NULL) {
        strftime(clock, sizeof(clock), "%Y-%m-%d %H:%M:%S", &local);
        strftime(zone, sizeof(zone), "%z", &local);
    }
    snprintf(ret, COPY_TIME_LEN, "%s.%06u%s", clock, (unsigned)(us % 1000000), zone);
    return ret;
}

bool copy_write(struct copy *c, const char *directory, const char *name, const char *text)
{
    char path[PG_PATH_LEN];
    struct job io = {0};

    if (write_atomically(&io, path_join(path, directory, name), text, 0600, true) != 0)
        return copy_fail(c, "%s", io.errmsg);
    return true;
}

bool copy_delete(struct copy *c, const char *path, enum deletion_proof proof)
{
    struct job io = {0};

    return data_delete(&io, c->member_dir, path, proof, NULL) == 0 || copy_fail(c, "%s", io.errmsg);
}

bool copy_remove_scratch(struct copy *c, const char *path)
{
    struct job io = {0};

    return directory_unlink(&io, path) == 0 || copy_fail(c, "%s", io.errmsg);
}

static bool use_c_locale(const void *ctx)
{
    (void)ctx;
    return setenv("LC_ALL", "C", 1) == 0;
}

struct running {
    struct copy *copy;
    const char *program;
};

static void say_running(void *ctx)
{
    const struct running *r = ctx;

    copy_say(r->copy, "running %s", r->program);
}

static pid_t start_heartbeat(struct copy *c, const char *program)
{
    return heartbeat_start(say_running, &(struct running){c, program});
}

bool copy_run(struct copy *c, const char *const *argv, const char *input, struct buf *output)
{
    static const char *const levels[] = {"error: ", "FATAL: ", "PANIC: "}; /* other lines may come first */
    char path[PG_PATH_LEN];
    const char *words[PG_ARGV_MAX] = {path_join(path, c->bin_dir, argv[0])}, *text;
    struct program program = {
        .argv = words, .input = input, .capture = CAPTURE_STDOUT | CAPTURE_STDERR, .prepare = use_c_locale};
    pid_t heartbeat = start_heartbeat(c, argv[0]);
    int status, error;

    for (unsigned i = 1; argv[i] != NULL && i < PG_ARGV_MAX - 1; i++)
        words[i] = argv[i];
    buf_init(output, 64 << 20);
    status = program_run(&program, output);
    error = errno;
    heartbeat_stop(heartbeat);
    if (status < 0)
        return copy_fail(c, "cannot run %s: %s", path, strerror(error));
    if (WIFSIGNALED(status)) {
        buf_printf(output, "\nerror: %s was killed by signal %d\n", argv[0], WTERMSIG(status));
        return copy_fail(c, "%s was killed by signal %d", argv[0], WTERMSIG(status));
    }
    text = buf_cstr(output);
    for (size_t i = 0; i < sizeof(levels) / sizeof(levels[0]); i++) {
        const char *message = strstr(text, levels[i]);

        if (message != NULL)
            text = message;
    }
    if (status != 0)
        return copy_fail(c, "%s has failed: %.*s", argv[0], (int)strcspn(text, "\n"), text);
    return true;
}

/* pgBackRest calls a block-level backup valid even if an earlier one, which holds most of its blocks, is damaged. It
 * lists those backups too. */
static bool all_are_valid(const char *report)
{
    static const char status[] = ", status: ";

    for (const char *at = strstr(report, status); at != NULL; at = strstr(at + 1, status)) {
        if (!starts_with(at + strlen(status), "valid"))
            return false;
    }
    return true;
}

/* The output of `pgbackrest verify` is parsed, because its exit status does not tell whether the backup is good. */
bool copy_verify(struct copy *c, const json_t *plan, const char *advice)
{
    const char *label = restore_plan_of(plan).backup;
    char set[2 * NAME_LEN], valid[2 * NAME_LEN];
    pid_t heartbeat = start_heartbeat(c, "pgbackrest verify");
    buf_auto text = {.max = FILE_LEN_MAX};
    bool ran;

    snprintf(set, sizeof(set), "--set=%s", label);
    snprintf(valid, sizeof(valid), "backup: %s, status: valid", label);
    copy_say(c, "checking the files of the backup %s", label);
    ran = pgbackrest_run(c->repository, (const char *[]){"verify", set, "--output=text", "--verbose", NULL}, &text);
    heartbeat_stop(heartbeat);
    if (!ran)
        return false;
    if (strstr(buf_cstr(&text), valid) != NULL && (!restore_plan_of(plan).blocks || all_are_valid(buf_cstr(&text))))
        return true;
    return copy_fail(c, "files of the backup %s are missing or damaged%s", label, advice);
}

bool copy_control(struct copy *c, struct controldata *ret)
{
    buf_auto text = {0};

    return copy_run(c, (const char *[]){"pg_controldata", "-D", c->data_dir, NULL}, NULL, &text) &&
           controldata_parse(buf_cstr(&text), ret, c->repository->errmsg) == 0;
}

bool copy_has_promoted(const struct copy *c, const struct controldata *data)
{
    return data->control.state != PG_CONTROL_IN_ARCHIVE_RECOVERY &&
           data->control.state != PG_CONTROL_SHUTDOWN_IN_RECOVERY && !has_file(c->data_dir, "backup_label");
}

uint64_t copy_free_bytes(const struct copy *c, uint64_t *ret_reserve)
{
    char path[PG_PATH_LEN], *at = path_join(path, "", c->data_dir);
    struct statvfs fs = {0};

    while (statvfs(at, &fs) != 0 && strlen(at) > 1)
        at = dirname(at);
    *ret_reserve = c->beside ? volume_low_bytes((uint64_t)fs.f_blocks * fs.f_frsize) : 0;
    return (uint64_t)fs.f_bavail * fs.f_frsize;
}

void copy_make_room(const struct copy *c, uint64_t bytes)
{
    uint64_t reserve;

    (void)copy_free_bytes(c, &reserve);
    fetched_wal_give_way(c, bytes + reserve);
}

bool copy_has_room(struct copy *c, uint64_t bytes)
{
    uint64_t reserve, space;

    copy_make_room(c, bytes);
    space = copy_free_bytes(c, &reserve);
    bytes += reserve;
    c->lacks_room = space < bytes;
    if (space >= bytes)
        return true;
    return copy_fail(c, "there is too little room for %s: %" PRIu64 " MB are free, and %" PRIu64 " MB are needed%s",
                     c->data_dir, space >> 20, bytes >> 20, c->beside ? ", with a reserve for the live server" : "");
}

bool copy_fail_at_reserve(struct copy *c)
{
    c->lacks_room = true;
    return copy_fail(c, "there is too little room for %s: it has grown up to the reserve of the live server",
                     c->data_dir);
}

json_t *copy_marker(struct copy *c)
{
    char path[PG_PATH_LEN];

    return json_load_file(path_join(path, c->data_dir, KEPT_COPY_FILE), 0, NULL);
}

bool copy_mark(struct copy *c, const json_t *plan, uint32_t timeline)
{
    json_auto_t *marker = json_pack("{s:O*, s:I}", "plan", plan, "timeline", (json_int_t)timeline);
    text_auto *text = json_dumps(marker, JSON_COMPACT);

    return text != NULL ? copy_write(c, c->data_dir, KEPT_COPY_FILE, text) : copy_fail(c, "out of memory");
}

bool copy_unmark(struct copy *c)
{
    char path[PG_PATH_LEN];

    if (unlink(path_join(path, c->data_dir, KEPT_COPY_FILE)) != 0 ? errno == ENOENT : directory_synced(c->data_dir))
        return true;
    return copy_fail(c, "cannot remove %s: %s", path, strerror(errno));
}
