#include "archived_segment.h"

#include "os/program.h"
#include "pgdata/wal/archive_command.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/pgdata/pgparse.h"

#include <assert.h>
#include <fcntl.h>
#include <unistd.h>

enum { COMMAND_LEN = 1 << 17 };

#define FETCHED "pg_wal/xlogtemp.pgquorum-fetched" /* PostgreSQL removes such a file after a crash */

uint32_t segment_timeline(const char *history, uint32_t timeline, uint64_t segment, uint32_t segment_size)
{
    struct history_entry entry = {0};

    while (history_next(history, &entry)) {
        if (segment < entry.lsn / segment_size)
            return entry.timeline;
    }
    return timeline;
}

bool job_has_archive(const struct backup_job *job)
{
    return member_text(job->host, "restore_command")[0] != '\0';
}

int archived_segment_open(const struct backup_job *job, const char *name, uint64_t limit_ms)
{
    const char *argv[] = {"/bin/sh", "-c", NULL, NULL};
    struct program shell = {.argv = argv, .input = "", .capture = CAPTURE_STDOUT, .limit_ms = limit_ms};
    buf_auto command = {.max = COMMAND_LEN}, ignored = {.max = 1};
    int fd = -1;

    assert(job_has_archive(job) && limit_ms != 0);
    archive_command_expand(member_text(job->host, "restore_command"), FETCHED, name, NO_CLEANUP, &command);
    argv[2] = buf_cstr(&command);
    (void)unlink(FETCHED);
    if (!command.failed && program_run(&shell, &ignored) == 0)
        fd = open(FETCHED, O_RDONLY | O_CLOEXEC);
    (void)unlink(FETCHED);
    return fd;
}
