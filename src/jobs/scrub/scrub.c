/* The job "scrub" looks for damaged pages. It reads every page of the member's tables and indexes from the disk, while
 * its server runs.
 *
 * A base backup would let the server do that, but it reads from the cache, and it skips a page whose overwritten header
 * shows a high LSN or a page that looks new.
 *
 * The job ends with any interruption. The next one goes on from its place (place.h). */

#include "jobs/backup/copy_private.h"
#include "jobs/common/job.h"
#include "jobs/common/pace.h"
#include "jobs/common/rate_limit.h"
#include "jobs/compare/compare.h"
#include "keep_files.h"
#include "old_data.h"
#include "place.h"

#include "jobs/compare/relations.h"
#include "os/blocking_sql.h"
#include "os/clock.h"
#include "pgdata/files/kept_data.h"
#include "pgquorum/agent/policy/comparison.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/pgdata/pgparse.h"

#include <aio.h>
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/resource.h>
#include <unistd.h>

enum {
    CHUNK = 2 << 20,
    BUFFER = 2 * CHUNK,
    PIECES_MAX = 64,
    SUSPECTS_MAX = 1000,
    NICE = 10,
    CHECKPOINT_MS = 60000,
    POLL_MS = 100,
    SAVE_MS = 3000,
    SAVE_SHARE = 50, /* a long list of zeroes is saved less often */
    REREADS = 3
};

struct listed_file {
    struct relation_path path;
    uint64_t size;         /* without a partial page */
    const char *directory; /* place_directory_of() */
};

struct listing { /* what it holds lives as long as the process */
    struct scrub *scrub;
    struct listed_file *files;
    size_t nr, room;
    json_t *directories; /* owns their names */
};

struct cursor { /* where the next read begins */
    const struct listed_file *file, *end;
    uint64_t at;
    int fd;
};

struct piece { /* of one file */
    const struct listed_file *file;
    uint64_t at, bytes;
    struct aiocb read; /* without a descriptor if the file is gone */
};

/* Reads that are under way together: a chunk of a large file, or many small files. */
struct batch {
    uint8_t *buffer;
    struct piece pieces[PIECES_MAX];
    unsigned nr;
};

struct scrub {
    struct backup_job *job;
    struct controldata control;
    uint8_t *buffer;
    struct batch batches[2];
    struct rate_limit limit;
    struct pace pace;
    uint64_t total, done; /* bytes */
    struct place place;   /* with at most SUSPECTS_MAX bad pages */
    bool resumed;         /* an earlier job has stored it */
    uint64_t save_ms;     /* when it is next saved */
    bool unsaved;         /* the last attempt has failed */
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
    struct page_header header;

    if (page == NULL || (s->control.control.checksums && !intact(s, file, page, block))) {
        s->place.overflow = s->place.bad.nr == SUSPECTS_MAX;
        return s->place.overflow || suspects_add(s->job, &s->place.bad, (struct suspect){*file, block, .blocks = 1});
    }
    memcpy(&header, page, sizeof(header));
    if (header.upper != 0 || file->fork != RELATION_MAIN)
        return true;
    return suspects_add_page(s->job, &s->place.zeroes, file, block);
}

/* Without room for its place a scrub still works, but would begin again. */
static void save_place(struct scrub *s)
{
    uint64_t began_ms = monotonic_ms();
    bool saved = place_save(s->job, &s->place, realtime_us());

    if (!saved && !s->unsaved)
        fprintf(stderr, "an interruption would lose the scrub's place: %s\n", s->job->repository.errmsg);
    s->unsaved = !saved;
    s->save_ms = monotonic_ms() + MAX(SAVE_MS, SAVE_SHARE * (monotonic_ms() - began_ms));
}

/* The file has been checked up to `end`, the last `bytes` just now. */
static void advance(struct scrub *s, const struct listed_file *file, uint64_t end, uint64_t bytes)
{
    place_move(&s->place, file->directory, &file->path, end);
    if (monotonic_ms() >= s->save_ms)
        save_place(s);
    s->done += bytes;
    job_progress("the scrub is at %s", pace_text(&s->pace, 100 * (double)s->done / (double)s->total, (double)s->total));
}

static uint64_t passed(const struct scrub *s, const struct listed_file *file)
{
    return place_passed(&s->place, file->directory, &file->path, file->size);
}

/* Moves the cursor to the next file with unread pages, and opens that. One that the server has dropped gets -1. */
static bool open_next(struct scrub *s, struct cursor *c)
{
    for (; c->file < c->end; c->file++) {
        c->at = passed(s, c->file);
        if (c->at < c->file->size)
            break;
    }
    if (c->file == c->end)
        return true;
    assert(c->at % s->control.block_size == 0);
    c->fd = open_uncached(c->file->path.text);
    if (c->fd >= 0 || errno == ENOENT)
        return true;
    job_fail(s->job, "cannot read %s: %s", c->file->path.text, strerror(errno));
    return false;
}

/* Starts the next reads into b->buffer; none at the end of the list. At a limited rate, the disk gets only one small
 * request at a time, because the server's own reads would wait behind more. */
static bool start_batch(struct scrub *s, struct cursor *c, struct batch *b)
{
    size_t room = s->limit.rate != 0 ? CHUNK / 8 : CHUNK, used = 0;
    unsigned pieces_max = s->limit.rate != 0 ? 1 : PIECES_MAX;

    b->nr = 0;
    while (c->file < c->end && b->nr < pieces_max && used < room) {
        struct piece *p = &b->pieces[b->nr++];
        uint64_t left = c->file->size - c->at;

        *p = (struct piece){.file = c->file, .at = c->at, .bytes = c->fd < 0 ? left : MIN(left, room - used)};
        p->read = (struct aiocb){.aio_fildes = c->fd,
                                 .aio_offset = (off_t)p->at,
                                 .aio_buf = b->buffer + used,
                                 .aio_nbytes = p->bytes,
                                 .aio_sigevent.sigev_notify = SIGEV_NONE};
        if (c->fd >= 0 && aio_read(&p->read) != 0) {
            job_fail(s->job, "cannot read %s: %s", c->file->path.text, strerror(errno));
            return false;
        }
        used += c->fd >= 0 ? p->bytes : 0;
        c->at += p->bytes;
        if (c->at < c->file->size)
            continue;
        c->file++;
        if (!open_next(s, c))
            return false;
    }
    return true;
}

static void await_batch(const struct batch *b)
{
    EACH_OF(b->pieces, b->nr, p) {
        while (p->read.aio_fildes >= 0 && aio_error(&p->read) == EINPROGRESS)
            (void)aio_suspend((const struct aiocb *[]){&p->read}, 1, NULL);
    }
}

/* The server may drop, truncate or extend the file meanwhile. A read error makes the whole piece suspect. */
static bool check_piece(struct scrub *s, struct piece *p)
{
    size_t page = s->control.block_size;
    uint8_t *pages = (uint8_t *)p->read.aio_buf;
    ssize_t got;

    if (p->read.aio_fildes < 0) {
        advance(s, p->file, p->at + p->bytes, p->bytes);
        return true;
    }
    got = aio_return(&p->read);
    for (size_t i = 0; i < (got < 0 ? p->bytes : (size_t)got) / page; i++) {
        if (!check_page(s, &p->file->path, got >= 0 ? pages + i * page : NULL, (uint32_t)(p->at / page + i)))
            return false;
    }
    if (p->at + p->bytes == p->file->size)
        close(p->read.aio_fildes);
    advance(s, p->file, p->at + p->bytes, p->bytes);
    poll(NULL, 0, (int)rate_limit_pause_ms(&s->limit, p->bytes, monotonic_ms()));
    return true;
}

/* The disk reads one batch while the other is checked. They are checked in the list's order, as the place requires. */
static bool read_listed(struct scrub *s, const struct listing *list)
{
    struct cursor c = {.file = list->files, .end = list->files + list->nr};

    s->batches[0].buffer = s->buffer;
    s->batches[1].buffer = s->buffer + CHUNK;
    if (!open_next(s, &c) || !start_batch(s, &c, &s->batches[0]))
        return false;
    for (unsigned turn = 0; s->batches[turn].nr > 0; turn = 1 - turn) {
        struct batch *b = &s->batches[turn];

        await_batch(b);
        if (!start_batch(s, &c, &s->batches[1 - turn]))
            return false;
        for (unsigned i = 0; i < b->nr; i++) {
            if (!check_piece(s, &b->pieces[i]))
                return false;
        }
    }
    return true;
}

static bool list_file(void *ctx, const struct relation_path *path, uint64_t size)
{
    struct listing *list = ctx;
    const struct scrub *s = list->scrub;

    if (list->nr == list->room) {
        list->room = 2 * list->room + 1;
        list->files = reallocarray(list->files, list->room, sizeof(*list->files));
    }
    if (list->files == NULL) {
        job_fail(s->job, "%s", err_text(ERR_NOMEM));
        return false;
    }
    list->files[list->nr++] = (struct listed_file){*path, .size = size - size % s->control.block_size};
    return true;
}

static int by_path(const void *first, const void *second)
{
    const struct listed_file *a = first, *b = second;

    return strcmp(a->path.text, b->path.text);
}

/* Lists the files in the order in which they are read. With `only_new`, those in directories that were not entered. */
static bool list_files(struct scrub *s, bool only_new, struct listing *ret)
{
    const char *directory = NULL;
    size_t kept = 0;

    *ret = (struct listing){.scrub = s, .directories = json_array()};
    if (!relations_walk(s->job, list_file, ret))
        return false;
    if (ret->nr > 0)
        qsort(ret->files, ret->nr, sizeof(*ret->files), by_path);
    EACH_OF(ret->files, ret->nr, file) {
        char name[PLACE_DIRECTORY_LEN];

        place_directory_of(&file->path, name);
        if (!same_text(name, directory) && json_array_append_new(ret->directories, json_string(name)) != 0) {
            job_fail(s->job, "%s", err_text(ERR_NOMEM));
            return false;
        }
        directory = json_string_value(json_array_get(ret->directories, json_array_size(ret->directories) - 1));
        if (!only_new || !place_has_entered(&s->place, directory))
            ret->files[kept++] = (struct listed_file){file->path, file->size, directory};
    }
    ret->nr = kept;
    return true;
}

static bool read_files(struct scrub *s, bool only_new)
{
    struct listing list;

    if (!list_files(s, only_new, &list))
        return false;
    EACH_OF(list.files, list.nr, file) {
        s->total += file->size;
        s->done += passed(s, file);
    }
    s->limit = (struct rate_limit){member_count(s->job->arguments, "rate"), (double)monotonic_ms()};
    if (list.nr > 0 && !read_listed(s, &list))
        return false;
    assert(s->done == s->total);
    EACH_OF(list.files, list.nr, file)
        assert(passed(s, file) >= file->size); /* S160 */
    return true;
}

/* A database that is moved or copied meanwhile takes its bad pages to a new directory, so that is read too. */
static bool read_all(struct scrub *s)
{
    s->save_ms = monotonic_ms() + SAVE_MS;
    return read_files(s, false) && read_files(s, true);
}

/* ---- the second read ---- */

/* The first value of the result, which lives as long as the process; "" after an error. `conn` may be NULL. */
static const char *value(PGconn *conn, const char *query)
{
    return result_text(PQexec(conn, query), 0, 0);
}

/* After a crash or a base backup, replay repairs torn pages only in memory. A standby writes them at a restartpoint,
 * which needs a new checkpoint on the primary; the procedure asks for one. */
static void await_checkpoint(PGconn *conn)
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
        job_progress_with_code(CODE_AWAITS_CHECKPOINT, "it waits for a checkpoint, and then reads some pages again");
        poll(NULL, 0, 5 * POLL_MS);
    }
}

/* Keeps the suspects that are still bad. A page that is being written can look so once. */
static void reread(struct scrub *s)
{
    ssize_t size = s->control.block_size;

    poll(NULL, 0, POLL_MS);
    EACH_SUSPECT(&s->place.bad, p) {
        fd_auto fd = open_uncached(p->file.text);
        ssize_t got;

        if (fd < 0) {
            p->dismissed = errno == ENOENT;
            continue;
        }
        got = pread(fd, s->buffer, (size_t)size, (off_t)p->block * size);
        p->dismissed = got >= 0 && (got < size || intact(s, &p->file, s->buffer, p->block));
    }
    suspects_sweep(&s->place.bad);
}

/* A free-space map has only hints, and PostgreSQL reads a bad page of it as zeroes. But it may never write that page,
 * and a base backup would fail on it. Zeroes are right whatever the server writes there before or after. */
static unsigned reset_free_space_maps(struct scrub *s)
{
    ssize_t size = s->control.block_size;
    unsigned written = 0;

    memset(s->buffer, 0, (size_t)size);
    EACH_SUSPECT(&s->place.bad, p) {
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

    EACH_SUSPECT(&s->place.bad, p)
        fprintf(stderr, "block %u of %s is damaged\n", p->block, p->file.text);
    snprintf(prefix, sizeof(prefix), "%s%zu in ", s->place.overflow ? "more than " : "", s->place.bad.nr);
    suspects_describe(&(struct catalog){s->job, s->job->login, conn, NULL}, &s->place.bad, prefix, ret);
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
    if (zeroes_with_old_contents(&s->place.zeroes, old_dir, s->control.block_size) > 0)
        await_checkpoint(job_connect(s->job));
    if (zeroes_with_old_contents(&s->place.zeroes, old_dir, s->control.block_size) > 0 &&
        !keep_zeroed_files(s->job, &s->place.zeroes, old_dir, s->control.control.redo_lsn))
        return false;
    if (kept_remove_old_data(&removal, s->job->data_dir, PROOF_CLEAN) == 0)
        return true;
    job_fail(s->job, "%s", removal.errmsg);
    return false;
}

static bool data_is_the_same(const struct scrub *s)
{
    char identity[PLACE_IDENTITY_LEN];

    place_identify(&s->control.control, member_count(s->job->host, "scrubbed_us"), identity);
    return strcmp(identity, s->place.identity) == 0;
}

static void find_place(struct scrub *s)
{
    char identity[PLACE_IDENTITY_LEN];
    const char *why;

    place_identify(&s->control.control, member_count(s->job->host, "scrubbed_us"), identity);
    s->place = place_load(s->job, identity, member_count(s->job->arguments, "request"),
                          member_count(s->job->host, "reported_us"), realtime_us(), &why);
    s->resumed = json_object_size(s->place.directories) > 0;
    if (why != NULL)
        fprintf(stderr, "the scrub begins again: %s\n", why);
    else if (s->resumed)
        fputs("the scrub goes on where it was interrupted\n", stderr);
}

/* Settles what the first read has left in doubt, and returns the job's result. */
static json_t *conclude(struct scrub *s)
{
    struct backup_job *job = s->job;
    char what[REASON_LEN] = "";
    const char *obstacle;
    struct comparison compared;
    json_t *comparison;
    unsigned reset = 0;
    bool clean;

    if (s->place.bad.nr > 0) {
        PGconn *conn = job_connect(job);

        await_checkpoint(conn);
        for (unsigned i = 0; i < REREADS; i++)
            reread(s);
        if (member_flag(job->arguments, "may_repair"))
            reset = reset_free_space_maps(s);
        describe_damage(s, conn, what);
    }
    if (s->place.bad.nr == 0 && s->place.overflow)
        return job_fail(job, "too many pages were being written to read them all again; repeat the scrub");
    if (s->place.bad.nr == 0 && s->place.reported_us != member_count(job->host, "reported_us"))
        return job_fail(job, "damage was reported again, perhaps on pages that were read before; repeat the scrub");
    comparison = compare_with_members(job, &s->place.zeroes, NULL);
    if (!data_is_the_same(s))
        return job_fail(job, "the data was replaced meanwhile; repeat the scrub");
    compared = comparison_of(comparison);
    clean = s->control.control.checksums && s->place.bad.nr == 0 && comparison_frees_old_data(&compared, job->host);
    if (clean && !remove_old_data(s)) /* old data stays until the new copy is clean (S75, S98) */
        return NULL;
    obstacle = s->place.bad.nr > 0 ? old_data_obstacle(job->data_dir) : NULL;
    if (obstacle != NULL)
        obstacle = json_string_value(json_sprintf("its data cannot be kept beside a new copy: %s", obstacle));
    return scrub_result_json((struct scrub_result){.no_checksums = !s->control.control.checksums,
                                                   .ended_us = realtime_us(),
                                                   .reported_us = s->place.reported_us,
                                                   .resumed_from_us = s->resumed ? s->place.began_us : 0,
                                                   .bytes = s->done,
                                                   .pages = s->place.bad.nr,
                                                   .what = what,
                                                   .reset = reset,
                                                   .comparison = comparison,
                                                   .obstacle = obstacle});
}

json_t *job_scrub(struct backup_job *job)
{
    static struct scrub s;
    json_t *result;
    struct copy c;

    s = (struct scrub){job, .buffer = aligned_alloc(CHUNK, BUFFER)};
    (void)setpriority(PRIO_PROCESS, 0, NICE); /* the I/O priority follows it */
    copy_for_job(job, &c);
    if (!copy_control(&c, &s.control))
        return NULL;
    if (s.buffer == NULL || s.control.block_size == 0 || chdir(job->data_dir) != 0)
        return job_fail(job, "cannot read %s: %s", job->data_dir, strerror(errno));
    (void)madvise(s.buffer, BUFFER, MADV_HUGEPAGE); /* direct I/O then needs far fewer requests */
    find_place(&s);
    result = read_all(&s) ? conclude(&s) : NULL;
    place_forget(); /* also after an error, whose retries would keep an old place alive */
    return result;
}

json_t *job_checkpoint(struct backup_job *job)
{
    (void)value(job_connect(job), "CHECKPOINT"); /* without one, the standby's wait ends at its deadline */
    return json_object();
}
