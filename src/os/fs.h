#ifndef PGQUORUM_FS_H
#define PGQUORUM_FS_H

#include "job.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"

#include <dirent.h>
#include <stdio.h>

/* File system helpers. They block, so the event loop must not call them. Those that take a task (struct job) return 0,
 * or job->err with a message. */

enum { PG_PATH_LEN = 1024, FILE_LEN_MAX = 4 << 20 };
/* Modes 0600 and 0700 follow the data directory's group access (group_access.h), unless this flag is added. */
enum { FILE_SECRET = 1 << 16 };

int file_failed(struct job *job, const char *what, const char *path); /* sets the task's error from errno */
/* The whole file, to be freed; NULL with errno. `ret_len` may be NULL. */
char *file_read(const char *path, size_t *ret_len);
[[nodiscard]] bool stream_read(FILE *file, size_t max, struct buf *ret); /* to its end; close *ret in any case */
mode_t final_mode(const char *path, int mode);
[[nodiscard]] int write_all(int fd, const void *bytes, size_t len); /* 0, or -1 with errno */
bool same_file(const char *a, const char *b);
/* These three return false with errno. */
[[nodiscard]] bool write_synced(const char *path, const void *bytes, size_t len);
[[nodiscard]] bool file_read_at(const char *path, off_t offset, void *ret, size_t len);
[[nodiscard]] bool file_copy(const char *from, const char *to,
                             int flags); /* with mode and times, synced; O_EXCL or O_TRUNC */
/* Writes a temporary file and renames it, so that readers never see half a file. Generated files need no sync: they are
 * compared and written again before every start. */
int write_atomically(struct job *job, const char *path, const char *text, int mode, bool sync);
/* The same for a configuration file, which the operator may have made a symbolic link: it writes the target. If the
 * target's directory is not writable, it replaces the link, since a reader could see half of a file written in place.
 * Not for root, nor for a copy of a data directory, whose links lead to the original's files. */
int write_through_link(struct job *job, const char *path, const char *text, int mode, bool sync);
/* The path without links, or unchanged if it cannot be resolved. ret may be path. */
void real_path(const char *path, char ret[PG_PATH_LEN]);
/* Returns `ret`, which is "" if the path is too long. */
char *path_join(char ret[PG_PATH_LEN], const char *directory, const char *name);
bool has_file(const char *directory, const char *name);
bool disk_has_room(const char *path, uint64_t bytes); /* true also if that is unknown */
bool is_mount_point(const char *path);
/* Tries one rename that exchanges two new directories, whose paths begin with `prefix`. False with errno. */
bool can_exchange(const char *prefix);
[[nodiscard]] bool directory_synced(const char *path); /* false with errno */
[[nodiscard]] int sync_parent(const char *path);       /* 0 or an errno value */
int directory_empty(const char *path); /* 1 empty but for lost+found, or missing; 0 not; -1 unreadable, errno */
/* Removes the contents. With `links`, also those of a linked pg_wal and of the tablespaces. For PostgreSQL's data, call
 * data_delete() instead of this or the next. */
int directory_clear(struct job *job, const char *path, bool links);
/* Both accept a path that is missing. */
int directory_unlink(struct job *job, const char *path); /* with its contents, following no link */
int file_unlink(struct job *job, const char *path);

static inline void scoped_dir_close(DIR *const *dir)
{
    if (*dir != NULL)
        closedir(*dir);
}

#define dir_auto __attribute__((cleanup(scoped_dir_close))) DIR
/* The next name other than "." and "..". NULL at the end, and if `dir` is NULL. */
const char *directory_next(DIR *dir);

#endif
