/* Runs a program and waits for it: for the CLI and the thread pool. The event loop uses child.h. */
#ifndef PGQUORUM_OS_PROGRAM_H
#define PGQUORUM_OS_PROGRAM_H

#include "pgquorum/base/buf.h"

#include <sys/types.h>

enum { CAPTURE_STDOUT = 1 << 1, CAPTURE_STDERR = 1 << 2 };

struct program {
    const char *const *argv;
    const char *path;         /* NULL: argv[0], which is searched in PATH */
    char *const *environment; /* NULL: ours */
    const char *input;        /* standard input; NULL: ours */
    unsigned capture;         /* streams that are appended to the output; the others are ours */
    uint64_t limit_ms;        /* then it gets SIGTERM, and SIGKILL ten seconds later; 0 none */
    /* Runs in the new process, for example to drop root. False, with errno, cancels the start. With it, the PATH of
     * `environment` is searched. Not for a process that has threads. */
    bool (*prepare)(const void *ctx);
    /* A value other than 0 makes this a test run. The program then leads a new session, its uncaptured streams are
     * /dev/null, and output beyond the buffer's limit is dropped. Its process group is killed when it is silent for
     * this long, or when `cancelled` (optional) returns true. A test run takes no `input`, `limit_ms` or `prepare`. */
    uint64_t silence_ms;
    bool (*cancelled)(const void *ctx);
    /* Called with each line of the standard output as it arrives. Not allowed with `limit_ms` or `silence_ms`. */
    void (*line)(const void *ctx, const char *text, size_t len);
    /* Optional with `line`: called after each second without output. If it returns false, the program gets SIGTERM. */
    bool (*idle)(const void *ctx);
    const void *ctx;
};

/* Returns the wait status, which is 0 for success, or -1 with errno if it was not started or was given up. `output`
 * may be NULL if nothing is captured. */
int program_run(const struct program *program, struct buf *output);
/* Starts the program without waiting for it; `prepare` is required. `streams` has a descriptor for each standard
 * stream, or -1 to inherit ours. Returns the PID, or -1 with errno. A program that cannot be executed exits with 2. */
pid_t program_start(const struct program *program, const int streams[3]);

#endif
