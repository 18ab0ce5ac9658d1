/* Asks the server program about a configuration without touching the running server. For the thread pool. */
#ifndef PGQUORUM_SERVER_PROGRAM_H
#define PGQUORUM_SERVER_PROGRAM_H

#include "os/fs.h"
#include "pgquorum/base/buf.h"

#include <jansson.h>
#include <stdatomic.h>

struct server_program {
    char exe[PG_PATH_LEN], data_dir[PG_PATH_LEN];
    unsigned major;
    /* Time is up for tests at `end_ms` (0 never), and once `*operations` (NULL never) differs from `operation`. */
    uint64_t end_ms;
    const atomic_uint *operations;
    unsigned operation;
};

enum program_result {
    PROGRAM_OK,
    PROGRAM_FAILED,
    PROGRAM_UNKNOWN, /* it could not be run, or did not end in time */
};

/* Limits the time of the tests to `limit_ms` from now. */
void server_program_limit(struct server_program *program, uint64_t limit_ms);
bool server_program_time_is_up(const struct server_program *program);
/* Has the configuration file `conf` read, and replaces `log` with the complaints, in English. */
enum program_result server_program_check(const struct server_program *program, const char *conf, struct buf *log);
/* Replaces `value` with the value that a start with `conf` would give the parameter. */
enum program_result server_program_show(const struct server_program *program, const char *conf, const char *name,
                                        struct buf *value);
/* The same without postgresql.auto.conf. */
enum program_result server_program_show_file(const struct server_program *program, const char *conf, const char *name,
                                             struct buf *value);
/* Whether the server's shell would find the command `name`, which is not run. `out` is scratch space. */
enum program_result server_program_finds(const struct server_program *program, const char *name, struct buf *out);
/* Starts a postmaster with `settings` (name: text) in a temporary directory, and replaces `log` with its messages.
 * PostgreSQL has no other way to try pg_hba and pg_ident. The test opens no TCP port and has no data, so it
 * ends by itself after loading them. False if it could not be run. */
bool server_program_test(const struct server_program *program, const json_t *settings, struct buf *log);
/* Lets a postmaster read all of `conf`, with `overrides` (name: text), in a temporary directory. It loads libraries and
 * sets up TLS, and ends before it has a socket or a child process. Replaces `log` with the error of a failed test.
 * If `conf` is NULL, it reads none of the owner's settings, not even those of ALTER SYSTEM. */
enum program_result server_program_try_start(const struct server_program *program, const char *conf,
                                             const json_t *overrides, struct buf *log);

#endif
