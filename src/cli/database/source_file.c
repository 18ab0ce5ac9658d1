/* Opens a file or directory of pg_dump as the source of `database import`, and estimates the database's size. The
 * format and compression are recognized by the first bytes, not by the name. */

#include "import.h"

#include "cli/setup/db.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "os/fs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define COPY_NAME "archive"

enum {
    HEAD_LEN = 512,
    TAR_MAGIC_AT = 257,
    /* A database is about so many times as large as its dump. */
    PLAIN_FACTOR = 2,
    COMPRESSED_FACTOR = 5,
};

static const struct compression {
    const char *magic, *program;
} compressions[] = {
    {"\x1f\x8b", "gzip"}, {"\x28\xb5\x2f\xfd", "zstd"}, {"\x04\x22\x4d\x18", "lz4"}, {"\xfd\x37zXZ", "xz"},
    {"BZh", "bzip2"},
};

struct tool source_read_file(struct import *im)
{
    const struct source *source = &im->source;

    (void)lseek(source->fd, 0, SEEK_SET);
    if (source->decompressor == NULL)
        return tool_start(im, (const char *[]){"cat", NULL}, NULL, source->fd);
    return tool_start(im, (const char *[]){source->decompressor, "-dc", NULL}, NULL, source->fd);
}

static void announce_copy(struct import *im, uint64_t bytes)
{
    (void)temporary_path(im, COPY_NAME, im->source.archive);
    if (!disk_has_room(im->directory, bytes))
        db_fail(im->setup, "%s has no room for a copy of the dump. " OTHER_TMPDIR, im->directory);
    if (!db_failed(im->setup))
        setup_say(im->setup, "Copying the dump to %s, where the user %s reads it.", im->directory, im->setup->user);
}

static void copy_entry(struct import *im, const char *name)
{
    int fd = openat(im->source.fd, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    FILE *file = fd >= 0 ? fdopen(fd, "r") : NULL;
    char copy[PG_PATH_LEN];
    struct stat st;

    if (file == NULL && errno != ELOOP)
        db_fail(im->setup, "cannot read %s in the dump: %s", name, strerror(errno));
    else if (file == NULL || fstat(fd, &st) != 0 || !S_ISREG(st.st_mode))
        db_fail(im->setup, "%s in the dump is not a regular file, and pg_dump writes no other", name);
    else
        temporary_store(im, path_join(copy, COPY_NAME, name), file);
    if (file != NULL)
        fclose(file);
}

/* pg_restore gets only a copy. It would follow a link to the member's secrets, also one made after we have looked. */
static void open_directory(struct import *im)
{
    struct source *source = &im->source;
    dir_auto *directory = fdopendir(openat(source->fd, ".", O_RDONLY | O_CLOEXEC));
    uint64_t bytes = directory_size(source->fd);

    source->kind = SOURCE_ARCHIVE;
    source->bytes = bytes * COMPRESSED_FACTOR;
    if (faccessat(source->fd, "toc.dat", F_OK, 0) != 0)
        db_fail(im->setup, "%s has no toc.dat, so it is not a directory of pg_dump", source->archive);
    if (db_failed(im->setup))
        return;
    announce_copy(im, bytes);
    temporary_make_closed(im, COPY_NAME);
    while (!db_failed(im->setup)) {
        const char *name = directory_next(directory);

        if (name == NULL)
            break;
        copy_entry(im, name);
    }
}

static void read_head(struct import *im, char ret[HEAD_LEN + 1])
{
    struct tool tool = source_read_file(im);

    memset(ret, 0, HEAD_LEN + 1);
    if (tool.output != NULL)
        ret[fread(ret, 1, HEAD_LEN, tool.output)] = '\0';
    tool_finish(im, &tool);
}

static void open_regular_file(struct import *im, uint64_t bytes)
{
    struct source *source = &im->source;
    const struct compression *compression;
    char head[HEAD_LEN + 1];
    struct tool tool;
    bool custom;

    read_head(im, head);
    compression = FIRST_OF(compressions, LENGTH_OF(compressions), each, starts_with(head, each->magic));
    if (compression != NULL) {
        source->decompressor = compression->program;
        read_head(im, head);
    }
    custom = starts_with(head, "PGDMP");
    source->serial = same_text(head, "toc.dat") && starts_with(head + TAR_MAGIC_AT, "ustar");
    source->kind = custom || source->serial ? SOURCE_ARCHIVE : SOURCE_PLAIN;
    source->bytes = bytes * (custom || compression != NULL ? COMPRESSED_FACTOR : PLAIN_FACTOR);
    if (source->kind == SOURCE_PLAIN || (compression == NULL && account_can(im->setup, "-r", source->archive)))
        return;
    /* pg_restore runs as the agent's user, who often cannot read the operator's files. */
    announce_copy(im, bytes);
    tool = source_read_file(im);
    temporary_store(im, COPY_NAME, tool.output);
    tool_finish(im, &tool);
}

void source_open_file(struct import *im, const char *path)
{
    struct source *source = &im->source;
    text_auto *current = path[0] != '/' ? getcwd(NULL, 0) : NULL;
    struct stat st;

    if (current != NULL)
        (void)path_join(source->archive, current, path);
    else
        snprintf(source->archive, sizeof(source->archive), "%s", path);
    source->fd = file_open(im->setup, source->archive);
    if (source->fd < 0 || fstat(source->fd, &st) != 0) {
        db_fail(im->setup, "cannot read %s: %s. SOURCE is a file or directory of pg_dump, or " URI_FORM, path,
                strerror(errno));
    } else if (S_ISDIR(st.st_mode)) {
        open_directory(im);
    } else if (S_ISREG(st.st_mode)) {
        open_regular_file(im, (uint64_t)st.st_size);
    } else {
        db_fail(im->setup, "%s is not a regular file. The dump is read twice, so store it in one first", path);
    }
}
