/* Writes the bundle of a major upgrade (bundle.h) on the primary. Files that pg_upgrade has created are sent whole.
 * Those that it has hard-linked are recognized by inode and only named, since each standby has its own copy. */

#include "bundle.h"

#include "os/fs.h"
#include "os/job.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/text.h"
#include "tree.h"

#include <fcntl.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { OLD_PATH_LEN = 96 }; /* pg_tblspc/OID/PG_15_202209061/OID/OID_fsm.SEGMENT */

struct old_file {
    dev_t device;
    ino_t inode;
    struct timespec modified;
    off_t size;
    char path[OLD_PATH_LEN];
};

struct writer {
    struct job *job;
    const struct upgrade_paths *paths;
    const struct buf *old; /* of struct old_file, in order */
    bundle_sink *sink;
    void *ctx;
    EVP_MD_CTX *digest;
    struct buf out;
    uint8_t chunk[BUNDLE_CHUNK];
};

/* ---- the old directory ---- */

static bool holds_relations(const char *path)
{
    return starts_with(path, "base") || starts_with(path, "global") || starts_with(path, "pg_tblspc");
}

static int list_file(void *ctx, const char *path, const struct stat *st)
{
    struct old_file file = {.device = st->st_dev, .inode = st->st_ino, .modified = st->st_mtim, .size = st->st_size};

    if (!tree_is_postgres(path) || !holds_relations(path))
        return TREE_SKIP;
    if (S_ISREG(st->st_mode) && snprintf(file.path, sizeof(file.path), "%s", path) < OLD_PATH_LEN)
        buf_append(ctx, &file, sizeof(file));
    return 0;
}

static int by_inode(const void *first, const void *second)
{
    const struct old_file *a = first, *b = second;

    if (a->device != b->device)
        return a->device < b->device ? -1 : 1;
    return a->inode < b->inode ? -1 : a->inode > b->inode;
}

int bundle_list_old(struct job *job, const char *data_dir, struct buf *ret)
{
    buf_init(ret, SIZE_MAX / 4);
    if (tree_walk(job, data_dir, list_file, ret) != 0)
        return job->err;
    if (ret->failed || ret->len == 0)
        return file_failed(job, "list the files of", data_dir);
    qsort(ret->bytes, ret->len / sizeof(struct old_file), sizeof(struct old_file), by_inode);
    return 0;
}

/* NULL if the file has been created or written since the list was made. */
static const struct old_file *find_unchanged(const struct writer *w, const struct stat *st)
{
    struct old_file key = {.device = st->st_dev, .inode = st->st_ino};
    const struct old_file *old = bsearch(&key, w->old->bytes, w->old->len / sizeof(key), sizeof(key), by_inode);
    bool unchanged = old != NULL && old->size == st->st_size && old->modified.tv_sec == st->st_mtim.tv_sec &&
                     old->modified.tv_nsec == st->st_mtim.tv_nsec;

    return unchanged ? old : NULL;
}

/* ---- records ---- */

static int flush(struct writer *w, size_t at_least)
{
    if (w->out.failed)
        return file_failed(w->job, "make the bundle of", w->paths->other);
    if (w->out.len >= at_least) {
        EVP_DigestUpdate(w->digest, w->out.bytes, w->out.len);
        w->sink(w->ctx, w->out.bytes, w->out.len);
        buf_clear(&w->out);
    }
    return 0;
}

static int put(struct writer *w, struct record r)
{
    r.source = r.source != NULL ? r.source : "";
    buf_u32(&w->out, (uint32_t)(1 + 4 + strlen(r.path) + 4 + strlen(r.source) + 8 + 8));
    buf_u8(&w->out, r.kind);
    buf_str(&w->out, r.path);
    buf_str(&w->out, r.source);
    buf_u64(&w->out, r.size);
    buf_u64(&w->out, r.sent);
    return flush(w, BUNDLE_CHUNK);
}

/* A WAL segment has a few records, and then zeroes. */
static uint64_t without_zeroes(struct writer *w, int fd, uint64_t size)
{
    while (size >= BUNDLE_CHUNK && pread(fd, w->chunk, BUNDLE_CHUNK, (off_t)size - BUNDLE_CHUNK) == BUNDLE_CHUNK &&
           w->chunk[0] == 0 && memcmp(w->chunk, w->chunk + 1, BUNDLE_CHUNK - 1) == 0)
        size -= BUNDLE_CHUNK;
    return size;
}

static int put_file(struct writer *w, const char *path, const char *full, uint64_t size)
{
    fd_auto fd = open(full, O_RDONLY | O_CLOEXEC);
    uint64_t left;

    if (fd < 0)
        return file_failed(w->job, "open", full);
    left = starts_with(path, "pg_wal/") ? without_zeroes(w, fd, size) : size;
    put(w, (struct record){.kind = RECORD_FILE, .path = path, .size = size, .sent = left});
    while (w->job->err == 0 && left > 0) {
        ssize_t len = read(fd, w->chunk, left < BUNDLE_CHUNK ? left : BUNDLE_CHUNK);

        if (len <= 0)
            return file_failed(w->job, "read", full);
        buf_append(&w->out, w->chunk, (size_t)len);
        left -= (uint64_t)len;
        flush(w, BUNDLE_CHUNK);
    }
    return w->job->err;
}

/* A standby has only the init fork of an unlogged relation. `fork` is what follows the relation's number. */
static bool is_unlogged_data(const char *full, const char *fork)
{
    char init[PG_PATH_LEN + 8];

    snprintf(init, sizeof(init), "%.*s_init", (int)(fork - full), full);
    return !starts_with(fork, "_init") && access(init, F_OK) == 0;
}

/* pg_upgrade renames pg_control between the old server's last run and the linking. */
static int refuse_written(struct writer *w, const char *path, const struct stat *st)
{
    char renamed[PG_PATH_LEN];
    struct stat control;
    bool by_new = stat(path_join(renamed, w->paths->data, "global/pg_control.old"), &control) == 0 &&
                  (st->st_mtim.tv_sec != control.st_ctim.tv_sec ? st->st_mtim.tv_sec > control.st_ctim.tv_sec
                                                                : st->st_mtim.tv_nsec > control.st_ctim.tv_nsec);

    return job_error(w->job, ERR_REJECTED,
                     "%s was written while pg_upgrade ran; find what writes to a server without clients%s", path,
                     by_new ? ". It was the new version, so this copy is damaged: switch over, and run `reinit`" : "");
}

static int put_entry(void *ctx, const char *path, const struct stat *st)
{
    struct writer *w = ctx;
    struct record relation = {.kind = RECORD_RELATION, .path = path};
    char full[PG_PATH_LEN];
    const char *name = basename(path_join(full, w->paths->other, path)), *fork = name + strspn(name, "0123456789");
    const struct old_file *old = NULL;

    if (!tree_is_postgres(path) || starts_with(path, "pg_replslot/"))
        return TREE_SKIP;
    if (S_ISDIR(st->st_mode))
        return put(w, (struct record){.kind = RECORD_DIRECTORY, .path = path});
    if (st->st_nlink > 1) {
        old = find_unchanged(w, st);
        if (old == NULL)
            return refuse_written(w, path, st);
    }
    if (holds_relations(path) && fork != name && is_unlogged_data(full, fork))
        return 0;
    if (old == NULL)
        return put_file(w, path, full, (uint64_t)st->st_size);
    if (fork[0] != '\0') /* the first segment's record stands for the others, and for the maps */
        return 0;
    relation.source = old->path;
    return tree_relation_length(full, &relation.size) ? put(w, relation) : file_failed(w->job, "read", full);
}

int bundle_write(struct job *job, const struct upgrade_paths *paths, struct buf *old, bundle_sink *sink, void *ctx,
                 struct bundle_summary *summary)
{
    struct writer w = {.job = job, .paths = paths, .old = old, .sink = sink, .ctx = ctx, .digest = EVP_MD_CTX_new()};
    uint8_t digest[DIGEST_BYTES];

    buf_init(&w.out, (size_t)4 * BUNDLE_CHUNK);
    w.out.failed = w.digest == NULL || EVP_DigestInit_ex(w.digest, EVP_sha256(), NULL) != 1;
    if (tree_walk(job, paths->other, put_entry, &w) == 0 &&
        put(&w, (struct record){.kind = RECORD_END, .path = "", .size = summary->system_id}) == 0 &&
        flush(&w, 1) == 0) {
        EVP_DigestFinal_ex(w.digest, digest, NULL);
        sink(ctx, digest, sizeof(digest));
        text_hex(summary->digest, digest, DIGEST_BYTES);
    }
    EVP_MD_CTX_free(w.digest);
    buf_close(&w.out);
    return job->err;
}
