/* Fetches files of the WAL archive ahead of their reader, several at a time. One fetch from a distant bucket spends
 * most of its time on round trips. Blocking.
 *
 * The reader names the files in the order in which it expects to need them. Each fetch is a child process, whose
 * failure is no error: the file is fetched again if the reader does need it, and only that attempt reports. */
#ifndef PGQUORUM_BACKUP_FETCH_AHEAD_H
#define PGQUORUM_BACKUP_FETCH_AHEAD_H

#include "jobs/common/pgbackrest.h"
#include "pgdata/wal/segment.h"

/* A file in the directory has this ending, and an exclusive flock(), until it is whole and synced. */
#define FETCH_PART ".part"

enum { FETCH_AHEAD_MAX = 16 };

/* Writes that file of the archive into `fd`, or leaves a message in b->errmsg. */
typedef bool archive_getter(struct pgbackrest *b, const char *place, const char *name, int fd);
/* `place` is a data directory of the archive's database. */
archive_getter archive_get_segment;
/* For a short text. `place` is its directory in the repository. */
archive_getter archive_get_text;

struct fetch_child {
    pid_t pid; /* 0: the entry is free */
    char name[WAL_NAME_LEN];
    size_t position; /* among the expected files */
    int memory_fd;   /* -1: the file goes into the directory */
};

struct fetch_ahead { /* starts zeroed */
    struct pgbackrest *repository;
    archive_getter *get;
    const char *place;
    uint64_t file_bytes; /* of each file; 0 small or unknown */
    /* Files go into this directory, and stay there, while its disk has `spare_bytes` left. NULL none. */
    const char *directory;
    uint64_t spare_bytes;
    bool needs_directory; /* another process takes the files from there, so none goes into memory */

    json_t *waiting;   /* the expected names; null for one that was begun */
    json_t *positions; /* in that array, by name */
    size_t reached_nr; /* calls of fetch_ahead_reached() for expected names */
    struct fetch_child children[FETCH_AHEAD_MAX + 1];
};

/* Replaces the expected files by this array of names. */
void fetch_ahead_expect(struct fetch_ahead *p, const json_t *names);
/* The reader has come to this file, so those that follow it are begun. */
void fetch_ahead_reached(struct fetch_ahead *p, const char *name);
/* Does that too, and waits for the file, which need not be expected. Returns a descriptor, or -1 with a message. */
int fetch_ahead_open(struct fetch_ahead *p, const char *name);
/* Ends all fetches. The whole files in the directory stay. */
void fetch_ahead_close(struct fetch_ahead *p);

#endif
