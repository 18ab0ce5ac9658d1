/* The job "scrub" looks for damaged pages. It reads every page of the member's tables and indexes from the disk, while
 * its server runs.
 *
 * A base backup would let the server do that, but it reads from the cache, and it skips a page whose overwritten header
 * shows a high LSN or a page that looks new. */

#include "jobs/backup/copy_private.h"
#include "jobs/common/job.h"
#include "jobs/common/pace.h"
#include "jobs/common/rate_limit.h"
#include "jobs/compare/compare.h"
#include "keep_files.h"
#include "old_data.h"

#include "jobs/compare/relations.h"
#include "os/clock.h"
#include "pgdata/files/kept_data.h"
#include "pgquorum/agent/policy/comparison.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/pgdata/pgparse.h"

#include <aio.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

enum { CHUNK = 2 << 20,
       BUFFER = 2 * CHUNK,
       SUSPECTS_MAX = 1000,
       NICE = 10,
       CHECKPOINT_MS = 60000,
       POLL_MS = 100,
       REREADS = 3 };

struct scrub {
    struct backup_job *job;
    struct controldata control;
    uint8_t *buffer;
    struct rate_limit limit;
    struct pace pace;
    uint64_t total, done; /* bytes */
    struct suspects bad;  /* single pages, at most SUSPECTS_MAX */
    bool overflow;
    struct suspects zeroes;
};

/* ---- reading ---- */

/* The checksum covers the block's number in the whole relation, whose files are numbered .1, .2 and so on. Without
 * data checksums, only a read error shows damage. */
static bool intact(const struct scrub *s, const struct relation_path *file, uint8_t *page, uint32_t block)
{
    if (!s->control.control.checksums)
        return true;
    return page_is_intact(page, s->control.block_size, file->segment * s->control.segment_blocks + block);
}

/* `page` is NULL if it could not be read. Whether zeroes are right, only another member can tell. */
static bool check_page(struct scrub *s, const struct relation_path *file, uint8_t *page, uint32_t block)
{
    struct suspect *last = s->zeroes.nr > 0 ? &s->zeroes.all[s->zeroes.nr - 1] : NULL;
    struct page_header header;

    if (page == NULL || (s->control.control.checksums && !intact(s, file, page, block))) {
        s->overflow = s->bad.nr == SUSPECTS_MAX;
        return s->overflow || suspects_add(s->job, &s->bad, (struct suspect){*file, block, .blocks = 1});
    }
    memcpy(&header, page, sizeof(header));
    if (header.upper != 0 || file->fork != RELATION_MAIN)
        return true;
    if (last == NULL || last->block + last->blocks != block || strcmp(last->file.text, file->text) != 0)
        return suspects_add(s->job, &s->zeroes, (struct suspect){*file, block, .blocks = 1});
    last->blocks++;
    return true;
}

static void advance(struct scrub *s, uint64_t bytes)
{
    s->done += bytes;
    s->total = s->done > s->total ? s->done : s->total;
    job_progress(s->job, "the scrub is at %s",
                 pace_text(&s->pace, 100 * (double)s->done / (double)s->total, (double)s->total));
    poll(NULL, 0, (int)rate_limit_pause_ms(&s->limit, bytes, monotonic_ms()));
}

/* The server may drop, truncate or extend the file meanwhile. A read error makes the whole chunk suspect. */
static bool read_file(void *ctx, const struct relation_path *path, uint64_t bytes)
{
    struct scrub *s = ctx;
    const char *file = path->text;
    off_t size = (off_t)bytes;
    size_t page = s->control.block_size, chunk = s->limit.rate != 0 ? CHUNK / 8 : CHUNK;
    struct aiocb next = {.aio_fildes = open_uncached(file),
                         .aio_buf = s->buffer,
                         .aio_sigevent.sigev_notify = SIGEV_NONE};

    if ((size_t)size < chunk)
        chunk = (size_t)size / page * page;
    next.aio_nbytes = chunk;
    if (next.aio_fildes < 0 || (chunk > 0 && aio_read(&next) != 0))
        return errno == ENOENT || job_fail(s->job, "cannot read %s: %s", file, strerror(errno)) != NULL;
    for (off_t at = 0; chunk > 0 && at < size; at += (off_t)chunk) {
        uint8_t *pages = (uint8_t *)next.aio_buf;
        size_t pages_nr;
        ssize_t got;

        while (aio_error(&next) == EINPROGRESS)
            (void)aio_suspend((const struct aiocb *[]){&next}, 1, NULL);
        got = aio_return(&next);
        next.aio_offset += (off_t)chunk; /* the disk reads on while these pages are checked */
        next.aio_buf = pages == s->buffer ? s->buffer + CHUNK : s->buffer;
        if (next.aio_offset < size && aio_read(&next) != 0) {
            job_fail(s->job, "cannot read %s: %s", file, strerror(errno));
            return false;
        }
        pages_nr = (got < 0 ? chunk : (size_t)got) / page;
        for (size_t i = 0; i < pages_nr; i++) {
            uint32_t block = (uint32_t)((size_t)at / page + i);

            if (!check_page(s, path, got >= 0 ? pages + i * page : NULL, block))
                return false;
        }
        if (got > 0)
            advance(s, (uint64_t)got);
    }
    close(next.aio_fildes);
    return true;
}

static bool add_size(void *ctx, const struct relation_path *file, uint64_t size)
{
    struct scrub *s = ctx;

    (void)file;
    s->total += size;
    return true;
}

/* ---- the second read ---- */

/* The first value of the result, which lives as long as the process; "" after an error. `conn` may be NULL. */
static const char *value(PGconn *conn, const char *query)
{
    PGresult *res = PQexec(conn, query);

    return PQntuples(res) > 0 ? PQgetvalue(res, 0, 0) : "";
}

/* After a crash or a base backup, replay repairs torn pages only in memory. A standby writes them at a restartpoint,
 * which needs a new checkpoint on the primary; the procedure asks for one. */
static void await_checkpoint(struct scrub *s, PGconn *conn)
{
    static const char query[] = "SELECT checkpoint_lsn FROM pg_control_checkpoint()";
    const char *before;
    uint64_t end_ms;

    (void)value(conn, "CHECKPOINT"); /* one that is under way may have begun too early */
    before = value(conn, query);
    end_ms = monotonic_ms() + CHECKPOINT_MS;
    while (before[0] != '\0' && monotonic_ms() < end_ms) {
        (void)value(conn, "CHECKPOINT");
        if (strcmp(value(conn, query), before) != 0)
            return;
        job_progress(s->job, TEXT_AWAITS_CHECKPOINT);
        poll(NULL, 0, 5 * POLL_MS);
    }
}

/* Keeps the suspects that are still bad. A page that is being written can look so once. */
static void reread(struct scrub *s)
{
    ssize_t size = s->control.block_size;

    poll(NULL, 0, POLL_MS);
    EACH_SUSPECT(&s->bad, p) {
        fd_auto fd = open_uncached(p->file.text);
        ssize_t got;

        if (fd < 0) {
            p->dismissed = errno == ENOENT;
            continue;
        }
        got = pread(fd, s->buffer, (size_t)size, (off_t)p->block * size);
        p->dismissed = got >= 0 && (got < size || intact(s, &p->file, s->buffer, p->block));
    }
    suspects_sweep(&s->bad);
}

/* A free-space map has only hints, and PostgreSQL reads a bad page of it as zeroes. But it may never write that page,
 * and a base backup would fail on it. Zeroes are right whatever the server writes there before or after. */
static unsigned reset_free_space_maps(struct scrub *s)
{
    ssize_t size = s->control.block_size;
    unsigned written = 0;

    memset(s->buffer, 0, (size_t)size);
    EACH_SUSPECT(&s->bad, p) {
        fd_auto fd = p->file.fork == RELATION_FSM ? open(p->file.text, O_WRONLY | O_DSYNC | O_CLOEXEC) : -1;

        if (fd >= 0 && pwrite(fd, s->buffer, (size_t)size, (off_t)p->block * size) == size) {
            fprintf(stderr, "block %u of %s was damaged, and has been reset\n", p->block, p->file.text);
            written++;
        }
    }
    reread(s);
    return written;
}

/* ---- the result ---- */

/* The agent logs each page. */
static void describe_damage(struct scrub *s, PGconn *conn, char ret[REASON_LEN])
{
    char prefix[NAME_LEN];

    EACH_SUSPECT(&s->bad, p)
        fprintf(stderr, "block %u of %s is damaged\n", p->block, p->file.text);
    snprintf(prefix, sizeof(prefix), "%s%zu in ", s->overflow ? "more than " : "", s->bad.nr);
    suspects_describe(&(struct catalog){s->job, s->job->login, conn, NULL}, &s->bad, prefix, ret);
}

/* A new page is zeroes on the disk until a checkpoint writes it. */
static bool remove_old_data(struct scrub *s)
{
    struct kept_data kept[KEPT_KINDS] = {0};
    const char *old_dir = kept[KEPT_OLD_DATA].dir;
    struct job removal = {0};

    kept_find(s->job->data_dir, kept);
    if (old_dir[0] == '\0')
        return true;
    if (zeroes_with_old_contents(&s->zeroes, old_dir, s->control.block_size) > 0)
        await_checkpoint(s, job_connect(s->job));
    if (zeroes_with_old_contents(&s->zeroes, old_dir, s->control.block_size) > 0 &&
        !keep_zeroed_files(s->job, &s->zeroes, old_dir, s->control.control.redo_lsn))
        return false;
    if (kept_remove_old_data(&removal, s->job->data_dir, PROOF_CLEAN) == 0)
        return true;
    job_fail(s->job, "%s", removal.errmsg);
    return false;
}

json_t *job_scrub(struct backup_job *job)
{
    static struct scrub s;
    char what[REASON_LEN] = "";
    const char *obstacle;
    struct comparison compared;
    json_t *comparison;
    unsigned reset = 0;
    struct copy c;
    bool clean;

    s = (struct scrub){job, .buffer = aligned_alloc(CHUNK, BUFFER)};
    (void)setpriority(PRIO_PROCESS, 0, NICE); /* the I/O priority follows it */
    copy_for_job(job, &c);
    if (!copy_control(&c, &s.control))
        return NULL;
    if (s.buffer == NULL || s.control.block_size == 0 || chdir(job->data_dir) != 0)
        return job_fail(job, "cannot read %s: %s", job->data_dir, strerror(errno));
    (void)madvise(s.buffer, BUFFER, MADV_HUGEPAGE); /* direct I/O then needs far fewer requests */
    if (!relations_walk(job, add_size, &s))
        return NULL;
    s.limit = (struct rate_limit){member_count(job->arguments, "rate"), (double)monotonic_ms()};
    if (!relations_walk(job, read_file, &s))
        return NULL;
    if (s.bad.nr > 0) {
        PGconn *conn = job_connect(job);

        await_checkpoint(&s, conn);
        for (unsigned i = 0; i < REREADS; i++)
            reread(&s);
        if (member_flag(job->arguments, "may_repair"))
            reset = reset_free_space_maps(&s);
        describe_damage(&s, conn, what);
    }
    if (s.bad.nr == 0 && s.overflow)
        return job_fail(job, "too many pages were being written to read them all again; repeat the scrub");
    comparison = compare_with_members(job, &s.zeroes);
    compared = comparison_of(comparison);
    clean = s.control.control.checksums && s.bad.nr == 0 && comparison_frees_old_data(&compared, job->host);
    if (clean && !remove_old_data(&s)) /* old data stays until the new copy is clean (S75, S98) */
        return NULL;
    obstacle = s.bad.nr > 0 ? old_data_obstacle(job->data_dir) : NULL;
    if (obstacle != NULL)
        obstacle = json_string_value(json_sprintf("its data cannot be kept beside a new copy: %s", obstacle));
    return scrub_result_json((struct scrub_result){
        .no_checksums = !s.control.control.checksums,
        .ended_us = realtime_us(),
        .bytes = s.done,
        .pages = s.bad.nr,
        .what = what,
        .reset = reset,
        .comparison = comparison,
        .obstacle = obstacle});
}

json_t *job_checkpoint(struct backup_job *job)
{
    (void)value(job_connect(job), "CHECKPOINT"); /* without one, the standby's wait ends at its deadline */
    return json_object();
}
