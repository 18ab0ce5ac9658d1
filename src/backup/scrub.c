/* Reads every page of the member's tables and indexes from the disk, while its server runs.
 *
 * A base backup would let the server do that, but it reads from the cache, and it skips a page whose overwritten header
 * shows a high LSN or a page that looks new. */

#include "copy_private.h"
#include "job.h"

#include "agent/postgres/ops/old_data.h"
#include "os/clock.h"
#include "pgquorum/matched_texts.h"
#include "pgquorum/utf8.h"

#include <aio.h>
#include <errno.h>
#include <fcntl.h>
#include <fts.h>
#include <inttypes.h>
#include <poll.h>
#include <regex.h>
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

struct page {
    char *file; /* relative to the data directory */
    uint32_t block;
};

struct scrub {
    struct backup_job *job;
    struct controldata control;
    uint8_t *buffer;
    uint64_t rate, began_ms, total, done; /* bytes */
    unsigned suspects_nr;
    bool overflow;
    struct page suspects[SUSPECTS_MAX];
};

/* ---- reading ---- */

/* Direct I/O neither uses the cache nor displaces what it holds. */
static int open_uncached(const char *file)
{
    int fd = open(file, O_RDONLY | O_DIRECT | O_CLOEXEC);

    if (fd < 0 && errno == EINVAL && (fd = open(file, O_RDONLY | O_CLOEXEC)) >= 0)
        (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
    return fd;
}

/* The checksum covers the block's number in the whole relation, whose files are numbered .1, .2 and so on. */
static bool intact(const struct scrub *s, const char *file, uint8_t *page, uint32_t block)
{
    const char *dot = strchr(strrchr(file, '/'), '.');
    uint32_t segment = dot != NULL ? (uint32_t)strtoul(dot + 1, NULL, 10) : 0;

    return page_is_intact(page, s->control.block_size, segment * s->control.segment_blocks + block);
}

static void advance(struct scrub *s, uint64_t bytes)
{
    uint64_t due_ms, now_ms = monotonic_ms();

    s->done += bytes;
    s->total = s->done > s->total ? s->done : s->total;
    job_progress(s->job, "the scrub is at %" PRIu64 " %% of %" PRIu64 " MB", s->done * 100 / s->total, s->total >> 20);
    due_ms = s->rate != 0 ? s->began_ms + s->done * 1000 / s->rate : 0;
    if (due_ms > now_ms)
        poll(NULL, 0, (int)(due_ms - now_ms));
    else if (due_ms != 0) /* no burst makes up for a slow phase */
        s->began_ms += now_ms - due_ms;
}

/* The server may drop, truncate or extend the file meanwhile. A read error makes the whole chunk suspect. */
static bool read_file(struct scrub *s, const char *file, off_t size)
{
    size_t page = s->control.block_size, chunk = s->rate != 0 ? CHUNK / 8 : CHUNK;
    struct aiocb next = {.aio_fildes = open_uncached(file),
                         .aio_buf = s->buffer,
                         .aio_sigevent.sigev_notify = SIGEV_NONE};

    next.aio_nbytes = chunk = (size_t)size < chunk ? (size_t)size / page * page : chunk;
    if (next.aio_fildes < 0 || (chunk > 0 && aio_read(&next) != 0))
        return errno == ENOENT || job_fail(s->job, "cannot read %s: %s", file, strerror(errno)) != NULL;
    for (off_t at = 0; chunk > 0 && at < size; at += (off_t)chunk) {
        uint8_t *pages = (uint8_t *)next.aio_buf;
        ssize_t got;

        while (aio_error(&next) == EINPROGRESS)
            (void)aio_suspend((const struct aiocb *[]){&next}, 1, NULL);
        got = aio_return(&next);
        next.aio_offset += (off_t)chunk; /* the disk reads on while these pages are checked */
        next.aio_buf = pages == s->buffer ? s->buffer + CHUNK : s->buffer;
        if (next.aio_offset < size && aio_read(&next) != 0)
            return job_fail(s->job, "cannot read %s: %s", file, strerror(errno)) != NULL;
        for (size_t i = 0; i < (got < 0 ? chunk : (size_t)got) / page; i++) {
            uint32_t block = (uint32_t)((size_t)at / page + i);

            if (got >= 0 && intact(s, file, pages + i * page, block))
                continue;
            if (s->suspects_nr < SUSPECTS_MAX)
                s->suspects[s->suspects_nr++] = (struct page){strdup(file), block};
            else
                s->overflow = true;
        }
        if (got > 0)
            advance(s, (uint64_t)got);
    }
    close(next.aio_fildes);
    return true;
}

/* Adds up the sizes of the relations' files, or reads them. Temporary relations have other names. */
static bool walk(struct scrub *s, bool reads)
{
    FTS *tree = fts_open((char *[]){"global", "base", "pg_tblspc", NULL}, FTS_LOGICAL | FTS_NOCHDIR, NULL);
    char pattern[PG_PATH_LEN];
    regex_t relation;
    bool ok = true;

    snprintf(pattern, sizeof(pattern),
             "^(global|(base|pg_tblspc/[0-9]+/PG_%u_[0-9]+)/[0-9]+)/[0-9]+(_[a-z]+)?([.][0-9]+)?$", s->job->major);
    if (tree == NULL || regcomp(&relation, pattern, REG_EXTENDED | REG_NOSUB) != 0)
        return job_fail(s->job, "%s", err_text(ERR_NOMEM)) != NULL;
    for (const FTSENT *e; ok && (e = fts_read(tree)) != NULL;) {
        bool failed = e->fts_info == FTS_DNR || e->fts_info == FTS_NS || e->fts_info == FTS_ERR;

        if (failed && e->fts_errno != ENOENT && strcmp(e->fts_name, "lost+found") != 0)
            ok = job_fail(s->job, "cannot read %s: %s", e->fts_path, strerror(e->fts_errno)) != NULL;
        if (e->fts_info != FTS_F || regexec(&relation, e->fts_path, 0, NULL, 0) != 0)
            continue;
        if (reads)
            ok = read_file(s, e->fts_path, e->fts_statp->st_size);
        else
            s->total += (uint64_t)e->fts_statp->st_size;
    }
    regfree(&relation);
    fts_close(tree);
    return ok;
}

/* ---- the second read ---- */

/* The first value of the result, which lives as long as the process; "" after an error. `conn` may be NULL. */
static const char *value(PGconn *conn, const char *query, const char *first, const char *second)
{
    PGresult *res = PQexecParams(conn, query, (first != NULL) + (second != NULL), NULL,
                                 (const char *[]){first, second}, NULL, NULL, 0);

    return PQntuples(res) > 0 ? PQgetvalue(res, 0, 0) : "";
}

/* After a crash or a base backup, replay repairs torn pages only in memory. A standby writes them at a restartpoint,
 * which needs a new checkpoint on the primary; the procedure asks for one. */
static void await_checkpoint(struct scrub *s, PGconn *conn)
{
    static const char query[] = "SELECT checkpoint_lsn FROM pg_control_checkpoint()";
    const char *before;

    (void)value(conn, "CHECKPOINT", NULL, NULL); /* one that is under way may have begun too early */
    before = value(conn, query, NULL, NULL);
    for (uint64_t end_ms = monotonic_ms() + CHECKPOINT_MS; before[0] != '\0' && monotonic_ms() < end_ms;) {
        (void)value(conn, "CHECKPOINT", NULL, NULL);
        if (strcmp(value(conn, query, NULL, NULL), before) != 0)
            return;
        job_progress(s->job, TEXT_AWAITS_CHECKPOINT);
        poll(NULL, 0, 5 * POLL_MS);
    }
}

/* Keeps the suspects that are still bad. A page that is being written can look so once. */
static void reread(struct scrub *s)
{
    ssize_t size = s->control.block_size;
    unsigned kept = 0;

    poll(NULL, 0, POLL_MS);
    for (const struct page *p = s->suspects; p < s->suspects + s->suspects_nr; p++) {
        fd_auto fd = open_uncached(p->file);
        ssize_t got = fd >= 0 ? pread(fd, s->buffer, (size_t)size, (off_t)p->block * size) : -(errno != ENOENT);

        if (got < 0 || (got == size && !intact(s, p->file, s->buffer, p->block)))
            s->suspects[kept++] = *p;
    }
    s->suspects_nr = kept;
}

/* ---- naming the damage ---- */

/* As far as the catalogs can still be read. A TOAST table or an index is named after its table. */
static void describe(struct scrub *s, PGconn *conn, const struct page *p, struct buf *out)
{
    static const char query[] =
        "SELECT format(CASE WHEN i.indrelid IS NOT NULL THEN 'index %1$s of table %2$s' WHEN t.oid IS NOT NULL"
        " THEN 'TOAST data of table %2$s' ELSE 'table %2$s' END, r, coalesce(t.oid, i.indrelid, r)::regclass)"
        " FROM pg_filenode_relation($1, $2) AS r LEFT JOIN pg_index i ON i.indexrelid = r"
        " LEFT JOIN pg_class t ON t.reltoastrelid = coalesce(i.indrelid, r) WHERE r IS NOT NULL";
    char space[16] = "1664", oid[16] = "0", node[16] = "";
    const char *database, *relation;

    if (sscanf(p->file, "base/%15[0-9]/", oid) == 1)
        snprintf(space, sizeof(space), "1663");
    (void)sscanf(p->file, "pg_tblspc/%15[0-9]/%*[^/]/%15[0-9]", space, oid);
    (void)sscanf(strrchr(p->file, '/'), "/%15[0-9]", node);
    database = value(conn, "SELECT datname FROM pg_database WHERE oid = $1", oid, NULL);
    if (database[0] != '\0')
        json_add_text(json_object_get(s->job->host, "login"), "dbname", database);
    conn = job_connect(s->job);
    relation = database[0] != '\0' || oid[0] == '0' ? value(conn, query, space, node) : "";
    PQfinish(conn);
    buf_printf(out, "%s%s%s%s (%s, block %u)", out->len > 0 ? ", " : "", relation[0] != '\0' ? relation : "a file",
               database[0] != '\0' ? " in database " : "", database, p->file, p->block);
}

/* The agent logs each page. The text names each file once, as far as it has room. */
static void describe_all(struct scrub *s, PGconn *conn, char ret[REASON_LEN])
{
    buf_auto text = {.max = 1 << 16};

    for (const struct page *p = s->suspects; p < s->suspects + s->suspects_nr; p++) {
        fprintf(stderr, "block %u of %s is damaged\n", p->block, p->file);
        if (text.len < REASON_LEN && (p == s->suspects || strcmp(p->file, p[-1].file) != 0))
            describe(s, conn, p, &text);
    }
    if (snprintf(ret, REASON_LEN, "%s%u in %s", s->overflow ? "more than " : "", s->suspects_nr, buf_cstr(&text)) >=
        REASON_LEN)
        memcpy(ret + REASON_LEN - sizeof("..."), "...", sizeof("..."));
    for (char *at = ret; *at != '\0'; at++) /* any user may name a table, and terminals show this */
        *at = (unsigned char)*at < ' ' ? ' ' : *at;
    utf8_sanitize(ret, strlen(ret));
}

json_t *job_scrub(struct backup_job *job)
{
    static struct scrub s;
    char what[REASON_LEN] = "", damaged[PG_PATH_LEN];
    const char *obstacle;
    struct timespec now;
    struct copy c;
    PGconn *conn;

    s = (struct scrub){job, .buffer = aligned_alloc(CHUNK, BUFFER), .rate = member_count(job->arguments, "rate")};
    (void)setpriority(PRIO_PROCESS, 0, NICE); /* the I/O priority follows it */
    copy_for_job(job, &c);
    if (!copy_control(&c, &s.control))
        return NULL;
    if (!s.control.control.checksums)
        return scrub_result_json((struct scrub_result){.no_checksums = true});
    if (s.buffer == NULL || s.control.block_size == 0 || chdir(job->data_dir) != 0)
        return job_fail(job, "cannot read %s: %s", job->data_dir, strerror(errno));
    (void)madvise(s.buffer, BUFFER, MADV_HUGEPAGE); /* direct I/O then needs far fewer requests */
    if (!walk(&s, false) || (s.began_ms = monotonic_ms(), !walk(&s, true)))
        return NULL;
    if (s.suspects_nr > 0) {
        await_checkpoint(&s, conn = job_connect(job));
        for (unsigned i = 0; i < REREADS; i++)
            reread(&s);
        describe_all(&s, conn, what);
    }
    if (s.suspects_nr == 0 && s.overflow)
        return job_fail(job, "too many pages were being written to read them all again; repeat the scrub");
    damaged_data_path(job->data_dir, damaged);
    if (s.suspects_nr == 0 && !copy_remove_tree(&c, damaged)) /* S75 */
        return NULL;
    obstacle = s.suspects_nr > 0 ? old_data_obstacle(job->data_dir, true) : NULL;
    if (obstacle != NULL)
        obstacle = json_string_value(json_sprintf("its data cannot be kept beside a new copy: %s", obstacle));
    clock_gettime(CLOCK_REALTIME, &now);
    return scrub_result_json((struct scrub_result){
        .ended_us = (uint64_t)now.tv_sec * 1000000 + (uint64_t)now.tv_nsec / 1000,
        .bytes = s.done,
        .pages = s.suspects_nr,
        .what = what,
        .obstacle = obstacle});
}

json_t *job_checkpoint(struct backup_job *job)
{
    (void)value(job_connect(job), "CHECKPOINT", NULL, NULL); /* without one, the standby's wait ends at its deadline */
    return json_object();
}
