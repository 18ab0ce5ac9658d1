#include "server_program.h"

#include "os/child.h"
#include "os/clock.h"
#include "os/program.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/pgconf.h"

#include <assert.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>

enum { SILENCE_MS = 20000, TEST_ARGV_MAX = 48 };

#define TEST_DIRECTORY "/tmp/pgquorum-check-XXXXXX" /* short enough for a socket */
#define TWO_LARGEST_SEGMENTS "2GB"

void server_program_limit(struct server_program *program, uint64_t limit_ms)
{
    program->end_ms = monotonic_ms() + limit_ms;
}

bool server_program_time_is_up(const struct server_program *program)
{
    return (program->end_ms != 0 && monotonic_ms() >= program->end_ms) ||
           (program->operations != NULL && atomic_load(program->operations) != program->operation);
}

static bool time_is_up(const void *program)
{
    return server_program_time_is_up(program);
}

/* Runs a program, and replaces `out` with its stream `capture`. The time limit of `timed` applies, unless NULL. */
static enum program_result run(const char *const *argv, unsigned capture, const struct server_program *timed,
                               struct buf *out)
{
    char **environment = child_environ(NULL, true, false);
    const struct program test = {.argv = argv,
                                 .environment = environment,
                                 .capture = capture,
                                 .silence_ms = SILENCE_MS,
                                 .cancelled = timed != NULL ? time_is_up : NULL,
                                 .ctx = timed};
    int status;

    buf_clear(out);
    status = environment != NULL ? program_run(&test, out) : -1;
    free((void *)environment);
    if (status < 0 || !WIFEXITED(status))
        return PROGRAM_UNKNOWN;
    return status == 0 ? PROGRAM_OK : PROGRAM_FAILED;
}

static enum program_result ask(const struct server_program *program, const char *conf, const char *name,
                               const char *extra, unsigned capture, struct buf *out)
{
    char option[PG_PATH_LEN + 64];
    const char *argv[] = {program->exe,
                          "-C",
                          name,
                          "-D",
                          program->data_dir,
                          option,
                          "--lc_messages=C",
                          "--log_min_messages=warning",
                          "--log_error_verbosity=default",
                          extra,
                          NULL};

    snprintf(option, sizeof(option), "--config-file=%s", conf);
    return run(argv, capture, NULL, out);
}

enum program_result server_program_check(const struct server_program *program, const char *conf, struct buf *log)
{
    return ask(program, conf, "data_directory", NULL, CAPTURE_STDERR, log);
}

static enum program_result show(const struct server_program *program, const char *conf, const char *name,
                                const char *extra, struct buf *value)
{
    enum program_result result = ask(program, conf, name, extra, CAPTURE_STDOUT, value);

    if (value->len > 0 && value->bytes[value->len - 1] == '\n')
        value->len--;
    return result;
}

enum program_result server_program_show(const struct server_program *program, const char *conf, const char *name,
                                        struct buf *value)
{
    return show(program, conf, name, NULL, value);
}

/* A nonexistent data directory hides postgresql.auto.conf. The server answers before it checks that directory. */
enum program_result server_program_show_file(const struct server_program *program, const char *conf, const char *name,
                                             struct buf *value)
{
    return show(program, conf, name, "--data_directory=/nonexistent", value);
}

enum program_result server_program_finds(const struct server_program *program, const char *name, struct buf *out)
{
    static const char script[] = "cd \"$1\" || exit 0; case $2 in */*) test -x \"$2\";; *) command -v \"$2\";; esac";
    const char *argv[] = {"/bin/sh", "-c", script, "sh", program->data_dir, name, NULL};

    return run(argv, CAPTURE_STDOUT, program, out);
}

static bool put_file(const char *directory, const char *name, const void *bytes, size_t len)
{
    char path[PG_PATH_LEN];
    fd_auto fd = open(path_join(path, directory, name), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);

    return fd >= 0 && write_all(fd, bytes, len) == 0;
}

static bool copy_file(const char *from, const char *to, const char *name)
{
    char path[PG_PATH_LEN];
    size_t len;
    text_auto *bytes = file_read(path_join(path, from, name), &len);

    return bytes != NULL && put_file(to, name, bytes, len);
}

/* Writes the least configuration with which a postmaster starts, and adds `settings`, which may be NULL. The control
 * file is the real one, and both WAL sizes must be at least two of its segments. */
static bool put_configuration(const char *directory, const json_t *settings)
{
    static const char no_logins[] = "local all all reject\n";
    const struct pgconf_in in = {.config_dir = directory};
    json_auto_t *all =
        json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s}", "listen_addresses", "", "unix_socket_directories",
                  directory, "shared_buffers", "1MB", "huge_pages", "off", "lc_messages", "C", "cluster_name",
                  "pgquorum check", "min_wal_size", TWO_LARGEST_SEGMENTS, "max_wal_size", TWO_LARGEST_SEGMENTS);
    buf_auto text = {.max = 1 << 16};
    bool written = all != NULL && (settings == NULL || json_object_update(all, (json_t *)settings) == 0);

    pgconf_text(&in, all, NULL, &text);
    return written && !text.failed && put_file(directory, "postgresql.conf", text.bytes, text.len) &&
           put_file(directory, "pg_hba.conf", no_logins, strlen(no_logins)) &&
           put_file(directory, "pg_ident.conf", "", 0);
}

static bool put_data(const struct server_program *program, const char *directory)
{
    char path[PG_PATH_LEN];

    return mkdir(path_join(path, directory, "global"), 0700) == 0 &&
           mkdir(path_join(path, directory, "pg_notify"), 0700) == 0 &&
           copy_file(program->data_dir, directory, "PG_VERSION") &&
           copy_file(program->data_dir, directory, "global/pg_control");
}

bool server_program_test(const struct server_program *program, const json_t *settings, struct buf *log)
{
    char directory[] = TEST_DIRECTORY;
    const char *argv[] = {program->exe, "-D", directory, NULL};
    bool tried;

    if (mkdtemp(directory) == NULL)
        return false;
    tried = put_data(program, directory) && put_configuration(directory, settings) &&
            run(argv, CAPTURE_STDERR, NULL, log) != PROGRAM_UNKNOWN;
    (void)directory_unlink(&(struct job){0}, directory);
    return tried;
}

static bool put_auto_conf(const struct server_program *program, const char *directory)
{
    static const char name[] = "postgresql.auto.conf";

    return !has_file(program->data_dir, name) || copy_file(program->data_dir, directory, name);
}

/* From PostgreSQL 15, `-C shared_memory_size` ends a start just before it allocates shared memory. An older postmaster
 * gets little of that, and ends when it finds that it has no socket. Either way no command of the user is run. */
enum program_result server_program_try_start(const struct server_program *program, const char *conf,
                                             const json_t *overrides, struct buf *log)
{
    static const char *const before_15[] = {"--logging_collector=off",
                                            "--shared_buffers=1MB",
                                            "--wal_buffers=-1",
                                            "--huge_pages=off",
                                            "--shared_memory_type=mmap",
                                            "--max_connections=1",
                                            "--superuser_reserved_connections=0",
                                            "--max_prepared_transactions=0",
                                            "--max_locks_per_transaction=10",
                                            "--max_pred_locks_per_transaction=10",
                                            "--track_activity_query_size=100"};
    const char *argv[TEST_ARGV_MAX] = {program->exe,
                                       "--listen_addresses=",
                                       "--unix_socket_directories=",
                                       "--ssl_passphrase_command=",
                                       "--log_destination=stderr",
                                       "--log_line_prefix=",
                                       "--log_min_messages=fatal",
                                       "--log_error_verbosity=default",
                                       "--lc_messages=C"};
    char directory[] = TEST_DIRECTORY;
    enum program_result result = PROGRAM_UNKNOWN;
    buf_auto options = {.max = 1 << 16};
    size_t n = 0, at = 0;
    bool configured;

    assert(argv[0] != NULL);
    if (server_program_time_is_up(program) || mkdtemp(directory) == NULL)
        return PROGRAM_UNKNOWN;
    while (argv[n] != NULL)
        n++;
    for (size_t i = 0; program->major < 15 && i < sizeof(before_15) / sizeof(before_15[0]); i++)
        argv[n++] = before_15[i];
    if (program->major >= 15)
        argv[n++] = "-Cshared_memory_size";
    buf_printf(&options, "-D%s%c--data_directory=%s%c", directory, 0, directory, 0);
    if (conf != NULL)
        buf_printf(&options, "--config-file=%s%c", conf, 0);
    EACH_PAIR(overrides, name, value)
        buf_printf(&options, "--%s=%s%c", name, json_string_value(value), 0);
    while (!options.failed && at < options.len) {
        const char *option = (const char *)options.bytes + at;

        assert(n + 1 < TEST_ARGV_MAX);
        argv[n++] = option;
        at += strlen(option) + 1;
    }
    configured = conf != NULL ? put_auto_conf(program, directory) : put_configuration(directory, NULL);
    if (configured && !options.failed && put_data(program, directory))
        result = run(argv, CAPTURE_STDERR, program, log);
    if (result == PROGRAM_FAILED && strstr(buf_cstr(log), "no socket created for listening") != NULL)
        result = PROGRAM_OK;
    else if (result == PROGRAM_FAILED && strstr(buf_cstr(log), directory) != NULL) /* about the test itself */
        result = PROGRAM_UNKNOWN;
    (void)directory_unlink(&(struct job){0}, directory);
    return result;
}
