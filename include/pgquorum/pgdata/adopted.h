#ifndef PGQUORUM_ADOPTED_H
#define PGQUORUM_ADOPTED_H

#include "pgquorum/base/limits.h"

/* What the agent keeps of a server that it found running, because changing it would disturb that server. */

struct adopted {
    char conninfo[4096];       /* primary_conninfo in its configuration file, "" none */
    char socket_dir[ADDR_LEN]; /* where it has its first Unix socket, "" nowhere in the file system */
    char wal_keep[NAME_LEN];   /* wal_keep_size or wal_keep_segments in that file, "" none */
};

/* Blocking. What cannot be read stays empty. */
void adopted_read(const char *data_dir, const char *config_file, struct adopted *ret);

/* The primary_conninfo to write. Any new text restarts the WAL receiver (before PostgreSQL 13, the server), so the text
 * that was found stays for as long as it describes the same connection as `wanted`. */
const char *adopted_conninfo(struct adopted *adopted, const char *wanted, unsigned major);

#endif
