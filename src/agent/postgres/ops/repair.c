/* Repairs before a start: lock files that no server owns, the mode of the data directory, missing
 * directories whose contents PostgreSQL discards at startup, and a standby's truncated WAL segments. */

#include "repair.h"

#include "agent/postgres/configured.h"
#include "agent/postgres/io/files.h"
#include "agent/postgres/io/submit.h"
#include "agent/postgres/ops/on_disk.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "pgdata/files/backup_label.h"
#include "pgdata/wal/segment.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/text.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

enum {
    LOCK_LEN = 2 * PG_PATH_LEN,
    NO_PID = 9999999, /* above PID_MAX_LIMIT, and no shorter than any PID */
    LOCK_WRITE_US = 100 * 1000
};

static const char *const scratch_directories[] = {"pg_dynshmem", "pg_notify", "pg_serial", "pg_snapshots",
                                                  "pg_stat_tmp"};

struct repair {
    struct job job;
    char data_dir[PG_PATH_LEN], program[PG_PATH_LEN], socket_dirs[PG_PATH_LEN];
    int port;
    uint32_t segment_size;        /* 0: not a standby */
    char report[4 * PG_PATH_LEN]; /* one line per repair */
};

static void note(struct repair *repair, const char *action, const char *path)
{
    text_append(repair->report, sizeof(repair->report), "%s %s\n", action, path);
}

/* Every PostgreSQL process works in its data directory, from before it creates any lock file. */
static bool is_server_process(const struct repair *repair, long pid)
{
    char path[64], exe[PG_PATH_LEN] = "";

    snprintf(path, sizeof(path), "/proc/%ld/cwd", pid);
    if (!same_file(path, repair->data_dir))
        return false;
    snprintf(path, sizeof(path), "/proc/%ld/exe", pid);
    return readlink(path, exe, sizeof(exe) - 1) < 0 || same_file(path, repair->program) ||
           strstr(basename(exe), "postgres") != NULL || strstr(basename(exe), basename(repair->program)) != NULL;
}

static bool server_may_run(const struct repair *repair)
{
    dir_auto *proc = opendir("/proc");

    for (const char *name = directory_next(proc); name != NULL; name = directory_next(proc)) {
        long pid = strtol(name, NULL, 10);

        if (pid > 0 && is_server_process(repair, pid))
            return true;
    }
    return proc == NULL;
}

/* A lock file begins with a PID, negative in single-user mode, and the data directory. PostgreSQL
 * refuses one without a PID, and one whose PID any process of its user has now. It handles a dead PID
 * itself, with a check of the shared memory segment that must not be bypassed. */
static bool lock_is_stale(const struct repair *repair, const char *path)
{
    char text[LOCK_LEN], cwd[64], *directory;
    long pid;

    if (!file_head(path, text, sizeof(text)))
        return false;
    pid = strtol(text + (text[0] == '-'), &directory, 10);
    if (pid == 0)
        return !server_may_run(repair);
    directory += strspn(directory, "\n");
    directory[strcspn(directory, "\n")] = '\0';
    snprintf(cwd, sizeof(cwd), "/proc/%ld/cwd", pid);
    return access(cwd, F_OK) == 0 && same_file(directory, repair->data_dir) && !server_may_run(repair);
}

/* A dead PID can be given to a new process before PostgreSQL checks it. That is likely in a restarted container, whose
 * PIDs begin at 1 again. A PID above the kernel's limit stays dead, and the check of the segment remains. One
 * descriptor is used throughout, because a server that starts meanwhile makes a new file. */
static void retire_dead_pid(const struct repair *repair, const char *path)
{
    char text[LOCK_LEN] = "", directory[PG_PATH_LEN], *rest;
    fd_auto fd = open(path, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    long pid;

    if (fd < 0)
        return;
    (void)!pread(fd, text, sizeof(text) - 1, 0);
    pid = strtol(text + (text[0] == '-'), &rest, 10);
    if (pid > 0 && pid < NO_PID && *rest == '\n' && kill((pid_t)pid, 0) != 0 && errno == ESRCH) {
        snprintf(directory, sizeof(directory), "%.*s", (int)strcspn(rest + 1, "\n"), rest + 1);
        if (same_file(directory, repair->data_dir) && !server_may_run(repair))
            dprintf(fd, "%s%d%s", text[0] == '-' ? "-" : "", NO_PID, rest);
    }
}

static void remove_stale_lock(struct repair *repair, const char *path)
{
    if (!lock_is_stale(repair, path))
        return;
    usleep(LOCK_WRITE_US); /* another server may have created the file and not written it yet */
    if (lock_is_stale(repair, path) && unlink(path) == 0)
        note(repair, "removed the stale lock file", path);
}

static bool socket_may_be_in_use(const struct sockaddr_un *address)
{
    fd_auto fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    return fd < 0 || connect(fd, (const struct sockaddr *)address, sizeof(*address)) == 0 ||
           (errno != ECONNREFUSED && errno != ENOENT);
}

static void repair_socket_lock(struct repair *repair, const char *entry)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const char *dir = entry + strspn(entry, " \"");
    char lock[PG_PATH_LEN];
    int len = (int)strlen(dir);

    while (len > 0 && strchr(" \"", dir[len - 1]) != NULL)
        len--;
    len = snprintf(address.sun_path, sizeof(address.sun_path), "%s%s%.*s/.s.PGSQL.%d",
                   dir[0] == '/' ? "" : repair->data_dir, dir[0] == '/' ? "" : "/", len, dir, repair->port);
    snprintf(lock, sizeof(lock), "%s.lock", address.sun_path);
    retire_dead_pid(repair, lock);
    if (len < (int)sizeof(address.sun_path) && lock_is_stale(repair, lock) && !socket_may_be_in_use(&address))
        remove_stale_lock(repair, lock);
}

/* PostgreSQL accepts 0700 and 0750, and with 0750 makes new files readable by the group. The mode of
 * PG_VERSION shows which of the two the cluster was created with. */
static void repair_directories(struct repair *repair)
{
    char path[PG_PATH_LEN + 32];
    struct stat directory, version;
    mode_t mode;

    if (stat(repair->data_dir, &directory) != 0 || stat(path_join(path, repair->data_dir, "PG_VERSION"), &version) != 0)
        return;
    mode = (version.st_mode & directory.st_mode & S_IRGRP) != 0 ? 0750 : 0700;
    if ((directory.st_mode & (S_IWGRP | S_IRWXO)) != 0 && chmod(repair->data_dir, mode) == 0)
        note(repair, "restricted the permissions of", repair->data_dir);
    for (size_t i = 0; i < sizeof(scratch_directories) / sizeof(scratch_directories[0]); i++) {
        if (mkdir(path_join(path, repair->data_dir, scratch_directories[i]), mode) == 0)
            note(repair, "created the missing directory", path);
    }
}

/* The WAL receiver writes into a short file without extending it, and replay cannot read an incomplete page: the
 * standby would confirm commits that it cannot replay. A file that waits for the archive must not look complete. */
static void repair_segments(struct repair *repair)
{
    char directory[PG_PATH_LEN], path[PG_PATH_LEN], ready[64];
    dir_auto *list = repair->segment_size != 0 ? opendir(path_join(directory, repair->data_dir, "pg_wal")) : NULL;
    struct stat file;

    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (!wal_is_segment(name) || stat(path_join(path, directory, name), &file) != 0 ||
            file.st_size >= repair->segment_size)
            continue;
        snprintf(ready, sizeof(ready), "archive_status/%.24s.ready", name);
        if (file.st_nlink == 1 && !has_file(directory, ready) && truncate(path, repair->segment_size) == 0)
            note(repair, "padded the truncated WAL segment", path);
    }
}

static void repair_run(struct job *job)
{
    struct repair *repair = (struct repair *)(void *)job;
    char path[PG_PATH_LEN + 32], *rest;

    repair_directories(repair);
    repair_segments(repair);
    retire_dead_pid(repair, path_join(path, repair->data_dir, "postmaster.pid"));
    remove_stale_lock(repair, path);
    for (const char *dir = strtok_r(repair->socket_dirs, ",\n", &rest); dir != NULL; dir = strtok_r(NULL, ",\n", &rest))
        repair_socket_lock(repair, dir);
}

static void repaired(struct pg *pg, int err)
{
    struct repair *repair = (struct repair *)(void *)pg->op.done_job;
    char *rest = NULL;

    if (repair != NULL) {
        for (const char *line = strtok_r(repair->report, "\n", &rest); line != NULL; line = strtok_r(NULL, "\n", &rest))
            log_warning(pg->cfg.log, "%s", line);
    }
    op_return(pg, err);
}

static void repair_submit(struct pg *pg, const char *socket_dirs)
{
    struct repair repair = {.job.run = repair_run, .port = pg->port};

    snprintf(repair.data_dir, sizeof(repair.data_dir), "%s", pg->data_dir);
    snprintf(repair.socket_dirs, sizeof(repair.socket_dirs), "%s", socket_dirs);
    pg_bin(pg, "postgres", repair.program);
    repair.segment_size = pg->facts.standby_signal ? pg->facts.control.wal_segment_size : 0;
    op_job(pg, JOB_COPY(repair), repaired);
}

static void socket_dirs_read(struct pg *pg, int err)
{
    if (op_return_if_error(pg, pg->op.abort_err))
        return;
    pg->op.result.errmsg[0] = '\0'; /* the start reports a broken configuration */
    repair_submit(pg, err == 0 ? buf_cstr(&pg->op.output) : "");
}

void seq_repair(struct pg *pg, op_next after)
{
    op_enter(pg, NULL, after);
    /* Reading the setting takes a process. Skip it if the last start under this agent succeeded. */
    if (pg->facts.server_version == 0 || pg->failure_step == FAILURE_START)
        seq_parameter(pg, "unix_socket_directories", socket_dirs_read);
    else
        repair_submit(pg, "");
}

static int cancel_backup(struct files *files, const struct file_action *action)
{
    return backup_label_cancel(&files->job, action->path);
}

void repair_add_label(struct files *files, const struct pg *pg)
{
    files_add_call(files, cancel_backup, pg->data_dir, NULL, NULL);
}
