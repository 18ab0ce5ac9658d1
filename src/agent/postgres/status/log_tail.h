/* A task that reads the end of PostgreSQL's log, for errors that the server reports nowhere else. */
#ifndef PGQUORUM_LOG_TAIL_H
#define PGQUORUM_LOG_TAIL_H

#include "os/fs.h"

#include <sys/types.h>

struct pg;

enum { TAIL_BYTES = 1 << 16 };

struct log_position {
    ino_t inode;
    off_t size;
};

struct log_task {
    struct job job;
    char data_dir[PG_PATH_LEN];
    int postmaster; /* 0: only the collector's file is read */
    struct log_position from, end;
    bool torn;          /* there was more than fits, so `text` may begin within a line */
    bool of_postmaster; /* the file is the server's own standard error */
    char text[TAIL_BYTES + 1];
};

/* Reads the end of what the logging collector has written since `from`. With `or_stderr`, a server without a collector
 * has its standard error read, if that goes to a file. NULL when out of memory. */
struct job *log_task_new(const struct pg *pg, const struct log_position *from, bool or_stderr);

#endif
