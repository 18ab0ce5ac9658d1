#include "pgquorum/raft/storage.h"

#include "pgquorum/base/scoped.h"
#include "storage_file.h"
#include "storage_format.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* One job at a time goes to the work port: either one write and fdatasync of the log that carries
 * all queued log requests, or one snapshot, or the identity. While a job runs, the loop touches
 * none of what it was given; what a job changes on disk is mirrored in `struct log_file` when it
 * has come back.
 *
 * Failure modes: any error poisons the storage (every later request fails), because what is on disk
 * is then unknown. The exception is a snapshot of our own for which there is no space, descriptor or memory: the
 * temporary file is dropped and everything is as before. */

enum {
    WORK_LANE = 1,
    PREALLOCATE = 1 << 20,
    BLOCK = 4096,
    QUEUE_MAX = 4096,
};

static const char reseed[] =
    "The data directory is not affected. If the cluster has other members, run 'pgquorum raft reseed' here; if not, "
    "'pgquorum recover'. Then start pgquorum";

enum request_type { REQUEST_TERM, REQUEST_TURN, REQUEST_APPEND, REQUEST_SNAPSHOT, REQUEST_IDENTITY };

struct request {
    struct request *next;
    enum request_type kind;
    storage_cb done;
    void *ctx;
    uint64_t term, voted_for, turn, owner;
    struct storage_entry *entries; /* one block with their bytes behind them */
    size_t entries_nr;
    struct storage_snapshot snapshot;
    bool install;
    uint64_t keep_from;
    struct buf identity;
    bool uses_permit;
};

struct log_file {
    int fd;
    uint64_t end;       /* where the next record goes */
    uint64_t allocated; /* size of the file, zeroes behind end */
    uint64_t sequence;  /* of the next record */
    uint64_t term, voted_for;
    uint64_t owner, turn; /* they go with every term and vote */
    uint64_t start_index;
    struct record_span *spans; /* of the entries start_index + i */
    size_t spans_nr, spans_cap;
};

/* What is handed to the thread pool. */
struct job {
    struct work work;
    struct storage *storage;
    struct request *requests; /* answered when it is done */
    bool poke;                /* no request: look whether there is space again */
    struct log_file log;      /* before; after: what the job made of it */
    struct buf bytes;         /* records to write */
    const struct request *snapshot, *identity;
    bool no_room; /* err is ERR_NOSPACE and nothing of it counts: it may be tried again as it is */
    bool stored; /* the snapshot is durable under its name */
    bool space;
    uint64_t written;
    int err;
    char errmsg[ERRMSG_LEN];
};

struct storage {
    const struct port_fs *fs;
    const struct port_work *work;
    uint64_t preallocate;
    char directory[256];
    int lock_fd;
    struct log_file log;
    struct storage_snapshot snapshot; /* newest stored; index 0: none */
    uint8_t *image;                   /* of the log, while `loaded` borrows from it */
    struct storage_loaded loaded;
    struct request *head, **tail;
    unsigned queued;
    bool busy;
    bool parked; /* job waits for space; busy stays set */
    struct job job;
    int failed;
    bool space, permit;
    uint64_t bytes_written;
    char errmsg[ERRMSG_LEN];
};

/* ---- the job, in the thread pool ---- */

/* Room for len more bytes behind log->end, and preallocation behind them if there is space. */
static int job_allocate(struct job *job, size_t len)
{
    const struct port_fs *fs = job->storage->fs;
    uint64_t preallocate = job->storage->preallocate;
    uint64_t need = job->log.end + len;
    uint64_t size;
    int rv;

    if (job->poke && job->log.allocated >= need + 4 * preallocate)
        job->space = true; /* that much was got: there is space */
    if (need + preallocate / 2 <= job->log.allocated && (!job->poke || job->space))
        return 0;
    if (need < job->log.allocated)
        need = job->log.allocated;
    size = (need + preallocate + BLOCK - 1) / BLOCK * BLOCK;
    rv = fs->fallocate(fs->ctx, job->log.fd, job->log.allocated, size - job->log.allocated);
    if (rv == -EOPNOTSUPP) /* a file system without it: the writes themselves allocate */
        return 0;
    if (rv == 0) {
        job->log.allocated = size;
        job->space = true;
        return 0;
    }
    if (fs_err(rv) != ERR_NOSPACE)
        return fs_failed(job->errmsg, "allocate", "log", rv);
    job->space = false;
    need = job->log.end + len;
    if (need <= job->log.allocated)
        return 0;
    size = (need + BLOCK - 1) / BLOCK * BLOCK;
    rv = fs->fallocate(fs->ctx, job->log.fd, job->log.allocated, size - job->log.allocated);
    if (rv != 0)
        return fs_failed(job->errmsg, "allocate", "log", rv);
    job->log.allocated = size;
    return 0;
}

static int job_write_log(struct job *job)
{
    const struct port_fs *fs = job->storage->fs;
    int rv = job_allocate(job, job->bytes.len);

    if (rv == 0 && job->bytes.len > 0)
        rv = fs_write(fs, job->log.fd, "log", job->bytes.bytes, job->bytes.len, job->log.end,
                      job->errmsg);
    /* A part that was written is a torn record behind the end, overwritten by the next try. */
    job->no_room = rv == ERR_NOSPACE;
    if (rv != 0 || job->bytes.len == 0)
        return rv;
    rv = fs->fdatasync(fs->ctx, job->log.fd);
    if (rv < 0)
        return fs_failed(job->errmsg, "sync", "log", rv);
    job->log.end += job->bytes.len;
    job->written += job->bytes.len;
    if (job->log.allocated < job->log.end)
        job->log.allocated = job->log.end;
    return 0;
}

/* The records of a fresh log file: header, term and vote, the entries from keep_from on. The caller frees next->spans,
 * also after an error. */
static int log_rebuild(const struct port_fs *fs, const struct log_file *old, uint64_t keep_from,
                       uint64_t start_index, struct log_file *next, struct buf *out, char *errmsg)
{
    struct record_writer w;
    size_t skip = keep_from > old->start_index ? (size_t)(keep_from - old->start_index) : 0;
    size_t n = skip < old->spans_nr ? old->spans_nr - skip : 0;
    uint64_t sealed = LOG_HEADER_LEN + LOG_TERM_LEN;

    *next = (struct log_file){
        .fd = -1, .start_index = start_index, .term = old->term, .voted_for = old->voted_for, .owner = old->owner,
        .turn = old->turn};
    next->spans = calloc(n + 1, sizeof *next->spans);
    if (next->spans == NULL)
        return ERR_NOMEM;
    next->spans_cap = n + 1;
    for (size_t i = 0; i < n; i++)
        sealed += old->spans[skip + i].len;
    record_writer_init(&w, out, old->sequence);
    record_put_header(&w, start_index, sealed);
    record_put_term(&w, old->term, old->voted_for, old->owner, old->turn);
    for (size_t i = 0; i < n; i++) {
        struct record_span span = old->spans[skip + i];
        text_auto *bytes = malloc(span.len);
        struct storage_entry entry;
        int rv = ERR_NOMEM;

        if (bytes == NULL || (rv = fs_read(fs, old->fd, "log", (uint8_t *)bytes, span.len, span.offset, errmsg)) != 0)
            return rv;
        if (record_read_entry((uint8_t *)bytes, span.len, &entry) != 0 || entry.index != start_index + i)
            return errmsg_fail(ERR_CORRUPT, errmsg, "log changed on disk at byte %llu",
                               (unsigned long long)span.offset);
        next->spans[next->spans_nr++] = (struct record_span){out->len, span.len};
        record_put_entry(&w, &entry);
    }
    if (out->failed)
        return ERR_NOMEM;
    assert(out->len == sealed);
    next->end = out->len;
    next->sequence = w.sequence;
    return 0;
}

/* Put a fresh log in place of the old one; *log is the new one afterwards. */
static int log_replace(const struct port_fs *fs, struct log_file *log, uint64_t keep_from,
                       uint64_t start_index, uint64_t ahead, uint64_t *written, char *errmsg)
{
    struct log_file next;
    buf_auto bytes = {.max = STORAGE_LEN_MAX};
    int rv = log_rebuild(fs, log, keep_from, start_index, &next, &bytes, errmsg);

    if (rv == 0)
        rv = fs_replace(fs, "log", "log.tmp", &bytes, ahead, &next.fd, errmsg);
    if (rv != 0) {
        free(next.spans);
        return rv;
    }
    next.allocated = bytes.len + ahead;
    if (written != NULL)
        *written += bytes.len;
    if (log->fd >= 0)
        fs->close(fs->ctx, log->fd);
    free(log->spans);
    *log = next;
    return 0;
}

/* Snapshot first, then the log: a crash between leaves a log that reaches further back than needed,
 * or (install) one that storage_open discards. */
static int job_write_snapshot(struct job *job)
{
    const struct port_fs *fs = job->storage->fs;
    const struct request *req = job->snapshot;
    uint64_t next_index = req->snapshot.index + 1;
    uint64_t log_next = job->log.start_index + job->log.spans_nr;
    uint64_t keep_from = req->install ? UINT64_MAX : req->keep_from;
    uint64_t start;
    int rv;

    rv = fs_replace(fs, "snapshot", "snapshot.tmp", &job->bytes, 0, NULL, job->errmsg);
    if (rv != 0)
        return rv;
    job->stored = true;
    job->written += job->bytes.len;
    if (keep_from < job->log.start_index)
        keep_from = job->log.start_index;
    start = keep_from < log_next ? keep_from : next_index;
    rv = log_replace(fs, &job->log, keep_from, start, job->storage->preallocate, &job->written,
                     job->errmsg);
    if ((rv == ERR_NOSPACE || rv == ERR_NOMEM) && !req->install) {
        job->space = job->space && rv != ERR_NOSPACE; /* the long log does no harm; the next snapshot tries again */
        return 0;
    }
    return rv;
}

static int remove_permit(const struct port_fs *fs, char *errmsg)
{
    int rv = fs->unlink(fs->ctx, STORAGE_PERMIT);

    if (rv == 0)
        rv = fs->sync_dir(fs->ctx);
    return rv == 0 || rv == -ENOENT ? 0 : fs_failed(errmsg, "remove", STORAGE_PERMIT, rv);
}

static int job_write_identity(struct job *job)
{
    const struct port_fs *fs = job->storage->fs;
    int rv = fs_replace(fs, "identity", "identity.tmp", &job->identity->identity, 0, NULL, job->errmsg);

    return rv == 0 && job->identity->uses_permit ? remove_permit(fs, job->errmsg) : rv;
}

static void job_run(struct work *work)
{
    struct job *job = (struct job *)((char *)work - offsetof(struct job, work));

    if (job->snapshot != NULL) {
        job->err = job_write_snapshot(job);
        job->no_room = job->err == ERR_NOSPACE && job->snapshot->install; /* both files are written again, as a whole */
    } else if (job->identity != NULL)
        job->err = job_write_identity(job);
    else
        job->err = job_write_log(job);
}

/* ---- the queue, on the loop ---- */

static void request_free(struct request *req)
{
    free(req->entries);
    storage_snapshot_close(&req->snapshot);
    buf_close(&req->identity);
    free(req);
}

static void requests_free(struct request *req)
{
    while (req != NULL) {
        struct request *next = req->next;

        request_free(req);
        req = next;
    }
}

/* The mirror of the log takes over what this request's records say. */
static int log_mirror_append(struct log_file *log, const struct storage_entry *entry,
                             struct record_span span)
{
    if (log->spans_nr == log->spans_cap) {
        size_t cap = log->spans_cap < 32 ? 64 : log->spans_cap * 2;
        struct record_span *spans = realloc(log->spans, cap * sizeof *spans);

        if (spans == NULL)
            return ERR_NOMEM;
        log->spans = spans;
        log->spans_cap = cap;
    }
    assert(entry->index == log->start_index + log->spans_nr);
    log->spans[log->spans_nr++] = span;
    return 0;
}

static int job_add_append(struct job *job, struct record_writer *w, const struct request *req)
{
    struct log_file *log = &job->storage->log;
    uint64_t from = req->entries[0].index;
    int rv;

    assert(from >= log->start_index);
    assert(from <= log->start_index + log->spans_nr);
    if (from < log->start_index + log->spans_nr) {
        record_put_truncate(w, from);
        log->spans_nr = (size_t)(from - log->start_index);
    }
    for (size_t i = 0; i < req->entries_nr; i++) {
        struct record_span span = {.offset = log->end + w->out->len};

        record_put_entry(w, &req->entries[i]);
        span.len = (uint32_t)(log->end + w->out->len - span.offset);
        rv = log_mirror_append(log, &req->entries[i], span);
        if (rv != 0)
            return rv;
    }
    return 0;
}

static bool is_log_request(const struct request *req)
{
    return req->kind == REQUEST_TERM || req->kind == REQUEST_TURN || req->kind == REQUEST_APPEND;
}

/* All log requests at the head of the queue in one write. */
static int job_fill_log(struct job *job)
{
    struct storage *s = job->storage;
    struct request **last = &job->requests;
    struct record_writer w;
    int rv = 0;

    record_writer_init(&w, &job->bytes, s->log.sequence);
    while (s->head != NULL && is_log_request(s->head) && rv == 0 &&
           (job->requests == NULL || job->bytes.len < (8u << 20))) {
        struct request *req = s->head;

        s->head = req->next;
        req->next = NULL;
        *last = req;
        last = &req->next;
        if (req->kind == REQUEST_APPEND) {
            rv = job_add_append(job, &w, req);
            continue;
        }
        if (req->kind == REQUEST_TERM) {
            s->log.term = req->term;
            s->log.voted_for = req->voted_for;
        } else {
            s->log.turn = req->turn;
        }
        record_put_term(&w, s->log.term, s->log.voted_for, s->log.owner, s->log.turn);
    }
    s->log.sequence = w.sequence;
    return rv == 0 && job->bytes.failed ? ERR_NOMEM : rv;
}

static int job_fill(struct job *job)
{
    struct storage *s = job->storage;
    struct request *req = s->head;

    if (is_log_request(req))
        return job_fill_log(job);
    s->head = req->next;
    req->next = NULL;
    job->requests = req;
    if (req->kind == REQUEST_IDENTITY) {
        job->identity = req;
        return 0;
    }
    job->snapshot = req;
    snapshot_encode(&req->snapshot, &job->bytes);
    return job->bytes.failed ? ERR_NOMEM : 0;
}

static void job_done(struct work *work);

static void storage_fail(struct storage *s, int err, const char *words)
{
    if (s->failed != 0)
        return;
    s->failed = err;
    errmsg_set(s->errmsg, "%s: %s", s->directory, words[0] != 0 ? words : err_text(err));
}

static void job_submit(struct storage *s)
{
    s->job.work = (struct work){.run = job_run, .done = job_done, .lane = WORK_LANE};
    s->job.log = s->log;
    s->job.space = s->space;
    s->job.err = 0;
    s->job.errmsg[0] = 0;
    s->work->submit(s->work->ctx, &s->job.work);
}

static void storage_kick(struct storage *s)
{
    int rv;

    if (s->busy || s->failed != 0 || s->head == NULL)
        return;
    s->busy = true;
    s->job = (struct job){.storage = s};
    buf_init(&s->job.bytes, STORAGE_LEN_MAX);
    rv = job_fill(&s->job);
    if (s->head == NULL)
        s->tail = &s->head;
    if (rv != 0) { /* the job runs without work, so that the answer comes from the loop */
        storage_fail(s, rv, err_text(rv));
        s->job.snapshot = s->job.identity = NULL;
        buf_clear(&s->job.bytes);
    }
    job_submit(s);
}

/* Take over what the job did. Soft errors touch nothing and do not poison. */
static int job_settle(struct storage *s, struct job *job)
{
    s->bytes_written += job->written;
    s->space = job->space;
    if (job->snapshot != NULL && (job->err == ERR_NOSPACE || job->err == ERR_NOMEM) && !job->stored &&
        !job->snapshot->install) {
        s->space = s->space && job->err != ERR_NOSPACE;
        return ERR_NOSPACE;
    }
    if (job->snapshot != NULL)
        s->log = job->log;
    if (job->err != 0) {
        storage_fail(s, job->err, job->errmsg);
        return job->err;
    }
    if (job->snapshot != NULL) {
        storage_snapshot_close(&s->snapshot);
        s->snapshot = job->requests->snapshot;
        job->requests->snapshot = (struct storage_snapshot){0};
    } else if (job->identity != NULL) {
        s->log.owner = job->identity->owner;
    } else {
        s->log.end = job->log.end;
        s->log.allocated = job->log.allocated;
    }
    return s->failed;
}

static void requests_answer(struct storage *s, struct request *req, int err)
{
    while (req != NULL) {
        struct request *next = req->next;

        s->queued--;
        req->done(req->ctx, err);
        request_free(req);
        req = next;
    }
}

static void job_done(struct work *work)
{
    struct job *job = (struct job *)((char *)work - offsetof(struct job, work));
    struct storage *s = job->storage;
    struct request *requests = job->requests;
    int err;

    assert(s->busy);
    if (job->no_room && job->requests != NULL) {
        /* Without space the node waits, like one with a very slow disk: it answers for nothing that is
         * not durable, and catches up when there is space again (storage_poke). */
        s->space = false;
        s->parked = true;
        return;
    }
    err = job_settle(s, job);
    buf_close(&job->bytes);
    job->requests = NULL;
    requests_answer(s, requests, err);
    if (s->failed != 0) {
        requests = s->head;
        s->head = NULL;
        s->tail = &s->head;
        requests_answer(s, requests, s->failed);
    }
    s->busy = false;
    storage_kick(s);
}

/* ---- requests ---- */

static int request_new(struct storage *s, enum request_type kind, storage_cb done, void *ctx,
                       struct request **ret)
{
    struct request *req;

    assert(done != NULL);
    if (s->failed != 0)
        return s->failed;
    if (s->queued >= QUEUE_MAX)
        return ERR_BUSY;
    req = calloc(1, sizeof *req);
    if (req == NULL)
        return ERR_NOMEM;
    req->kind = kind;
    req->done = done;
    req->ctx = ctx;
    *ret = req;
    return 0;
}

static int request_queue(struct storage *s, struct request *req)
{
    *s->tail = req;
    s->tail = &req->next;
    s->queued++;
    storage_kick(s);
    return 0;
}

int storage_write_identity(struct storage *s, const struct identity *id, storage_cb done, void *ctx)
{
    struct request *req;
    struct identity back;
    int rv = request_new(s, REQUEST_IDENTITY, done, ctx, &req);

    if (rv != 0)
        return rv;
    req->owner = id->incarnation;
    req->uses_permit = s->permit && id->joined;
    buf_init(&req->identity, 4096);
    identity_encode(id, &req->identity);
    /* what cannot be read back (a line break in a name) is never written */
    if (req->identity.failed ||
        identity_decode(req->identity.bytes, req->identity.len, &back) != 0) {
        request_free(req);
        return ERR_INVALID;
    }
    return request_queue(s, req);
}

int storage_write_term(struct storage *s, uint64_t term, uint64_t voted_for, storage_cb done,
                       void *ctx)
{
    struct request *req;
    int rv = request_new(s, REQUEST_TERM, done, ctx, &req);

    if (rv != 0)
        return rv;
    req->term = term;
    req->voted_for = voted_for;
    return request_queue(s, req);
}

int storage_write_turn(struct storage *s, uint64_t turn, storage_cb done, void *ctx)
{
    struct request *req;
    int rv = request_new(s, REQUEST_TURN, done, ctx, &req);

    if (rv != 0)
        return rv;
    req->turn = turn;
    return request_queue(s, req);
}

int storage_append(struct storage *s, const struct storage_entry *entries, size_t n,
                   storage_cb done, void *ctx)
{
    struct request *req;
    size_t size = n * sizeof *entries;
    uint8_t *at;
    int rv;

    assert(n > 0);
    for (size_t i = 0; i < n; i++) {
        if (entries[i].len > RECORD_PAYLOAD_MAX - 64)
            return ERR_TOOBIG;
        size += entries[i].len;
    }
    rv = request_new(s, REQUEST_APPEND, done, ctx, &req);
    if (rv != 0)
        return rv;
    req->entries = malloc(size);
    if (req->entries == NULL) {
        request_free(req);
        return ERR_NOMEM;
    }
    req->entries_nr = n;
    at = (uint8_t *)(req->entries + n);
    for (size_t i = 0; i < n; i++) {
        req->entries[i] = entries[i];
        req->entries[i].bytes = at;
        if (entries[i].len > 0)
            memcpy(at, entries[i].bytes, entries[i].len);
        at += entries[i].len;
    }
    return request_queue(s, req);
}

int storage_write_snapshot(struct storage *s, const struct storage_snapshot *snap, bool install,
                           uint64_t keep_from, storage_cb done, void *ctx)
{
    struct request *req;
    int rv;

    assert(snap->index > 0);
    assert(install || keep_from <= snap->index + 1);
    if (snap->data_len > RECORD_PAYLOAD_MAX || snap->configuration_len > RECORD_PAYLOAD_MAX)
        return ERR_TOOBIG;
    rv = request_new(s, REQUEST_SNAPSHOT, done, ctx, &req);
    if (rv != 0)
        return rv;
    rv = snapshot_copy(snap, &req->snapshot);
    if (rv != 0) {
        req->snapshot = (struct storage_snapshot){0};
        request_free(req);
        return rv;
    }
    req->install = install;
    req->keep_from = keep_from;
    return request_queue(s, req);
}

void storage_poke(struct storage *s)
{
    if (s->parked) {
        s->parked = false;
        s->job.no_room = false;
        job_submit(s);
        return;
    }
    if (s->space || s->busy || s->failed != 0)
        return;
    s->busy = true;
    s->job = (struct job){.storage = s, .poke = true};
    buf_init(&s->job.bytes, 0);
    job_submit(s);
}

/* ---- open and close, blocking ---- */

static int corrupt(struct storage *s, char *errmsg, const char *path, const char *reason)
{
    return errmsg_fail(ERR_CORRUPT, errmsg, "%s/%s is damaged: %s. %s", s->directory, path, reason, reseed);
}

static int newer(struct storage *s, char *errmsg, const char *path)
{
    return errmsg_fail(ERR_NEWER, errmsg, "%s/%s was written by a newer version of this program: run that version",
                       s->directory, path);
}

/* Prefix the words of a lower layer with the directory. */
static int wrapped(struct storage *s, char *errmsg, int rv)
{
    char words[ERRMSG_LEN];

    if (rv == ERR_CORRUPT || rv == ERR_NEWER)
        return rv;
    errmsg_set(words, "%s", errmsg != NULL && errmsg[0] != 0 ? errmsg : err_text(rv));
    return errmsg_fail(rv, errmsg, "%s: %s", s->directory, words);
}

static int open_lock(struct storage *s, char *errmsg)
{
    int rv;

    s->lock_fd = s->fs->open(s->fs->ctx, "lock", O_RDWR | O_CREAT | O_CLOEXEC, STORAGE_FILE_MODE);
    if (s->lock_fd < 0)
        return wrapped(s, errmsg, fs_failed(errmsg, "open", "lock", s->lock_fd));
    rv = s->fs->lock(s->fs->ctx, s->lock_fd);
    if (rv == -EAGAIN || rv == -EACCES)
        return errmsg_fail(ERR_LOCKED, errmsg, "%s is in use by another process: one pgquorum per directory",
                           s->directory);
    if (rv < 0)
        return wrapped(s, errmsg, fs_failed(errmsg, "lock", "lock", rv));
    return 0;
}

/* All zero if there is none. */
static int open_identity(struct storage *s, struct identity *ret, char *errmsg)
{
    uint8_t *bytes;
    size_t len;
    int rv = fs_read_file(s->fs, "identity", &bytes, &len, errmsg);

    *ret = (struct identity){0};
    if (rv != 0 || bytes == NULL)
        return rv == 0 ? 0 : wrapped(s, errmsg, rv);
    rv = identity_decode(bytes, len, ret);
    free(bytes);
    if (rv == ERR_CORRUPT)
        return corrupt(s, errmsg, "identity", checksum_text);
    return rv == ERR_NEWER ? newer(s, errmsg, "identity") : rv;
}

/* A crash may have left the permit beside the identity that used it. */
static int open_permit(struct storage *s, bool joined, char *errmsg)
{
    uint8_t *bytes;
    size_t len;
    int rv = fs_read_file(s->fs, STORAGE_PERMIT, &bytes, &len, errmsg);

    s->permit = s->loaded.permit = bytes != NULL && !joined;
    if (bytes != NULL && joined)
        rv = remove_permit(s->fs, errmsg);
    free(bytes);
    return rv == 0 ? 0 : wrapped(s, errmsg, rv);
}

/* The new generation is another Raft group, in which this node has never voted. It gets the state as a new member does. */
static int set_log_aside(struct storage *s, char *errmsg)
{
    int rv = s->fs->rename(s->fs->ctx, "snapshot", "snapshot.before-takeover");

    if (rv == 0 || rv == -ENOENT)
        rv = s->fs->rename(s->fs->ctx, "log", "log.before-takeover");
    if (rv == 0 || rv == -ENOENT)
        rv = s->fs->sync_dir(s->fs->ctx);
    return rv == 0 ? 0 : wrapped(s, errmsg, fs_failed(errmsg, "rename", "log", rv));
}

static int open_snapshot(struct storage *s, char *errmsg)
{
    uint8_t *bytes;
    size_t len;
    int rv = fs_read_file(s->fs, "snapshot", &bytes, &len, errmsg);

    if (rv != 0 || bytes == NULL)
        return rv == 0 ? 0 : wrapped(s, errmsg, rv);
    rv = snapshot_decode(bytes, len, &s->snapshot);
    free(bytes);
    if (rv == ERR_CORRUPT)
        return corrupt(s, errmsg, "snapshot", checksum_text);
    if (rv == ERR_NEWER)
        return newer(s, errmsg, "snapshot");
    s->loaded.has_snapshot = rv == 0;
    s->loaded.snapshot = s->snapshot;
    return rv == 0 ? 0 : wrapped(s, errmsg, rv);
}

/* Nothing but what the first write leaves when a crash tears it between its two records. */
static bool loaded_empty(const struct storage_loaded *l)
{
    return !l->has_snapshot && l->entries_nr == 0 && l->term <= 1 && l->voted_for == 0;
}

/* The first log of a fresh directory, or one instead of what an installed snapshot made void. */
static int open_fresh_log(struct storage *s, char *errmsg)
{
    uint64_t start = s->snapshot.index + 1;
    int rv;

    if (s->log.sequence == 0)
        s->log.sequence = 1;
    rv = log_replace(s->fs, &s->log, UINT64_MAX, start, s->preallocate, &s->bytes_written, errmsg);
    if (rv == ERR_NOSPACE && s->loaded.has_snapshot) { /* start without room ahead */
        s->space = false;
        rv = log_replace(s->fs, &s->log, UINT64_MAX, start, 0, &s->bytes_written, errmsg);
    }
    return rv == 0 ? 0 : wrapped(s, errmsg, rv);
}

static int open_log_file(struct storage *s, const struct log_content *c, size_t image_len,
                         char *errmsg)
{
    const struct port_fs *fs = s->fs;
    int rv;

    s->log = (struct log_file){
        .end = c->end,
        .allocated = image_len,
        .sequence = c->sequence,
        .term = c->term,
        .voted_for = c->voted_for,
        .turn = c->turn,
        .start_index = c->start_index,
    };
    s->log.fd = fs->open(fs->ctx, "log", O_RDWR | O_CLOEXEC, 0);
    if (s->log.fd < 0)
        return wrapped(s, errmsg, fs_failed(errmsg, "open", "log", s->log.fd));
    /* If a sync failed in an earlier life, the system's cache may show what the disk lacks, and counts it
     * as clean: no later sync would bring it there. So what was read is written once more, and its name
     * synced, before anybody relies on it. */
    rv = fs_write(fs, s->log.fd, "log", s->image, c->end, 0, errmsg);
    if (rv != 0)
        return wrapped(s, errmsg, rv);
    if (c->torn > 0) { /* behind the end there must be zeroes again before anything is written */
        rv = fs->ftruncate(fs->ctx, s->log.fd, s->log.end);
        if (rv < 0)
            return wrapped(s, errmsg, fs_failed(errmsg, "truncate", "log", rv));
        s->log.allocated = s->log.end;
    }
    rv = fs->fdatasync(fs->ctx, s->log.fd);
    if (rv < 0)
        return wrapped(s, errmsg, fs_failed(errmsg, "sync", "log", rv));
    rv = fs->sync_dir(fs->ctx);
    if (rv < 0)
        return wrapped(s, errmsg, fs_failed(errmsg, "sync the directory of", "log", rv));
    return 0;
}

/* Preallocate at once, so that a full disk is known before the node leads anything. */
static int open_allocate(struct storage *s, char *errmsg)
{
    int rv;

    s->job = (struct job){.storage = s, .log = s->log, .space = s->space};
    buf_init(&s->job.bytes, 0);
    rv = job_allocate(&s->job, 0);
    if (rv != 0) {
        errmsg_set(errmsg, "%s", s->job.errmsg);
        return wrapped(s, errmsg, rv);
    }
    s->log.allocated = s->job.log.allocated;
    s->space = s->job.space;
    return 0;
}

/* owner: incarnation in the identity file, 0: there is none. */
static int open_log(struct storage *s, uint64_t owner, char *errmsg)
{
    struct storage_loaded *l = &s->loaded;
    struct log_content c = {0};
    char reason[REASON_LEN] = "";
    enum log_fit fit;
    size_t len;
    int rv;

    rv = fs_read_file(s->fs, "log", &s->image, &len, errmsg);
    if (rv != 0)
        return wrapped(s, errmsg, rv);
    if (s->image == NULL) {
        if (owner != 0 || l->has_snapshot)
            return corrupt(s, errmsg, "log", log_missing_text);
        l->start_index = 1;
        l->empty = true;
        return open_fresh_log(s, errmsg);
    }
    rv = log_content_read(s->image, len, &c, reason);
    if (rv != 0)
        log_content_close(&c);
    if (rv == ERR_CORRUPT)
        return corrupt(s, errmsg, "log", reason);
    if (rv == ERR_NEWER)
        return newer(s, errmsg, "log");
    if (rv != 0)
        return wrapped(s, errmsg, rv);
    fit = log_fit(&c, &s->snapshot);
    if (fit == LOG_GAP || log_foreign(&c, owner)) {
        log_content_close(&c);
        return corrupt(s, errmsg, "log", fit == LOG_GAP ? log_gap_text : log_foreign_text);
    }
    rv = open_log_file(s, &c, len, errmsg);
    s->log.owner = owner;
    if (rv != 0) {
        log_content_close(&c);
        return rv;
    }
    l->term = c.term;
    l->voted_for = c.voted_for;
    l->turn = c.turn;
    l->torn_bytes = c.torn;
    if (fit == LOG_VOID) {
        log_content_close(&c);
        l->start_index = s->snapshot.index + 1;
        rv = open_fresh_log(s, errmsg);
    } else {
        l->start_index = c.start_index;
        l->entries = c.entries;
        l->entries_nr = c.entries_nr;
        s->log.spans = c.spans;
        s->log.spans_nr = c.entries_nr;
        s->log.spans_cap = c.entries_cap;
    }
    l->empty = loaded_empty(l);
    return rv;
}

static int open_files(struct storage *s, struct identity *ret_identity, char *errmsg)
{
    static const char *const temporaries[] = {"log.tmp", "snapshot.tmp", "identity.tmp"};
    int rv = open_lock(s, errmsg);
    bool recalled;

    if (rv != 0)
        return rv;
    for (size_t i = 0; i < sizeof temporaries / sizeof temporaries[0]; i++)
        s->fs->unlink(s->fs->ctx, temporaries[i]);
    rv = open_identity(s, ret_identity, errmsg);
    if (rv == 0)
        rv = open_permit(s, ret_identity->joined, errmsg);
    recalled = ret_identity->recalled > ret_identity->generation;
    if (rv == 0 && recalled)
        rv = set_log_aside(s, errmsg);
    if (rv == 0)
        rv = open_snapshot(s, errmsg);
    if (rv == 0) /* a new log gets its owner when the identity is written */
        rv = open_log(s, recalled ? 0 : ret_identity->incarnation, errmsg);
    return rv != 0 ? rv : open_allocate(s, errmsg);
}

int storage_open(const struct storage_config *cfg, struct storage **ret,
                 struct identity *ret_identity, char *errmsg)
{
    struct storage *s = calloc(1, sizeof *s);
    int rv;

    if (errmsg != NULL)
        errmsg[0] = 0;
    if (s == NULL)
        return ERR_NOMEM;
    s->fs = cfg->fs;
    s->work = cfg->work;
    s->preallocate = cfg->preallocate == 0 ? PREALLOCATE : cfg->preallocate;
    snprintf(s->directory, sizeof s->directory, "%s",
             cfg->directory == NULL ? "the Raft directory" : cfg->directory);
    s->lock_fd = -1;
    s->log.fd = -1;
    s->tail = &s->head;
    s->space = true;
    rv = open_files(s, ret_identity, errmsg);
    if (rv == 0)
        *ret = s;
    else
        storage_close(s);
    return rv;
}

const struct storage_loaded *storage_loaded(const struct storage *s)
{
    return &s->loaded;
}

void storage_loaded_free(struct storage *s)
{
    free(s->loaded.entries);
    free(s->image);
    s->image = NULL;
    s->loaded = (struct storage_loaded){.start_index = 1};
}

void storage_close(struct storage *s)
{
    if (s == NULL)
        return;
    if (s->busy && s->job.snapshot != NULL)
        s->log = s->job.log; /* dropped: it may have put a new log in place */
    requests_free(s->job.requests);
    buf_close(&s->job.bytes);
    requests_free(s->head);
    storage_loaded_free(s);
    storage_snapshot_close(&s->snapshot);
    free(s->log.spans);
    if (s->log.fd >= 0)
        s->fs->close(s->fs->ctx, s->log.fd);
    if (s->lock_fd >= 0)
        s->fs->close(s->fs->ctx, s->lock_fd);
    free(s);
}

const struct storage_snapshot *storage_snapshot(const struct storage *s)
{
    return s->snapshot.index == 0 ? NULL : &s->snapshot;
}

bool storage_idle(const struct storage *s)
{
    return (!s->busy || s->parked) && (s->head == NULL || s->parked);
}

const char *storage_errmsg(const struct storage *s)
{
    return s->errmsg;
}

uint64_t storage_bytes_written(const struct storage *s)
{
    return s->bytes_written;
}

bool storage_has_space(const struct storage *s)
{
    return s->space && s->failed == 0;
}
