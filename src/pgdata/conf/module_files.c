#include "module_files.h"

#include "os/fs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <fcntl.h>
#include <jansson.h>
#include <openssl/crypto.h>
#include <openssl/sha.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { HASH_BYTES = 8 };

extern const unsigned char commit_module_bytes[], wal_filter_bytes[];
extern const unsigned long commit_module_bytes_len, wal_filter_bytes_len;

struct library {
    const char *prefix; /* of its file's name */
    const unsigned char *bytes;
    size_t len;
};

/* ---- the libraries ---- */

static bool is_intact(const struct library *library, const char *path)
{
    size_t len;
    text_auto *bytes = file_read(path, &len);

    return bytes != NULL && len == library->len && memcmp(bytes, library->bytes, len) == 0;
}

/* Those of other releases, and a damaged one. A process that has mapped such a file keeps it. */
static void remove_versions(const struct library *library, const char *directory)
{
    dir_auto *list = opendir(directory);

    for (const char *name = directory_next(list); name != NULL; name = directory_next(list)) {
        if (starts_with(name, library->prefix))
            (void)unlinkat(dirfd(list), name, 0);
    }
}

/* No existing file is ever written to. A new one needs no sync, because it is compared before every use. */
static int install(struct job *job, const struct library *library, const char *directory, char ret_path[PG_PATH_LEN])
{
    unsigned char digest[SHA256_DIGEST_LENGTH] = {0};
    char hash[2 * HASH_BYTES + 1], name[64];
    fd_auto fd = -1;

    SHA256(library->bytes, library->len, digest);
    OPENSSL_thread_stop(); /* the caller may be a thread of the pool, whose state OpenSSL would never free */
    text_hex(hash, digest, HASH_BYTES);
    snprintf(name, sizeof(name), "%s%s.so", library->prefix, hash);
    if (is_intact(library, path_join(ret_path, directory, name)))
        return 0;
    remove_versions(library, directory);
    fd = open(ret_path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0 || write_all(fd, library->bytes, library->len) != 0)
        return file_failed(job, "write", ret_path);
    return 0;
}

/* Without the owner's files and libraries, which a test start must not depend on or run. */
static int try_loading(struct job *job, const struct server_program *program, const char *path)
{
    json_auto_t *overrides =
        json_pack("{s:s, s:s}", "shared_preload_libraries", path, MODULE_PARAMETER, MODULE_NOT_LOADED);
    buf_auto log = {.max = 1 << 16};
    enum program_result result =
        overrides != NULL ? server_program_try_start(program, NULL, overrides, &log) : PROGRAM_UNKNOWN;
    const char *error = buf_cstr(&log);

    if (result == PROGRAM_OK)
        return 0;
    if (result == PROGRAM_FAILED)
        return job_error(job, ERR_CHILD, "%.*s", (int)strcspn(error, "\n"), error);
    return job_error(job, ERR_CHILD, "a test start in /tmp has given no result");
}

int module_provide(struct job *job, const struct server_program *program, const char *directory,
                   char ret_path[PG_PATH_LEN])
{
    const struct library module = {"commit-module-", commit_module_bytes, commit_module_bytes_len};

    if (program->major < MODULE_OLDEST_MAJOR || program->major > MODULE_NEWEST_MAJOR)
        return job_error(job, ERR_REFUSED, "it is not tested with PostgreSQL %u", program->major);
    if (strpbrk(directory, "\",") != NULL)
        return job_error(job, ERR_REFUSED, "the path of raft.data_dir has a comma or a double quote");
    if (install(job, &module, directory, ret_path) != 0)
        return job->err;
    return try_loading(job, program, ret_path);
}

int wal_filter_provide(struct job *job, const char *directory, char ret_path[PG_PATH_LEN])
{
    const struct library filter = {"wal-filter-", wal_filter_bytes, wal_filter_bytes_len};

    if (strpbrk(directory, " :$") != NULL) /* LD_PRELOAD cannot name it */
        return job_error(job, ERR_REFUSED, "the path of raft.data_dir has a space, a colon or a dollar sign");
    return install(job, &filter, directory, ret_path);
}

/* ---- postmaster.opts ---- */

static bool is_unchanged(const char *path, const struct stat *before)
{
    struct stat now;

    return stat(path, &now) == 0 && now.st_mtim.tv_sec == before->st_mtim.tv_sec &&
           now.st_mtim.tv_nsec == before->st_mtim.tv_nsec;
}

/* `pg_ctl restart` repeats the arguments in that file, also in a copy of the data directory or after a reset, where the
 * module is missing. The time stays because it tells the agent's starts from others. */
void module_forget_arguments(const char *data_dir)
{
    char path[PG_PATH_LEN], temporary[PG_PATH_LEN];
    struct stat before;
    text_auto *text = stat(path_join(path, data_dir, "postmaster.opts"), &before) == 0 ? file_read(path, NULL) : NULL;
    char *ours = text != NULL ? strstr(text, " \"" MODULE_ARGUMENT "\"") : NULL;
    fd_auto fd = -1;
    bool written;

    if (ours == NULL)
        return;
    *ours = '\n';
    path_join(temporary, data_dir, "pgsql_tmp.pgquorum-opts"); /* backups skip such a name */
    fd = open(temporary, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    written = fd >= 0 && write_all(fd, text, (size_t)(ours + 1 - text)) == 0 &&
              fchmod(fd, before.st_mode & ACCESSPERMS) == 0 &&
              futimens(fd, (struct timespec[]){before.st_atim, before.st_mtim}) == 0 && fsync(fd) == 0;
    if (!written || !is_unchanged(path, &before) || rename(temporary, path) != 0)
        (void)unlink(temporary);
}
