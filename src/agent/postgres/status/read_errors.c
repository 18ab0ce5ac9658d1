/* Maintains facts.read_error. A worn disk reports damage as an error of read(2), and Btrfs and ZFS always do.
 *
 * PostgreSQL counts wrong checksums, but shows a read error only in its log. Any user can write such a line there, so
 * the log only says where to look: an error counts when the agent cannot read those blocks either. */

#include "read_errors.h"

#include "agent/postgres/io/submit.h"
#include "agent/postgres/pg.h"
#include "os/fs.h"
#include "os/job.h"
#include "pgquorum/base/file_head.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum {
    EVERY_MS = 3000,
    AFTER_ERROR_MS = 60000, /* a disk may need seconds for each attempt at a bad sector */
    BLOCKS_MAX = 128,       /* the greatest io_combine_limit */
    BLOCK_SIZE_MAX = 32768,
};

struct reread {
    struct job job;
    char path[PG_PATH_LEN];
    struct logged_blocks blocks;
    uint32_t block_size, segment_blocks;
};

/* ext4 and XFS have two more codes for damage in their own structures. */
static bool means_damage(int error)
{
    return error == EIO || error == EBADMSG || error == EUCLEAN;
}

static void reread_run(struct job *job)
{
    const struct reread *r = (const struct reread *)(void *)job;
    fd_auto fd = open(r->path, O_RDONLY | O_CLOEXEC);
    char page[BLOCK_SIZE_MAX];

    for (uint32_t i = 0; fd >= 0 && i <= r->blocks.last - r->blocks.first && i < BLOCKS_MAX; i++) {
        uint32_t block = r->blocks.first + i;
        off_t offset = (off_t)(block % r->segment_blocks) * r->block_size;
        ssize_t got = pread(fd, page, r->block_size, offset);

        if (got > 0 && got < r->block_size) /* a read ends before a bad sector, and only the next one fails */
            got = pread(fd, page, 1, offset + got);
        if (got < 0 && means_damage(errno)) {
            job_error(job, ERR_IO, "block %u of %s cannot be read: %s", block, r->blocks.file, strerror(errno));
            return;
        }
    }
}

static void reread_done(struct pg *pg, struct job *job)
{
    pg->read_errors.busy = false;
    if (job->err == 0 || pg->closing)
        return;
    pg->read_errors.due_ms = pg_now_ms(pg) + AFTER_ERROR_MS;
    pg->facts.read_errors++;
    snprintf(pg->facts.read_error, sizeof(pg->facts.read_error), "%.*s", REASON_LEN - 1, job->errmsg);
    pg_changed(pg);
}

void read_errors_search(struct pg *pg, const char *log)
{
    (void)server_log_blocks(log, &pg->read_errors.suspect);
}

void read_errors_check(struct pg *pg)
{
    struct read_errors *watch = &pg->read_errors;
    struct reread r;

    if (watch->suspect.file[0] == '\0' || watch->busy || pg->facts.run != PG_RUN_UP || pg_now_ms(pg) < watch->due_ms ||
        pg->control.segment_blocks == 0 || pg->control.block_size > BLOCK_SIZE_MAX)
        return;
    r = (struct reread){.job.run = reread_run,
                        .blocks = watch->suspect,
                        .block_size = pg->control.block_size,
                        .segment_blocks = pg->control.segment_blocks};
    path_join(r.path, pg->data_dir, r.blocks.file);
    watch->suspect.file[0] = '\0';
    watch->due_ms = pg_now_ms(pg) + EVERY_MS;
    watch->busy = job_submit(pg, JOB_COPY(r), reread_done) == 0;
}
