/* Splits a WAL record into its parts (xlogrecord.h). Pure. The layout is the same in PostgreSQL 12 to 19, but for the
 * flags of a compressed page image. */
#ifndef PGQUORUM_WAL_DECODE_H
#define PGQUORUM_WAL_DECODE_H

#include "pgdata/wal/wal_end.h"
#include "pgquorum/base/buf.h"

enum { WAL_BLOCK_ID_MAX = 32 };

struct relation_id { /* as in WAL records */
    uint32_t tablespace, database, node;
};

enum wal_compression {
    WAL_UNCOMPRESSED,
    WAL_PGLZ,
    WAL_LZ4,
    WAL_ZSTD,
};

struct wal_block {
    uint8_t id;
    struct relation_id relation;
    uint32_t number;
    bool main_fork, will_init;
    bool has_hole; /* in the image */
    enum wal_compression compression;
    uint16_t image_len, data_len;
    const uint8_t *image, *data; /* only from wal_decode() */
};

struct wal_parts {
    struct wal_block blocks[WAL_BLOCK_ID_MAX + 1];
    unsigned blocks_nr;
    struct reader main_data;
};

/* Reads the next reference to a block. *block must hold the one before it, whose relation it may share. False if the
 * reader is at something else, or ends. */
bool wal_read_block(struct reader *r, unsigned major, struct wal_block *block);
/* `body` is all that follows the record's header. False if it is malformed. */
bool wal_decode(const uint8_t *body, size_t len, unsigned major, struct wal_parts *ret);

struct wal_ending { /* of a transaction (xact.h) */
    uint32_t xid;
    uint64_t time_us;
    struct reader subtransactions, removed_files;
};
/* `r` is the main data of a commit or an abort. */
struct wal_ending wal_read_ending(const struct wal_record *record, struct reader r, unsigned major);

#endif
