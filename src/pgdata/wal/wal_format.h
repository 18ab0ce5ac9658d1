/* Constants of the WAL, the same in PostgreSQL 12 to 19: rmgrlist.h, pg_control.h, xact.h, xlog_internal.h. */

#ifndef PGQUORUM_WAL_FORMAT_H
#define PGQUORUM_WAL_FORMAT_H

#include <stdint.h>

enum {
    SHORT_HEADER = 24,
    LONG_HEADER = 40,

    ID_TOPLEVEL_XID = 252, /* a record's headers that refer to no block */
    ID_ORIGIN = 253,
    ID_DATA_LONG = 254,
    ID_DATA_SHORT = 255,

    RM_XLOG = 0,
    XLOG_CHECKPOINT_SHUTDOWN = 0x00,
    XLOG_CHECKPOINT_ONLINE = 0x10,
    XLOG_SWITCH = 0x40,
    XLOG_RESTORE_POINT = 0x70,
    XLOG_FPW_CHANGE = 0x80,
    XLOG_END_OF_RECOVERY = 0x90,
    FULL_PAGE_WRITES_AT = 16, /* the offset of that setting in the record of a checkpoint */

    RM_XACT = 1,
    XACT_MASK = 0x70,
    XACT_COMMIT = 0x00,
    XACT_PREPARE = 0x10,
    XACT_ABORT = 0x20,
    XACT_COMMIT_PREPARED = 0x30,
    XACT_ABORT_PREPARED = 0x40,
    PREPARED_AT = 16, /* the offset of the time in the record of PREPARE TRANSACTION */

    RM_STORAGE = 2,
    STORAGE_CREATE = 0x10, /* with the relation and its fork */

    RM_DATABASE = 4,
    DATABASE_FILE_COPY = 0x00, /* with the OIDs of the new database, its tablespace, the source and its tablespace */

    RM_TABLESPACE = 5,
    TABLESPACE_CREATE = 0x00,

    RM_HEAP = 10,
    HEAP_MASK = 0x70,
    HEAP_INSERT = 0x00,
    HEAP_DELETE = 0x10,
    HEAP_UPDATE = 0x20,
    HEAP_HOT_UPDATE = 0x40,

    RM_HASH = 12,
    HASH_MOVE = 0x70, /* the first and the last of three kinds that refer to a page without an image of it */
    HASH_DELETE = 0x90,
};

constexpr uint64_t POSTGRES_EPOCH_US = 946'684'800'000'000;

#endif
