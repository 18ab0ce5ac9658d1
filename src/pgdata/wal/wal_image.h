/* The page image of a WAL record, also if wal_compression has compressed it. Pure. */
#ifndef PGQUORUM_WAL_IMAGE_H
#define PGQUORUM_WAL_IMAGE_H

#include "pgdata/wal/wal_decode.h"

struct wal_image {
    uint8_t bytes[1 << 15]; /* PostgreSQL's largest page; without the hole, if the block has one */
    size_t len;
};

/* The block must come from wal_decode(), and have an image. False if that is malformed. */
bool wal_image_read(const struct wal_block *block, struct wal_image *ret);

#endif
