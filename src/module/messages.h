/* The messages of the replication protocol that the commit module reads or sends. Their numbers are big-endian. */
#ifndef PGQUORUM_MODULE_MESSAGES_H
#define PGQUORUM_MODULE_MESSAGES_H

#include <stdbool.h>
#include <stdint.h>

enum { COPY_DATA = 'd' }; /* the others travel inside this one */

enum {
    WAL_DATA = 'w',
    SHORT_WAL_DATA = 'Z', /* our own: short_message.h */
    KEEPALIVE = 'k',
    STATUS_UPDATE = 'r'
};

/* The bytes follow. */
struct __attribute__((packed)) wal_data {
    char type;
    uint64_t start_lsn, wal_end_lsn, time;
};

struct __attribute__((packed)) keepalive {
    char type;
    uint64_t lsn, time;
    bool wants_reply;
};

/* What pgoutput sends as WAL_DATA. Only a commit has the fields after `kind`. */
enum { COMMIT = 'C', RELATION = 'R', TYPE = 'Y' };

struct __attribute__((packed)) change {
    char type;
    uint64_t start_lsn, wal_end_lsn, time;
    char kind, flags;
    uint64_t commit_lsn, commit_end_lsn, commit_time;
};

/* A standby status update. */
struct __attribute__((packed)) report {
    char type;
    uint64_t written, flushed, applied, time;
    bool wants_reply;
};

#endif
