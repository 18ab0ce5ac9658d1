#include "storage_file.h"

#include "storage_format.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>

int fs_err(int64_t rv)
{
    return rv == -ENOSPC || rv == -EDQUOT ? ERR_NOSPACE : ERR_IO;
}

int fs_failed(char *errmsg, const char *what, const char *path, int64_t rv)
{
    errmsg_set(errmsg, "%s %s: %s", what, path, rv < 0 ? strerror((int)-rv) : "short transfer");
    return fs_err(rv);
}

int fs_write(const struct port_fs *fs, int fd, const char *path, const uint8_t *bytes,
                    size_t len, uint64_t offset, char *errmsg)
{
    while (len > 0) {
        int64_t n = fs->pwrite(fs->ctx, fd, bytes, len, offset);

        if (n == -EINTR)
            continue;
        if (n <= 0)
            return fs_failed(errmsg, "write", path, n);
        bytes += n;
        len -= (size_t)n;
        offset += (uint64_t)n;
    }
    return 0;
}

int fs_read(const struct port_fs *fs, int fd, const char *path, uint8_t *bytes, size_t len,
                   uint64_t offset, char *errmsg)
{
    while (len > 0) {
        int64_t n = fs->pread(fs->ctx, fd, bytes, len, offset);

        if (n == -EINTR)
            continue;
        if (n <= 0)
            return fs_failed(errmsg, "read", path, n);
        bytes += n;
        len -= (size_t)n;
        offset += (uint64_t)n;
    }
    return 0;
}

int fs_read_file(const struct port_fs *fs, const char *path, uint8_t **ret, size_t *ret_len,
                        char *errmsg)
{
    int fd = fs->open(fs->ctx, path, O_RDONLY | O_CLOEXEC, 0);
    uint8_t *bytes = NULL;
    int64_t size;
    int rv;

    *ret = NULL;
    *ret_len = 0;
    if (fd == -ENOENT)
        return 0;
    if (fd < 0)
        return fs_failed(errmsg, "open", path, fd);
    size = fs->size(fs->ctx, fd);
    if (size < 0) {
        rv = fs_failed(errmsg, "stat", path, size);
        goto out;
    }
    if (size > STORAGE_LEN_MAX) {
        rv = errmsg_fail(ERR_CORRUPT, errmsg, "%s is larger than it can be", path);
        goto out;
    }
    bytes = malloc((size_t)size + 1);
    if (bytes == NULL) {
        rv = ERR_NOMEM;
        goto out;
    }
    rv = fs_read(fs, fd, path, bytes, (size_t)size, 0, errmsg);
    if (rv == 0) {
        *ret = bytes;
        *ret_len = (size_t)size;
        bytes = NULL;
    }

out:
    free(bytes);
    fs->close(fs->ctx, fd);
    return rv;
}

int fs_replace(const struct port_fs *fs, const char *path, const char *temporary,
                      const struct buf *bytes, uint64_t ahead, int *ret_fd, char *errmsg)
{
    int fd, rv;

    fd = fs->open(fs->ctx, temporary, O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC, STORAGE_FILE_MODE);
    if (fd < 0) {
        rv = fs_failed(errmsg, "create", temporary, fd);
        return errno_is_shortage(-fd) ? ERR_NOMEM : rv;
    }
    if (ahead > 0) {
        rv = fs->fallocate(fs->ctx, fd, 0, bytes->len + ahead);
        if (rv < 0 && rv != -EOPNOTSUPP) {
            rv = fs_failed(errmsg, "allocate", temporary, rv);
            goto err;
        }
    }
    rv = fs_write(fs, fd, temporary, bytes->bytes, bytes->len, 0, errmsg);
    if (rv != 0)
        goto err;
    rv = fs->fdatasync(fs->ctx, fd);
    if (rv < 0) {
        rv = fs_failed(errmsg, "sync", temporary, rv);
        goto err;
    }
    rv = fs->rename(fs->ctx, temporary, path);
    if (rv < 0) {
        rv = fs_failed(errmsg, "rename", temporary, rv);
        goto err;
    }
    rv = fs->sync_dir(fs->ctx);
    if (rv < 0) { /* the name may or may not be durable: never take this for "no space" */
        fs_failed(errmsg, "sync the directory of", path, rv);
        fs->close(fs->ctx, fd);
        return ERR_IO;
    }
    if (ret_fd != NULL)
        *ret_fd = fd;
    else
        fs->close(fs->ctx, fd);
    return 0;

err:
    fs->close(fs->ctx, fd);
    fs->unlink(fs->ctx, temporary);
    return rv;
}
