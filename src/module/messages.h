/* The messages of the replication protocol that the commit module reads or sends. Their numbers are big-endian. */
#ifndef PGQUORUM_MODULE_MESSAGES_H
#define PGQUORUM_MODULE_MESSAGES_H

#include <stdbool.h>
#include <stdint.h>

enum { WAL_DATA = 'w',
       KEEPALIVE = 'k',
       STATUS_UPDATE = 'r' };

struct __attribute__((packed)) keepalive {
    char type;
    uint64_t lsn, time;
    bool wants_reply;
};

/* A standby status update. */
struct __attribute__((packed)) report {
    char type;
    uint64_t written, flushed, applied, time;
    bool wants_reply;
};

#endif
